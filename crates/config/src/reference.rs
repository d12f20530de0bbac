//! The reference page of directives, made from the table. It is kept in `docs/reference/configuration.md`.

use std::fmt::Write;

use crate::directives::{DIRECTIVES, Directive, Kind, Mutability};

/// A Markdown page with one table per group.
pub fn reference_page() -> String {
    let mut out = String::from(
        "# Directives\n\n\
         A file holds `name value` lines; on the command line they are `--name value`. CONFIG SET \
         changes any directive that is not marked *at start*, though *protected* ones need \
         `enable-protected-configs`. With [`group-settings`](../guide/group-settings.md), it changes \
         *shared* ones on every node. CONFIG GET shows *hidden* ones only by their exact name.\n\n\
         Unless a range is given, a number is from 0 to 2147483647, and a size from 0 up. \
         A time is a number in the stated unit, or a duration such as `500ms`, `5s` or `1h30m` that is a whole number of that unit.\n",
    );
    let mut group = "";
    for row in DIRECTIVES.iter().filter(|row| !row.is_without_effect()) {
        if row.group != group {
            group = row.group;
            let _ = write!(
                out,
                "\n## {group}\n\n| name | value | default | meaning |\n|---|---|---|---|\n"
            );
        }
        out.push_str(&table_row(row));
    }
    out.push_str(&without_effect());
    out.push_str(&crate::substitutes::reference());
    out.push_str(REFUSED);
    out.push_str(SENTINEL);
    out
}

/// The directives that nothing acts on. Hidden ones, mostly other servers' tuning, are only named.
fn without_effect() -> String {
    let (hidden, listed): (Vec<_>, Vec<_>) =
        DIRECTIVES.iter().filter(|row| row.is_without_effect()).partition(|row| row.is_hidden());
    let mut out = String::from(
        "\n## Accepted without effect\n\n\
         These are accepted, shown and rewritten so that existing files and clients work. The log \
         names those that a file changes. `crates/config/src/directives.rs` has their values.\n\n\
         | name | meaning |\n|---|---|\n",
    );
    for row in listed {
        let _ = writeln!(out, "| {} | {} |", names(row), row.doc);
    }
    let hidden: Vec<_> = hidden.into_iter().map(names).collect();
    let _ = writeln!(out, "\nThese are also *hidden*: {}.", hidden.join(", "));
    out
}

const REFUSED: &str = "\
\n## Special lines\n\n\
| line | what happens |\n|---|---|\n\
| `include FILE` | the file's lines take its place; patterns such as `conf.d/*.conf` too |\n\
| `rename-command NAME NEW` | renames the command; an empty name disables it |\n\
| `user NAME RULE ...` | a user of the access control list |\n\
| `sentinel ...` | for sentinels only; see below |\n\
| `loadmodule FILE`, `module.setting VALUE` | accepted for JSON and Bloom filters, ignored for other stock modules, otherwise refused |\n\
\nAny other line is refused with Redis's error text and a spelling suggestion. \
`redoubt check-config FILE` reports every error with its line number; its exit status is 0 if there is none, \
1 if there are some, 2 if the file can't be read.\n";

fn names(row: &Directive) -> String {
    match row.alias {
        Some(alias) => format!("`{}` (also `{alias}`)", row.name),
        None => format!("`{}`", row.name),
    }
}

fn table_row(row: &Directive) -> String {
    let default = match row.default {
        "" => "–".to_string(),
        text => format!("`{text}`"),
    };
    let changes = match row.mutability {
        Mutability::Runtime if row.is_shared() => " *Shared.*",
        Mutability::Runtime => "",
        Mutability::AtStart => " *At start.*",
        Mutability::Protected => " *Protected.*",
    };
    let hidden = if row.is_hidden() { " *Hidden.*" } else { "" };
    let (name, value) = (names(row), value_text(row));
    format!("| {name} | {value} | {default} | {}{changes}{hidden} |\n", row.doc)
}

/// How a value is written, for people.
fn value_text(row: &Directive) -> String {
    let upto = |max: u64| match max {
        u64::MAX => "…".to_string(),
        max if max == i64::MAX as u64 => "…".to_string(),
        max => format!("to {max}"),
    };
    match row.kind {
        Kind::Bool => "yes, no".into(),
        Kind::Int(0, max) if max == i32::MAX as u64 => "number".into(),
        Kind::Int(min, max) => format!("{min} {}", upto(max)),
        Kind::Time(_, 0, max) if max >= i32::MAX as u64 => "time".into(),
        Kind::Time(_, min, max) => format!("time {min} {}", upto(max)),
        Kind::Capped(min, max) => format!("number, capped to {min} to {max}"),
        Kind::Memory(0, max) if max >= i64::MAX as u64 => "size".into(),
        Kind::Memory(min, max) => format!("size {min} {}", upto(max)),
        Kind::MemoryOrOff => "size, or -1".into(),
        Kind::MemoryRaised(floor, _) => format!("size, raised to {floor}"),
        Kind::MemoryOrPercent => "size, or n% of `maxmemory`".into(),
        Kind::MemoryOrShare => "size, or n% of the container's or machine's memory".into(),
        Kind::Octal(min, max) => format!("octal {min:o} to {max:o}"),
        Kind::Rate => "above 0 and below 1".into(),
        Kind::Choice => row.choices().join(", "),
        Kind::Text { .. } => "text".into(),
        Kind::DefaultOnly => "only the default".into(),
        Kind::Letters => "letters".into(),
        Kind::Words(words) => words.into(),
    }
}

/// The lines are examples that a test reads with the sentinel's own parser.
const SENTINEL: &str = "\
\n## Sentinel directives\n\n\
`mymaster` stands for the group's name. SENTINEL SET and SENTINEL CONFIG SET change most of them at run \
time.\n\n\
| line | default | meaning |\n|---|---|---|\n\
| `sentinel monitor mymaster 10.0.0.1 6379 2` | | The group's first master, and the quorum of sentinels that must see a master down. An election also needs a majority. |\n\
| `sentinel down-after-milliseconds mymaster 30000` | `30000` | Silence in ms after which a node or sentinel is down. |\n\
| `sentinel crash-grace mymaster 200` | `200` | Milliseconds for which new connections must be refused, after the old one was closed, to detect a master's crash; 0 = use only `down-after-milliseconds`, as in Redis. |\n\
| `sentinel failover-timeout mymaster 180000` | `180000` | Time limit in ms of a failover. |\n\
| `sentinel parallel-syncs mymaster 1` | `1` | How many replicas may copy the new master's data at the same time. |\n\
| `sentinel master-reboot-down-after-period mymaster 0` | `0` | Milliseconds after which a master that is still loading is down; 0 = never. |\n\
| `sentinel error-grace mymaster 0` | `0` | Milliseconds for which a master may answer PING with errors (its disk fails, a script runs); 0 = errors count as silence, as in Redis. |\n\
| `sentinel forget-after mymaster 0` | `0` | Milliseconds after which a replica or sentinel that is down is forgotten; 0 = never. |\n\
| `sentinel auth-user mymaster sentinel-user` | | User for the group's nodes. |\n\
| `sentinel auth-pass mymaster secret` | | Password for the group's nodes. |\n\
| `sentinel rename-command mymaster CONFIG GUESSED` | | The name that the group's nodes have given to a command. |\n\
| `sentinel notification-script mymaster /etc/notify.sh` | | Program run for each warning event, with its type and text. |\n\
| `sentinel client-reconfig-script mymaster /etc/reconfig.sh` | | Program run after a failover, with group, role, state, old address, new address. |\n\
| `sentinel deny-scripts-reconfig yes` | `yes` | Forbid changing the scripts with SENTINEL SET. |\n\
| `sentinel resolve-hostnames no` | `no` | Accept host names as addresses. |\n\
| `sentinel announce-hostnames no` | `no` | Whether clients are told names where these are known. |\n\
| `sentinel announce-ip 10.0.0.9` | | Address that this sentinel announces; default is the one that it uses. |\n\
| `sentinel announce-port 26379` | | Port that this sentinel announces. |\n\
| `sentinel announce-view outside address 127.0.0.1:36379` | | As the directive `announce-view`, set at run time; see [addresses.md](../sentinel-cluster/addresses.md). |\n\
| `sentinel sentinel-user peer` | | User for the other sentinels. |\n\
| `sentinel sentinel-pass secret` | | Password for the other sentinels; default is `requirepass`. |\n\
| `sentinel known-view mymaster 10.0.0.1 6379 outside=127.0.0.1:36379` | | View addresses of a Redis node, which can't announce them itself. |\n\
\nThe sentinel itself writes `myid`, `current-epoch`, `config-epoch`, `leader-epoch`, `known-replica` and `known-sentinel`. Do not edit these lines.\n";

#[cfg(test)]
mod tests {
    /// `REDOUBT_REWRITE=1 cargo test -p config` writes the page anew.
    #[test]
    fn page_in_docs_is_this_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        let page = super::reference_page();
        if std::env::var_os("REDOUBT_REWRITE").is_some() {
            std::fs::write(path, &page).expect("docs/reference/configuration.md can be written");
        }
        let kept =
            std::fs::read_to_string(path).expect("docs/reference/configuration.md can be read");
        assert!(
            kept == page,
            "docs/reference/configuration.md is out of date: rewrite it, see above"
        );
    }
}
