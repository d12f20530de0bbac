//! Configuration by environment variables, as the common Redis images have it.
//!
//! [`all_variables`] lists every variable; what one means is one row. The outcome is lines of the
//! configuration, which stand behind the file's lines and before the command line's: the last one
//! wins, so the command line goes before the environment and the environment before the file.
//! Nothing here reads the process's own environment or a file: both come in.
//!
//! Any directive can be set as `REDOUBT_<DIRECTIVE>`, any variable's value can come from a file that
//! `<VARIABLE>_FILE` names. A variable of ours that means nothing is an error: a misspelt
//! `REDOUBT_REQUIREPAS` must not start a server without a password.

use config::{Directive, nearest_name, push_quoted};
use server::data::config_file::EnvLine;
use server::sentinel::{monitored, words_of};
use std::collections::BTreeMap;
use table::{Becomes, NUMBERS, SENTINEL_DIRECTIVES, VARIABLES};
use values::{Value, both_given, redis_name, secret};

mod imported;
pub mod machine;
mod roles;
mod table;
mod values;

pub use table::all_variables;

/// What a node without a better word is configured as, like the common images.
pub const MASTER_HOST: &str = "redis";
const MASTER_PORT: &str = "6379";
const SENTINEL_PORT: &str = "26379";
const MASTER_SET: &str = "mymaster";
const QUORUM: &str = "2";
const DOWN_AFTER: &str = "60000";
const FAILOVER_TIMEOUT: &str = "180000";

/// Directives that an empty variable leaves as they are: nobody means to take a lock away by it.
const GUARDS: [&str; 4] = ["requirepass", "masterauth", "masteruser", "aclfile"];

/// Begins the line of a sentinel's file that tells which variables it has taken in.
const APPLIED: &str = "# Digest of the variables that this file has taken in: ";

/// The variables that mean something, their secrets read.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    values: BTreeMap<&'static str, Value>,
    /// `REDOUBT_<DIRECTIVE>`: in the order of their names.
    directives: Vec<(String, Target, String)>,
    /// `REDIS_…` and `VALKEY_…` that the table lacks.
    unknown: Vec<String>,
    mounted: imported::MountedFiles,
    warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Ordinary(&'static Directive),
    Include,
    Sentinel(&'static str, bool),
}

impl Environment {
    /// Takes the variables that are ours. `read` reads the file that a `…_FILE` names.
    ///
    /// # Errors
    /// A text that names the variable and what to do.
    pub fn read(
        vars: impl IntoIterator<Item = (String, String)>,
        read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Environment, String> {
        let (empty, vars): (BTreeMap<_, _>, BTreeMap<_, _>) =
            vars.into_iter().partition(|(_, value)| value.is_empty());
        roles::check_mode(&vars)?;
        let mut env = Environment::default();
        for row in all_variables() {
            if let Some(value) = values::find(&vars, row.name, read, &mut env.warnings)? {
                env.values.insert(row.name, value);
            }
        }
        for (name, value) in &vars {
            if !name.starts_with("REDOUBT_") || is_known(name) || is_service_link(name, value) {
                continue;
            }
            // The router reads its own variables, and services may share one block of them.
            if name.starts_with("REDOUBT_ROUTER_") {
                continue;
            }
            let (target, text) = match (target(name), name.strip_suffix("_FILE")) {
                (Some(target), _) => (target, value.clone()),
                (None, Some(stem)) => {
                    let target = target(stem).ok_or_else(|| unknown(name))?;
                    if vars.contains_key(stem) {
                        return Err(both_given(stem));
                    }
                    (target, secret(name, value, read, &mut env.warnings)?)
                }
                (None, None) => return Err(unknown(name)),
            };
            if !matches!(target, Target::Ordinary(row) if row.takes_words()) {
                env.warnings.extend(values::warning_about(name, &text));
            }
            env.directives.push((name.clone(), target, text));
        }
        // Compose files pass on variables that nobody has set as empty ones: only where that is a value
        // it counts as one, as in REDOUBT_SAVE="".
        for name in empty.into_keys() {
            match target(&name) {
                Some(target @ Target::Ordinary(row))
                    if row.takes_empty()
                        && !GUARDS.contains(&row.name)
                        && !vars.contains_key(&format!("{name}_FILE")) =>
                {
                    env.directives.push((name, target, String::new()));
                }
                _ => {}
            }
        }
        let is_unknown = |name: &&String| {
            redis_name(name).starts_with("REDIS_")
                && !is_known(name)
                && !is_service_link(name, &vars[*name])
        };
        env.warnings.extend(vars.keys().filter_map(|name| imported::ignored_module(name)));
        env.unknown = vars.keys().filter(is_unknown).cloned().collect();
        Ok(env)
    }

    /// Warnings about suspicious values, and about each variable that is not read.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let unknown = self.unknown.iter().map(|name| {
            let known = all_variables().map(|row| row.name);
            let nearest = config::nearest_of(redis_name(name).as_bytes(), known);
            let hint = nearest.map(|name| format!(" Did you mean {name}?")).unwrap_or_default();
            format!("The variable {name} is not supported.{hint} `redoubt variables` lists the supported ones.")
        });
        self.warnings.iter().cloned().chain(unknown)
    }

    /// The user to switch to after a start as root.
    pub fn run_as(&self) -> Option<&str> {
        self.get("REDOUBT_RUN_AS")
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.text.as_str())
    }

    /// Whether a process without a command is a sentinel.
    pub fn is_sentinel(&self) -> bool {
        let speaks_of_sentinel = self
            .values
            .keys()
            .any(|name| name.starts_with("REDIS_SENTINEL_") || *name == "REDIS_MASTER_SET")
            || self.unknown.iter().any(|name| name.starts_with("REDIS_SENTINEL_"))
            || self.mounted_file(true).is_some()
            || self.directives.iter().any(|(_, target, _)| matches!(target, Target::Sentinel(..)));
        speaks_of_sentinel
            && self.get("REDIS_REPLICATION_MODE").or(self.get("REDOUBT_SENTINELS")).is_none()
    }

    /// Whether a variable gives the password that clients of this kind of node need.
    pub fn gives_password(&self, sentinel: bool) -> bool {
        let is_it =
            |target: &Target| matches!(target, Target::Ordinary(row) if row.name == "requirepass");
        self.get(if sentinel { "REDIS_SENTINEL_PASSWORD" } else { "REDIS_PASSWORD" }).is_some()
            || self.directives.iter().any(|(_, target, _)| is_it(target))
    }

    /// The node's name, if it was given one.
    pub fn node_name(&self) -> Option<&str> {
        self.get("REDOUBT_NODE_NAME")
    }

    /// The group that a sentinel watches: the one that was named, else the only one of the file.
    pub fn master_set(&self, file: &[u8]) -> String {
        if let Some(set) = self.get("REDIS_MASTER_SET") {
            return set.to_string();
        }
        let mut sets = file.split(|&b| b == b'\n').filter_map(monitored);
        match (sets.next(), sets.next()) {
            (Some(only), None) => only,
            _ => MASTER_SET.to_string(),
        }
    }

    /// The lines of a data node.
    ///
    /// # Errors
    /// A variable whose value can't be understood.
    pub fn data_lines(&self) -> Result<Vec<EnvLine>, String> {
        let mut lines = Lines::default();
        if self.is_replica()? {
            let host = self.get("REDIS_MASTER_HOST").unwrap_or(MASTER_HOST);
            let port = self.get("REDIS_MASTER_PORT_NUMBER").unwrap_or(MASTER_PORT);
            lines.add("REDIS_MASTER_HOST", &["replicaof", host, port]);
        }
        self.add(&mut lines, "REDIS_PASSWORD", &["requirepass"]);
        // A master needs it as well: one day it is somebody's replica.
        self.add(&mut lines, "REDIS_PASSWORD", &["masterauth"]);
        self.add(&mut lines, "REDIS_MASTER_PASSWORD", &["masterauth"]);
        self.add(&mut lines, "REDIS_MASTER_USER", &["masteruser"]);
        if self.is_yes("ALLOW_EMPTY_PASSWORD")? {
            lines.add("ALLOW_EMPTY_PASSWORD", &["protected-mode", "no"]);
        }
        for row in VARIABLES {
            if let Becomes::Data(directive) | Becomes::Both(directive) = row.becomes {
                self.add(&mut lines, row.name, &[directive]);
            }
        }
        self.add_tls(&mut lines, "REDIS_", MASTER_PORT)?;
        self.add_imported(&mut lines, false)?;
        self.add_directives(&mut lines, None)?;
        Ok(lines.0)
    }

    /// What the environment makes of a sentinel's file: the lines to be read behind it, and the file
    /// with its `monitor` line changed. The master's address in a file that holds a state is a
    /// failover's outcome; there only the quorum is changed.
    ///
    /// # Errors
    /// A variable whose value can't be understood.
    pub fn sentinel_lines(&self, file: Option<&[u8]>) -> Result<(Vec<u8>, Vec<EnvLine>), String> {
        let text = file.unwrap_or_default();
        let set = self.master_set(text);
        let given = ["REDIS_MASTER_HOST", "REDIS_MASTER_PORT_NUMBER", "REDIS_MASTER_SET"];
        let is_known = text.split(|&b| b == b'\n').filter_map(monitored).any(|name| name == set);
        let asked = given.iter().any(|name| self.get(name).is_some());
        let mut lines = Lines::default();
        if !is_known && (file.is_none() || asked) {
            self.add_monitor(&mut lines, &set, file.is_none());
        }
        self.add(&mut lines, "REDIS_MASTER_USER", &["sentinel", "auth-user", &set]);
        self.add(&mut lines, "REDIS_PASSWORD", &["sentinel", "auth-pass", &set]);
        self.add(&mut lines, "REDIS_MASTER_PASSWORD", &["sentinel", "auth-pass", &set]);
        for row in VARIABLES {
            match row.becomes {
                Becomes::SentinelNode(directive) | Becomes::Both(directive) => {
                    self.add(&mut lines, row.name, &[directive]);
                }
                Becomes::Sentinel(directive) => {
                    self.add(&mut lines, row.name, &["sentinel", directive]);
                }
                Becomes::OfMaster(directive) => {
                    self.add(&mut lines, row.name, &["sentinel", directive, &set]);
                }
                Becomes::Data(_) | Becomes::Special => {}
            }
        }
        self.add_tls(&mut lines, "REDIS_SENTINEL_", SENTINEL_PORT)?;
        self.add_imported(&mut lines, true)?;
        self.add_directives(&mut lines, Some(&set))?;
        lines.check_numbers()?;
        if file.is_none() {
            return Ok((Vec::new(), lines.0));
        }
        if !is_known && !asked {
            lines.check_group(text, &set)?;
        }
        let applied = self.applied_mark();
        let has = |wanted: &[u8]| text.split(|&b| b == b'\n').any(|line| line == wanted);
        if has(&applied) {
            // The file has it all, and what an operator has changed since.
            let is_new =
                |given: &EnvLine| !given.line.starts_with(b"sentinel ") && !has(&given.line);
            return Ok((text.to_vec(), lines.0.into_iter().filter(is_new).collect()));
        }
        if !lines.0.is_empty() || self.get("REDIS_SENTINEL_QUORUM").is_some() {
            lines.0.push(EnvLine { variable: String::new(), line: applied });
        }
        Ok((self.with_monitor_changed(text, &set), lines.0))
    }

    /// A line that says which values of the variables a sentinel's file has taken in. SENTINEL SET changes
    /// that file: as long as the variables stay what they were, they must not undo it.
    fn applied_mark(&self) -> Vec<u8> {
        let basic = self.without_imported();
        let values = basic.values.iter().map(|(name, value)| format!("{name}={}", value.text));
        let directives = self.directives.iter().map(|(name, _, text)| format!("{name}={text}"));
        let all: Vec<Vec<u8>> = values.chain(directives).map(String::into_bytes).collect();
        format!("{APPLIED}{:016x}", server::sentinel::digest_of(all.iter())).into_bytes()
    }

    fn add_monitor(&self, lines: &mut Lines, set: &str, alone: bool) {
        let host = self.get("REDIS_MASTER_HOST").unwrap_or(MASTER_HOST);
        let port = self.get("REDIS_MASTER_PORT_NUMBER").unwrap_or(MASTER_PORT);
        let quorum = self.get("REDIS_SENTINEL_QUORUM").unwrap_or(QUORUM);
        let is_name = host.parse::<std::net::IpAddr>().is_err();
        if is_name || alone {
            lines
                .add("REDIS_SENTINEL_RESOLVE_HOSTNAMES", &["sentinel", "resolve-hostnames", "yes"]);
        }
        lines.add("REDIS_MASTER_HOST", &["sentinel", "monitor", set, host, port, quorum]);
        let down_after = ["sentinel", "down-after-milliseconds", set, DOWN_AFTER];
        lines.add("REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS", &down_after);
        let timeout = ["sentinel", "failover-timeout", set, FAILOVER_TIMEOUT];
        lines.add("REDIS_SENTINEL_FAILOVER_TIMEOUT", &timeout);
    }

    /// The file's text with the words of the `monitor` line that variables set.
    fn with_monitor_changed(&self, text: &[u8], set: &str) -> Vec<u8> {
        let holds_state = text.split(|&b| b == b'\n').any(|line| {
            words_of(line).is_some_and(|words| {
                words.len() == 3
                    && words[0].eq_ignore_ascii_case("sentinel")
                    && words[1].eq_ignore_ascii_case("myid")
            })
        });
        let host = self.get("REDIS_MASTER_HOST").filter(|_| !holds_state);
        let port = self.get("REDIS_MASTER_PORT_NUMBER").filter(|_| !holds_state);
        let changes = [(3, host), (4, port), (5, self.get("REDIS_SENTINEL_QUORUM"))];
        let mut out = Vec::with_capacity(text.len());
        let is_old_mark = |line: &&[u8]| line.starts_with(APPLIED.as_bytes());
        for (at, line) in text.split(|&b| b == b'\n').filter(|line| !is_old_mark(line)).enumerate()
        {
            if at > 0 {
                out.push(b'\n');
            }
            match words_of(line) {
                Some(mut words)
                    if monitored(line).is_some_and(|name| name == set)
                        && changes
                            .iter()
                            .any(|(at, new)| new.is_some_and(|new| words[*at] != new)) =>
                {
                    for (at, new) in changes {
                        words[at] = new.map_or_else(|| words[at].clone(), str::to_string);
                    }
                    let words: Vec<&str> = words.iter().map(String::as_str).collect();
                    out.extend(line_of(&words));
                }
                _ => out.extend_from_slice(line),
            }
        }
        out
    }

    /// Adds a line that ends with the variable's value, if it has one.
    fn add(&self, lines: &mut Lines, name: &str, words: &[&str]) {
        let Some(value) = self.values.get(name) else { return };
        let mut words = words.to_vec();
        words.push(&value.text);
        lines.add(&value.variable, &words);
    }

    /// Adds what the common images' switch for TLS means. A node has one port there, unless that for TLS is
    /// another one.
    fn add_tls(&self, lines: &mut Lines, prefix: &str, port: &str) -> Result<(), String> {
        let name = |rest: &str| format!("{prefix}TLS_{rest}");
        let switch = name("ENABLED");
        if !self.is_yes(&switch)? {
            return Ok(());
        }
        let clear_port = self.get(&format!("{prefix}PORT_NUMBER")).unwrap_or(port);
        let tls_port = self.get(&name("PORT_NUMBER")).unwrap_or(port);
        if clear_port == tls_port {
            lines.add(&switch, &["port", "0"]);
        }
        lines.add(&switch, &["tls-port", tls_port]);
        lines.add(&switch, &["tls-replication", "yes"]);
        for (variable, directive) in [
            ("CERT_FILE", "tls-cert-file"),
            ("KEY_FILE", "tls-key-file"),
            ("CA_FILE", "tls-ca-cert-file"),
            ("AUTH_CLIENTS", "tls-auth-clients"),
        ] {
            self.add(lines, &name(variable), &[directive]);
        }
        Ok(())
    }

    /// Adds `REDOUBT_<DIRECTIVE>`; `set` is the master's name in a sentinel.
    fn add_directives(&self, lines: &mut Lines, set: Option<&str>) -> Result<(), String> {
        for (variable, target, value) in &self.directives {
            match (target, set) {
                // Sentinels learn the mode from the data nodes.
                (Target::Ordinary(row), Some(_)) if row.name == "replication-mode" => {}
                // Lines of `save` add up.
                (Target::Ordinary(row), _) if row.name == "save" && !value.is_empty() => {
                    lines.add(variable, &["save", ""]);
                    lines.add(variable, &["save", value]);
                }
                // Several words may come as one quoted word.
                (Target::Ordinary(row), _) => lines.add(variable, &[row.name, value]),
                (Target::Include, _) => lines.add(variable, &["include", value]),
                (Target::Sentinel(name, true), Some(set)) => {
                    lines.add(variable, &["sentinel", name, set, value]);
                }
                (Target::Sentinel(name, false), Some(_)) => {
                    lines.add(variable, &["sentinel", name, value]);
                }
                // Shared by all services of a compose file: it is for the others.
                (Target::Sentinel(..), None) => {}
            }
        }
        Ok(())
    }

    fn is_yes(&self, name: &str) -> Result<bool, String> {
        match self.get(name).map(str::to_ascii_lowercase).as_deref() {
            None | Some("no" | "false" | "0" | "off") => Ok(false),
            Some("yes" | "true" | "1" | "on") => Ok(true),
            Some(other) => Err(format!("{name}={other}: it must be yes or no.")),
        }
    }
}

#[derive(Default)]
struct Lines(Vec<EnvLine>);

impl Lines {
    fn add(&mut self, variable: &str, words: &[&str]) {
        // The images took other words for yes and no than the configuration does.
        let mut words = words.to_vec();
        let is_switch = match words.as_slice() {
            ["sentinel", name, _] => name.ends_with("-hostnames"),
            [name, _] => matches!(*name, "appendonly" | "tls-auth-clients"),
            _ => false,
        };
        if let (true, Some(last)) = (is_switch, words.last_mut()) {
            *last = match last.to_ascii_lowercase().as_str() {
                "true" | "1" | "on" => "yes",
                "false" | "0" | "off" => "no",
                _ => last,
            };
        }
        self.0.push(EnvLine { variable: variable.to_string(), line: line_of(&words) });
    }

    /// The numbers in variables are plain digits.
    fn check_numbers(&self) -> Result<(), String> {
        for given in &self.0 {
            let words = words_of(&given.line).unwrap_or_default();
            let [sentinel, directive, .., value] = words.as_slice() else { continue };
            let is_number = value.bytes().all(|b| b.is_ascii_digit());
            if sentinel == "sentinel" && NUMBERS.contains(&directive.as_str()) && !is_number {
                let is_time = !directive.ends_with("port") && !directive.ends_with("syncs");
                if is_time && textfile::TimeUnit::Millis.convert(value).is_some() {
                    continue;
                }
                let unit = if is_time { " of milliseconds, or a duration such as 5s" } else { "" };
                return Err(format!(
                    "{}={value}: it must be a whole number{unit}.",
                    given.variable
                ));
            }
        }
        Ok(())
    }

    /// Refuses settings of a group that the file does not have, where it has several others.
    fn check_group(&self, file: &[u8], set: &str) -> Result<(), String> {
        let groups: Vec<String> = file.split(|&b| b == b'\n').filter_map(monitored).collect();
        let of_set = |given: &&EnvLine| {
            words_of(&given.line).is_some_and(|words| words.len() > 3 && words[2] == set)
        };
        match self.0.iter().find(of_set) {
            Some(given) if groups.len() > 1 => Err(format!(
                "{}: the configuration file has several groups ({}). Set REDIS_MASTER_SET to the one that is \
                 meant.",
                given.variable,
                groups.join(", ")
            )),
            _ => Ok(()),
        }
    }
}

/// A line of these words; the first ones are names, the rest is quoted where needed.
fn line_of(words: &[&str]) -> Vec<u8> {
    let mut line = Vec::new();
    for (at, word) in words.iter().enumerate() {
        if at > 0 {
            line.push(b' ');
        }
        let plain = !word.is_empty()
            && word.bytes().all(|b| b.is_ascii_graphic() && !b"\"'\\#".contains(&b));
        if plain {
            line.extend_from_slice(word.as_bytes());
        } else {
            push_quoted(&mut line, word.as_bytes());
        }
    }
    line
}

/// Whether a variable is meant for this program.
pub fn is_ours(name: &str) -> bool {
    is_known(name) || name.starts_with("REDOUBT_")
}

/// Whether the table has it, or the value of which it names the file.
fn is_known(name: &str) -> bool {
    let name = &redis_name(name);
    let in_table = |name: &str| all_variables().any(|row| row.name == name);
    in_table(name) || name.strip_suffix("_FILE").is_some_and(in_table)
}

/// What `REDOUBT_<DIRECTIVE>` sets.
fn target(variable: &str) -> Option<Target> {
    let name = variable.strip_prefix("REDOUBT_")?.to_ascii_lowercase().replace('_', "-");
    if name == "include" {
        return Some(Target::Include);
    }
    if let Some(row) = Directive::find(name.as_bytes()) {
        return Some(Target::Ordinary(row));
    }
    let name = name.strip_prefix("sentinel-")?;
    let (name, of_master) = SENTINEL_DIRECTIVES.iter().find(|(known, _)| *known == name)?;
    Some(Target::Sentinel(name, *of_master))
}

fn unknown(variable: &str) -> String {
    let asked = variable.trim_start_matches("REDOUBT_").to_ascii_lowercase().replace('_', "-");
    let nearest = nearest_name(asked.as_bytes()).map(|name| {
        format!(" Did you mean REDOUBT_{}?", name.to_ascii_uppercase().replace('-', "_"))
    });
    format!("{variable}: there is no directive '{asked}'.{}", nearest.unwrap_or_default())
}

/// Variables that Kubernetes sets for a service called `redoubt`: REDOUBT_PORT=tcp://10.0.0.1:6379.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    is_url
        || name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests;
