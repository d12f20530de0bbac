//! Commands that go to every node: `call`, `set-timeout`, and `backup`.

use std::path::Path;

use super::group::{Call, Group, Stop};
use super::{check, nodes, plan, say};
use crate::shell::answer::Answer;
use crate::shell::{follow, render};

/// Runs `call HOST:PORT COMMAND [ARGUMENT ...]`.
pub fn call(call: &Call<'_>, group: &mut Group, command: &[Vec<u8>]) -> Result<(), Stop> {
    say::heading_part(">>> Calling");
    say::plain(&format!(" {}\n", String::from_utf8_lossy(&command.join(&b' '))));
    let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
    for member in &mut group.members {
        if (call.cluster.only_masters && !member.is_master())
            || (call.cluster.only_replicas && member.is_master())
        {
            continue;
        }
        let address = member.node.address();
        if call.cluster.dry_run {
            say::plain(&format!("{address}: would be called\n"));
            continue;
        }
        let answer = render::raw(&member.tool.ask(&words)?, b"\n");
        let line = [format!("{address}: ").as_bytes(), &answer, b"\n"].concat();
        // As for all that the manager says: the other nodes are called whoever listens.
        if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            say::plain(&String::from_utf8_lossy(&line));
        } else {
            let _ = crate::shell::emit(&line);
        }
    }
    Ok(())
}

/// Runs `set-timeout HOST:PORT MILLISECONDS`.
pub fn set_timeout(call: &Call<'_>, group: &mut Group, timeout_ms: i64) -> Result<(), Stop> {
    say::heading(">>> Reconfiguring node timeout in every cluster node...");
    let (mut good, mut bad) = (0, 0);
    let value = timeout_ms.to_string();
    let set: [&[u8]; 4] = [b"CONFIG", b"SET", b"cluster-node-timeout", value.as_bytes()];
    for member in &mut group.members {
        let address = member.node.address();
        if call.cluster.dry_run {
            say::plain(&format!("Would set the timeout of {address}.\n"));
            continue;
        }
        let mut answer = member.tool.ask(&set)?;
        if !answer.is_error() {
            answer = member.tool.ask(&[b"CONFIG", b"REWRITE"])?;
        }
        if let Answer::Error(text) = answer {
            let text = String::from_utf8_lossy(&text).into_owned();
            say::bad(&format!("ERR setting node-timeout for {address}: {text}"));
            bad += 1;
        } else {
            say::warning(&format!("*** New timeout set for {address}"));
            good += 1;
        }
    }
    say::heading(&format!(">>> New node timeout set. {good} OK, {bad} ERR."));
    Ok(())
}

/// Runs `backup HOST:PORT FOLDER`: an RDB file of each master, and who owned what.
pub fn backup(call: &Call<'_>, group: &mut Group, folder: &Path) -> Result<(), Stop> {
    let is_well = check::check(group, true, false).is_well();
    if call.cluster.dry_run {
        for index in group.masters() {
            say::plain(&format!("Would save the data of {}.\n", group.address(index)));
        }
        return Ok(());
    }
    for index in group.masters() {
        let node = &group.members[index].node;
        say::heading(&format!(">>> Node {} -> Saving RDB...", node.address()));
        let name = format!("redis-node-{}-{}-{}.rdb", node.host, node.port, node.id);
        let client = call.client_for(&node.host, node.port);
        follow::fetch(&client, &folder.join(name).into_os_string(), false)?;
    }
    let path = folder.join("nodes.json");
    say::heading_part(&format!("Saving cluster configuration to: {}\n", path.display()));
    let list: Vec<String> = group.members.iter().map(|member| json(&member.node)).collect();
    let text = format!("[\n{}\n]", list.join(",\n"));
    std::fs::write(&path, text)
        .map_err(|error| Stop::Error(format!("{}: {error}", path.display())))?;
    if !is_well {
        say::warning(
            "*** The cluster had problems during the backup: slots may be missing or duplicated.",
        );
    }
    say::good(&format!("[OK] Backup created into: {}", folder.display()));
    Ok(())
}

/// A node in the form of redis-cli's `nodes.json`. Names and flags are plain words.
fn json(node: &nodes::Node) -> String {
    let ranges = plan::ranges(node.slots.iter().copied());
    let slots: Vec<String> =
        ranges.iter().map(|(first, last)| format!("[{first},{last}]")).collect();
    let master = node.master.as_ref().map_or("null".into(), |master| format!("\"{master}\""));
    format!(
        "  {{\n    \"name\": \"{}\",\n    \"host\": \"{}\",\n    \"port\": {},\n    \"replicate\": \
         {master},\n    \"slots\": [{}],\n    \"slots_count\": {},\n    \"flags\": \"{}\",\n    \
         \"current_epoch\": {}\n  }}",
        node.id,
        node.host,
        node.port,
        slots.join(","),
        node.slots.len(),
        node.flags.join(","),
        node.config_epoch
    )
}
