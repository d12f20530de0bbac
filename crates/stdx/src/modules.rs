//! What is known of the modules that ship with Redis 8, Redis Stack and Valkey's bundle. Redoubt loads none of them, but
//! has JSON and Bloom filters built in.
//!
//! Each field is a list of words. A word that ends in `*` stands for every name that begins with the rest.

/// One module, or several that do the same job.
struct Module {
    /// Its names in MODULE LIST.
    names: &'static str,
    /// Its libraries, as `loadmodule` names them.
    files: &'static str,
    commands: &'static str,
    /// Those of its commands that the server or an admin tool calls although no application uses the module.
    idle_commands: &'static str,
    acl_categories: &'static str,
    /// Its directives, unless setting one shows that the module is in use.
    settings: &'static str,
    /// The types under which it stores data in an RDB outside any key, each with what that data is.
    keyless_types: &'static [(&'static str, &'static str)],
}

const NONE: Module = Module {
    names: "",
    files: "",
    commands: "",
    idle_commands: "",
    acl_categories: "",
    settings: "",
    keyless_types: &[],
};

const MODULES: &[Module] = &[
    Module {
        names: "bf",
        files: "redisbloom.so libvalkey_bloom.so",
        commands: "bf.load cf.* cms.* topk.* tdigest.*",
        acl_categories: "cuckoo cms topk tdigest",
        settings: "cf-* bf.*",
        ..NONE
    },
    Module { names: "ReJSON json", files: "rejson.so libjson.so", settings: "json.*", ..NONE },
    Module {
        names: "search",
        files: "redisearch.so libsearch.so",
        commands: "ft.* _ft.* search.*",
        idle_commands: "ft._list ft.config* _ft.config* search.cluster*",
        acl_categories: "search",
        settings: "search-* search.*",
        keyless_types: &[
            ("ft_index0", "search indexes"),
            ("Vk-Search", "search indexes"),
            ("scdtype00", "spell-check dictionaries"),
        ],
    },
    Module {
        names: "timeseries",
        files: "redistimeseries.so",
        commands: "ts.* timeseries.*",
        idle_commands: "timeseries.*",
        acl_categories: "timeseries",
        settings: "ts-*",
        ..NONE
    },
    Module {
        names: "redisgears_2",
        files: "redisgears.so",
        commands: "tfunction* tfcall tfcallasync redisgears_2.* _rg_internals*",
        idle_commands: "tfunction|list redisgears_2.*",
        settings: "redisgears_2.*",
        keyless_types: &[("GearsType", "triggers and JavaScript functions")],
        ..NONE
    },
    Module {
        names: "graph",
        files: "redisgraph.so",
        commands: "graph.*",
        idle_commands: "graph.list graph.config*",
        ..NONE
    },
    Module { names: "RedisCompat", files: "rediscompat.so", ..NONE },
    Module {
        names: "ldap",
        files: "libvalkey_ldap.so",
        commands: "ldap.*",
        idle_commands: "ldap.status",
        ..NONE
    },
];

fn any_has(list: impl Fn(&Module) -> &'static str, name: &[u8]) -> bool {
    let matches = |word: &str| match word.strip_suffix('*') {
        Some(start) => {
            name.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start.as_bytes()))
        }
        None => name.eq_ignore_ascii_case(word.as_bytes()),
    };
    MODULES.iter().flat_map(|module| list(module).split_whitespace()).any(matches)
}

/// Whether MODULE LIST shows one of these modules by this name.
pub fn is_known(name: &[u8]) -> bool {
    any_has(|it| it.names, name)
}

/// Whether MODULE LIST shows a part of the server itself by this name: vector sets in Redis 8, scripting in Valkey 9.
pub fn is_built_in(name: &str) -> bool {
    ["vectorset", "lua"].contains(&name)
}

/// Whether Redoubt has the types of the module with this name, so that their keys come along in a move.
pub fn is_replaced(name: &str) -> bool {
    ["ReJSON", "json", "bf"].contains(&name)
}

/// The name of the module to which this path of a `loadmodule` line leads, if it is one of them.
pub fn name_of_library(path: &[u8]) -> Option<&'static str> {
    let file = path.rsplit(|byte| *byte == b'/').next()?;
    let is_its =
        |it: &&Module| it.files.split(' ').any(|name| file.eq_ignore_ascii_case(name.as_bytes()));
    MODULES.iter().find(is_its)?.names.split(' ').next()
}

/// The directive that does what this argument of RedisBloom's `loadmodule` line does.
pub fn directive_for(argument: &[u8]) -> Option<&'static str> {
    match &argument.to_ascii_uppercase()[..] {
        b"ERROR_RATE" => Some("bf-error-rate"),
        b"INITIAL_SIZE" => Some("bf-initial-size"),
        b"EXPANSION" | b"BF_EXPANSION" => Some("bf-expansion-factor"),
        _ => None,
    }
}

/// Whether a command belongs to one of them.
pub fn is_command(name: &[u8]) -> bool {
    any_has(|it| it.commands, name)
}

/// Whether a call of this command is no sign that its module is in use.
pub fn is_idle_command(name: &[u8]) -> bool {
    any_has(|it| it.idle_commands, name)
}

/// Whether one of them adds this ACL category.
pub fn is_acl_category(name: &[u8]) -> bool {
    any_has(|it| it.acl_categories, name)
}

/// Whether a directive only tunes one of them.
pub fn is_setting(name: &[u8]) -> bool {
    any_has(|it| it.settings, name)
}

/// What the data of this type is, if it is stored outside any key.
pub fn keyless_data(type_name: &str) -> Option<&'static str> {
    let mut all = MODULES.iter().flat_map(|module| module.keyless_types);
    all.find(|(name, _)| *name == type_name).map(|(_, what)| *what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_a_name_or_the_start_of_names() {
        assert!(is_command(b"TS.GET") && is_command(b"tfcall") && !is_command(b"tsget"));
        assert!(is_idle_command(b"FT.CONFIG|GET") && !is_idle_command(b"ft.search"));
        assert_eq!(name_of_library(b"/opt/lib/rejson.so"), Some("ReJSON"));
        assert_eq!(name_of_library(b"/rejson.so/other.so"), None);
        assert!(is_setting(b"search-timeout") && !is_setting(b"ldap.servers") && !is_setting(b""));
    }
}
