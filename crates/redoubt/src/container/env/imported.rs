//! Imported settings: the extra flags, mounted files and further variables of other images.
//!
//! A data directory may have been written without them, so they are no part of a node's identity
//! and never move a node away from its data. See [`Environment::without_imported`].

use super::table::{Becomes, IMPORTED};
use super::{Environment, Lines, MASTER_PORT};
use config::{CommandLine, Loaded, SourceLine};
use server::data::config_file::EnvLine;
use std::path::Path;

/// Configuration files that are mounted where Bitnami's images and Redis Stack look for them.
#[derive(Clone, Debug, Default)]
pub struct MountedFiles {
    server: Option<String>,
    sentinel: Option<String>,
    overrides: Option<String>,
}

/// Redis Stack's variables with the arguments of modules that are built in here.
const STACK_MODULES: [(&str, &str); 2] =
    [("REDISBLOOM_ARGS", "redisbloom.so"), ("REDISJSON_ARGS", "rejson.so")];
/// Those of its other modules.
const OTHER_STACK_MODULES: [&str; 4] =
    ["REDISEARCH_ARGS", "REDISTIMESERIES_ARGS", "REDISGRAPH_ARGS", "REDISGEARS_ARGS"];

/// The warning about a variable for a module that Redoubt lacks.
pub(super) fn ignored_module(variable: &str) -> Option<String> {
    let text = || format!("{variable} is ignored, because Redoubt does not have that module.");
    OTHER_STACK_MODULES.contains(&variable).then(text)
}

/// The first path that exists, with `@` standing for `redis` or `valkey`. One that cannot be
/// inspected counts, so that reading it reports the error.
fn first_existing(patterns: &[&str]) -> Option<String> {
    let mut paths =
        patterns.iter().flat_map(|path| ["redis", "valkey"].map(|name| path.replace('@', name)));
    paths.find(|path| Path::new(path).try_exists().unwrap_or(true))
}

impl Environment {
    /// Looks for mounted configuration files.
    pub fn with_mounted_files(mut self) -> Environment {
        self.mounted = MountedFiles {
            server: first_existing(&[
                "/opt/bitnami/@/mounted-etc/@.conf",
                "/opt/bitnami/@/etc/@.conf",
                "/redis-stack.conf",
            ]),
            sentinel: first_existing(&[
                "/opt/bitnami/@-sentinel/mounted-etc/sentinel.conf",
                "/opt/bitnami/@-sentinel/etc/sentinel.conf",
            ]),
            overrides: first_existing(&["/opt/bitnami/@/mounted-etc/overrides.conf"]),
        };
        if let Some(path) = first_existing(&["/bitnami/@-sentinel/conf/sentinel.conf"]) {
            self.warnings.push(format!("{path} is not read. To use its settings and state, name it in the sentinel's command."));
        }
        self
    }

    /// The file to read when the command names none.
    pub fn mounted_file(&self, sentinel: bool) -> Option<&str> {
        if sentinel { &self.mounted.sentinel } else { &self.mounted.server }.as_deref()
    }

    /// The same environment without imported settings.
    pub fn without_imported(&self) -> Environment {
        let mut basic = Environment { mounted: MountedFiles::default(), ..self.clone() };
        basic.values.retain(|name, _| IMPORTED.iter().all(|row| row.name != *name));
        basic
    }

    pub(super) fn add_imported(&self, lines: &mut Lines, sentinel: bool) -> Result<(), String> {
        for row in IMPORTED {
            if let (Becomes::Data(directive), false) | (Becomes::SentinelNode(directive), true) =
                (row.becomes, sentinel)
            {
                self.add(lines, row.name, &[directive]);
            }
        }
        if sentinel {
            return self.add_flags(lines, "REDIS_SENTINEL_EXTRA_FLAGS");
        }
        let policy = self.values.get("REDIS_RDB_POLICY");
        if policy.is_some() || self.is_yes("REDIS_RDB_POLICY_DISABLED")? {
            lines.add("REDIS_RDB_POLICY_DISABLED", &["save", ""]);
        }
        if let Some(policy) = policy {
            lines.add(&policy.variable, &["save", &policy.text.replace('#', " ")]);
        }
        if self.get("REDIS_TLS_CA_FILE").is_none() {
            self.add(lines, "REDIS_TLS_CA_DIR", &["tls-ca-cert-dir"]);
        }
        let remote = "REDIS_ALLOW_REMOTE_CONNECTIONS";
        if self.get(remote).is_some() && !self.is_yes(remote)? {
            lines.add(remote, &["bind", "127.0.0.1", "-::1"]);
        }
        if self.get("REDIS_NODES").is_some() && self.get("REDIS_REPLICATION_MODE").is_none() {
            lines.add("REDIS_NODES", &["cluster-enabled", "yes"]);
            if self.is_yes("REDIS_TLS_ENABLED")? {
                lines.add("REDIS_TLS_ENABLED", &["tls-cluster", "yes"]);
            }
        }
        if let Some(path) = self.get("REDIS_OVERRIDES_FILE").or(self.mounted.overrides.as_deref()) {
            lines.add("REDIS_OVERRIDES_FILE", &["include", path]);
        }
        for (variable, library) in STACK_MODULES {
            let Some(args) = self.get(variable) else { continue };
            let words = ["loadmodule", library].into_iter().chain(args.split_whitespace());
            lines.add(variable, &Vec::from_iter(words));
        }
        self.add_flags(lines, "REDIS_ARGS")?;
        self.add_flags(lines, "REDIS_EXTRA_FLAGS")
    }

    fn add_flags(&self, lines: &mut Lines, name: &str) -> Result<(), String> {
        let Some(value) = self.values.get(name) else { return Ok(()) };
        let variable = &value.variable;
        let words = config::split_words(value.text.as_bytes())
            .ok_or_else(|| format!("{variable}: unbalanced quotes."))?;
        if words.first().is_some_and(|first| !first.starts_with(b"--")) {
            return Err(format!(
                "{variable}: it must begin with an option, as in --maxmemory 1gb."
            ));
        }
        for line in CommandLine::parse(&words, false).options.split(|&b| b == b'\n') {
            lines.0.push(EnvLine { variable: variable.clone(), line: line.trim_ascii().to_vec() });
        }
        Ok(())
    }

    /// Applies `REDIS_DISABLE_COMMANDS` to the commands that the configuration has not renamed.
    pub fn disable_commands(&self, loaded: &mut Loaded) {
        for name in self.list("REDIS_DISABLE_COMMANDS") {
            let command = name.trim_matches(['"', '\'']).to_ascii_lowercase().into_bytes();
            if !node::is_command(&command, false) {
                loaded
                    .warnings
                    .push(format!("REDIS_DISABLE_COMMANDS: there is no command {name:?}."));
            } else if !loaded
                .renames
                .iter()
                .any(|line| line.words[1].eq_ignore_ascii_case(&command))
            {
                let words = vec![b"rename-command".to_vec(), command, Vec::new()];
                loaded.renames.push(SourceLine { number: 0, text: name.into(), words });
            }
        }
    }

    /// If this node is to create the cluster: each node as `host:port`, and the replicas per master.
    pub fn cluster_to_create(&self) -> Result<Option<(Vec<String>, u16)>, String> {
        if !self.is_yes("REDIS_CLUSTER_CREATOR")? {
            return Ok(None);
        }
        let port = self.cluster_port()?;
        let with_port =
            |node: &str| if node.contains(':') { node.into() } else { format!("{node}:{port}") };
        Ok(Some((self.list("REDIS_NODES").map(with_port).collect(), self.cluster_replicas()?)))
    }

    pub(super) fn cluster_replicas(&self) -> Result<u16, String> {
        let replicas = self.get("REDIS_CLUSTER_REPLICAS").unwrap_or("1").parse();
        replicas.map_err(|_| "REDIS_CLUSTER_REPLICAS must be a whole number.".into())
    }

    /// The port of the entries of `REDIS_NODES` that name none.
    pub(super) fn cluster_port(&self) -> Result<&str, String> {
        let tls = self.is_yes("REDIS_TLS_ENABLED")?;
        let variable = if tls { "REDIS_TLS_PORT_NUMBER" } else { "REDIS_PORT_NUMBER" };
        Ok(self.get(variable).unwrap_or(MASTER_PORT))
    }

    pub(super) fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        self.get(name).unwrap_or_default().split([',', ';']).flat_map(str::split_whitespace)
    }
}
