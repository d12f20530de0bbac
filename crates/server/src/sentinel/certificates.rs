//! SENTINEL CONFIG SET and GET for the `tls-*` directives, so that certificates can be renewed without a restart.
//!
//! These belong to the process, not to the state machine. As on a data node, setting a file name reloads the files even
//! if the name is unchanged, and established connections keep their certificates.

use config::{Config, DIRECTIVES, Directive, SetError, SetRules, push_quoted};
use node::Node;
use resp::{Args, Reply};

/// The port and the transport are announced to peers, and fixed at startup.
fn is_reloadable(name: &str) -> bool {
    crate::io::tls::is_setting(name) && !matches!(name, "tls-replication" | "tls-cluster")
}

/// Whether this is SENTINEL CONFIG `action` with a `tls-` name first.
pub fn is_request(args: &Args<'_>, action: &str) -> bool {
    let prefix = args.get(3).and_then(|name| name.get(..4));
    args.is(1, "config")
        && args.is(2, action)
        && prefix.is_some_and(|p| p.eq_ignore_ascii_case(b"tls-"))
}

/// Answers with the TLS directives that match the patterns.
pub fn get(config: &Config, patterns: &[&[u8]], reply: &mut Reply) {
    let mut found = config.get(patterns);
    found.retain(|(name, _)| {
        Directive::find(name).is_some_and(|row| is_reloadable(row.name) && !row.is_secret())
    });
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(&name);
        reply.bulk(&value);
    }
}

/// Applies all pairs of name and value, or none. The error is the reply.
pub fn set(node: &Node, pairs: &[&[u8]]) -> Result<(), String> {
    let is_allowed =
        |name: &&[u8]| Directive::find(name).is_some_and(|row| is_reloadable(row.name));
    if let Some(name) = pairs.iter().step_by(2).find(|name| !is_allowed(name)) {
        let name = name.escape_ascii();
        return Err(format!(
            "ERR Invalid argument '{name}' to SENTINEL CONFIG SET of TLS settings"
        ));
    }
    let old = node.base.shared_settings();
    let prepared =
        old.config.prepare_set(pairs, SetRules::default()).map_err(|error| error.to_string())?;
    // One name is enough: the host reloads all TLS settings at once.
    if let Some(change) = prepared.changes.first() {
        node.base
            .control
            .config_changed(&old.config, &prepared.config, change.directive.name)
            .map_err(|why| SetError::not_applied(change.name, &why).to_string())?;
    }
    node.set_config(prepared.config);
    Ok(())
}

/// Each reloadable directive with its line for the configuration file.
pub fn lines(config: &Config) -> Vec<(&'static str, Vec<u8>)> {
    let line = |row: &Directive| {
        let mut line = format!("{} ", row.name).into_bytes();
        push_quoted(&mut line, &row.show(config));
        (row.name, line)
    };
    DIRECTIVES.iter().filter(|row| is_reloadable(row.name)).map(line).collect()
}
