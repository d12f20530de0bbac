//! The table that `redoubt status` prints.

use comfy_table::{Table, presets};

use super::event::date_and_time;
use super::snapshot::{Snapshot, pid_text};
use super::{layout, notices};

/// Events below the tables.
const EVENTS_SHOWN: usize = 8;

/// The whole text.
pub fn text(snapshot: &Snapshot) -> String {
    let mut out = String::new();
    match (&snapshot.master, &snapshot.master_address) {
        _ if snapshot.cluster => {
            let masters = snapshot.nodes.iter().filter(|node| node.follows.is_none()).count();
            out.push_str(&format!("cluster of {masters} masters\n"));
        }
        (Some(name), Some(address)) => out.push_str(&format!("master: {name} at {address}\n")),
        _ => out.push_str("master: the sentinels do not agree on one\n"),
    }
    out.push_str(service(snapshot));
    if snapshot.ready {
        out.push_str("ready:  yes\n");
    } else {
        out.push_str(&format!("ready:  no, waiting for {}\n", snapshot.waiting_for.join("; ")));
    }
    for notice in notices::of(snapshot) {
        out.push_str(&format!("{}\n", notice.text));
    }
    let dir = layout::display(snapshot.dir.as_ref());
    out.push_str(&format!("dir:    {dir}, up is pid {}\n\n", snapshot.pid));
    let mut header = vec!["NODE", "ADDRESS", "PID", "PROCESS", "ROLE", "LINK", "OFFSET", "BEHIND"];
    let is_sync = snapshot.nodes.iter().any(|node| node.sync.is_some());
    header.extend(is_sync.then_some("SYNC"));
    if snapshot.cluster {
        header.extend(["EPOCH", "SLOTS"]);
    }
    let mut nodes = table(&header);
    for node in &snapshot.nodes {
        let mut row = vec![
            node.member.name.clone(),
            node.member.address.clone(),
            pid_text(node.member.pid),
            node.process_text(),
            node.role_text().into(),
            node.link_text(),
            node.offset_text(),
            node.lag_text(),
        ];
        if is_sync {
            row.push(node.sync.as_ref().map_or("-".into(), |sync| sync.summary()));
        }
        if snapshot.cluster {
            row.extend([node.epoch_text(), node.place_text()]);
        }
        nodes.add_row(row);
    }
    push_table(&mut out, &nodes);
    if !snapshot.sentinels.is_empty() {
        push_table(&mut out, &sentinels(snapshot));
    }
    out.push_str("last events:\n");
    let skipped = snapshot.events.len().saturating_sub(EVENTS_SHOWN);
    for event in &snapshot.events[skipped..] {
        let time = date_and_time(event.at);
        out.push_str(&format!("  {time} {} {}\n", event.source, event.text));
    }
    out
}

/// In sync mode, one master's word tells whether clients are served. `ready` also waits for every other process.
fn service(snapshot: &Snapshot) -> &'static str {
    let states = || snapshot.nodes.iter().filter_map(|node| node.sync.as_ref());
    match states().any(|sync| sync.master && ["ok", "degraded"].contains(&sync.state.as_str())) {
        _ if snapshot.cluster || states().next().is_none() => "",
        true => "serves: yes, clients can read and write\n",
        false => "serves: no, clients have to wait for a master\n",
    }
}

fn sentinels(snapshot: &Snapshot) -> Table {
    let mut sentinels = table(&[
        "SENTINEL",
        "ADDRESS",
        "PID",
        "PROCESS",
        "MASTER",
        "SAYS IT IS",
        "EPOCH",
        "VOTED FOR",
        "KNOWS",
    ]);
    for sentinel in &snapshot.sentinels {
        sentinels.add_row([
            sentinel.member.name.clone(),
            sentinel.member.address.clone(),
            pid_text(sentinel.member.pid),
            sentinel.member.state.word().into(),
            sentinel.master_text(),
            sentinel.opinion(),
            sentinel.current_epoch.map_or("-".into(), |epoch| epoch.to_string()),
            sentinel.vote_text(),
            sentinel.sees(),
        ]);
    }
    sentinels
}

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table
}

fn push_table(out: &mut String, table: &Table) {
    for line in table.lines() {
        out.push_str(line.trim());
        out.push('\n');
    }
    out.push('\n');
}
