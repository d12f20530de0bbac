//! The lines above the tables of `status` and the live view: the router, the console, and sync mode with its remedies.

use super::snapshot::Snapshot;

/// One line, which may be longer than the terminal is wide.
pub struct Notice {
    /// The line.
    pub text: String,
    /// It needs the operator's attention.
    pub is_warning: bool,
}

/// All of them; none for a plain async group.
pub fn of(snapshot: &Snapshot) -> Vec<Notice> {
    let mut facts = Vec::new();
    if let Some(router) = &snapshot.router {
        facts.push(format!("router: {}, {}", router.address, router.state.word()));
    }
    facts.extend(snapshot.console.iter().map(|url| format!("console: {url}")));

    let mut nodes: Vec<_> = snapshot
        .nodes
        .iter()
        .filter_map(|node| Some((&node.member.name, node.sync.as_ref()?)))
        .collect();
    nodes.sort_by_key(|(_, sync)| !sync.master);
    let masters = nodes.iter().filter(|(_, sync)| sync.master);
    let copies: Vec<String> =
        masters.map(|(name, sync)| format!("{name} {}", sync.summary())).collect();
    if !copies.is_empty() {
        facts.push(format!("sync:   {}", copies.join("; ")));
    }

    // The sentinels usually all report the same.
    let of_sentinel = snapshot.sentinels.iter().find_map(|sentinel| {
        Some(format!("{} {}", sentinel.member.name, sentinel.sync.as_ref()?.warning()?))
    });
    let of_nodes = nodes.iter().flat_map(|(name, sync)| {
        sync.warning()
            .into_iter()
            .chain(sync.loss_notice())
            .map(move |text| format!("{name} {text}"))
    });
    let unprotected = snapshot.nodes.iter().filter_map(|node| {
        Some(format!("{} {}", node.member.name, node.why_asynchronous.as_ref()?.loss_warning()))
    });
    let warnings = of_sentinel.into_iter().chain(of_nodes).chain(unprotected);
    let warnings = warnings.map(|text| Notice { text, is_warning: true });
    facts.into_iter().map(|text| Notice { text, is_warning: false }).chain(warnings).collect()
}
