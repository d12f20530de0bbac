//! What the operator is told about a move from a server.

use super::Finding;
use crate::view::View;
use crate::wire::{Card, Code, Machine, Progress, Server, show_id};
use std::collections::BTreeSet;
use stdx::printable;

/// The warning about a source that cannot rewrite its configuration file.
pub fn unsaved_fence(source: &Server) -> String {
    format!(
        "{source} cannot save the fence, so after a restart it accepts writes until the machines fence it again. Stop it for good after the cutover."
    )
}

/// The hosts with connections to the source that pass no router.
fn direct_clients(views: &[&Progress]) -> Vec<String> {
    let hosts: BTreeSet<&String> = views.iter().flat_map(|it| it.clients.keys()).collect();
    let direct = |host: &String| {
        let counts = || views.iter().map(|it| it.clients.get(host).copied().unwrap_or_default());
        // The machines count at different moments. The one that has connections from this host knows best.
        let (all, _) = counts().min_by_key(|(all, own)| (*own == 0, *all))?;
        let count = counts().map(|(_, own)| own).fold(all, u64::saturating_sub);
        (count > 0).then(|| format!("{} ({count})", printable(host)))
    };
    hosts.into_iter().filter_map(direct).collect()
}

/// Why no cutover can begin.
pub fn obstacles(view: &View) -> Vec<String> {
    let obstacle = |machine: &Machine| {
        let why = match view.card(machine.id).map(|card| &card.moving) {
            None => "It does not answer.".into(),
            Some(None) => "It is starting.".into(),
            Some(Some(progress)) => printable(progress.obstacle.as_ref()?),
        };
        Some(format!("Machine {} is not ready for the cutover. {why}", show_id(machine.id)))
    };
    view.roster.active().filter_map(obstacle).collect()
}

/// Whether this entry of [`Health::set_aside`](crate::wire::Health::set_aside) holds an earlier history of the source.
pub(super) fn is_of_source(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|name| name.starts_with("source-"))
}

/// The copies that machines have kept when the source's history broke, as at a restart.
pub fn resets(view: &View) -> Vec<Finding> {
    let of = |card: &Card| {
        let paths = Vec::from_iter(
            card.health
                .set_aside
                .iter()
                .filter(|path| is_of_source(path))
                .map(|path| printable(path)),
        );
        let text = format!(
            "has set its earlier data aside as {}, because the source has restarted or was given up. The group MAY LACK KEYS from before that. \
                 `redoubt backup restore {} --to {}` adds the missing ones. Afterwards move the files elsewhere.",
            paths.join(", "),
            stdx::shell_word(paths.first()?),
            stdx::shell_word(&card.me.address().to_string())
        );
        let when = if view.roster.source().is_some() {
            " The restore has to wait for the cutover."
        } else {
            ""
        };
        Some(Finding::warning(Code::SourceReset, &format!("{text}{when}")).about(&card.me))
    };
    view.cards().filter_map(of).collect()
}

/// What the operator should know of the source, before and after the cutover.
pub fn warnings(view: &View) -> Vec<String> {
    let views: Vec<&Progress> = view.cards().filter_map(|card| card.moving.as_ref()).collect();
    let mut all: BTreeSet<String> =
        views.iter().flat_map(|it| &it.warnings).map(|it| printable(it)).collect();
    let direct = direct_clients(&views);
    if !direct.is_empty() {
        all.insert(format!(
            "Clients still connect to the source directly, from {}. After the cutover it refuses their writes, and their reads are \
             outdated.",
            direct.join(", ")
        ));
    }
    all.into_iter().collect()
}

/// The state of a move, in sentences.
pub(super) fn notes(view: &View) -> Vec<String> {
    let roster = view.roster;
    let mut notes = Vec::new();
    match (roster.source(), roster.cutover.as_ref().filter(|it| it.failure().is_none())) {
        (None, _) => {}
        (Some(source), Some(attempt)) => notes.push(format!(
            "The cutover from {source} is {}, and requests are held. If that lasts, start the missing machines. If they are lost, see `redoubt group accept-loss`.",
            if attempt.is_committed() { "waiting for the first master" } else { "waiting for the machines' votes" }
        )),
        (Some(_), None) => {
            let failure = roster.cutover.as_ref().and_then(|it| it.failure());
            notes.extend(failure.map(|why| format!("The last cutover was aborted. {}", printable(why))));
            let (obstacles, lags) = (obstacles(view), view.cards().filter_map(|it| Some(it.moving.as_ref()?.lag)));
            if obstacles.is_empty() {
                let lag = lags.max().unwrap_or(0);
                notes.push(format!("Every machine has the data, at most {lag} bytes behind. `redoubt group cutover` ends the move."));
            }
            notes.extend(obstacles);
        }
    }

    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routers_own_connections_are_no_direct_clients() {
        let view = |clients: [(&str, (u64, u64)); 3]| Progress {
            clients: clients.map(|(host, counts)| (host.into(), counts)).into(),
            ..Progress::default()
        };
        let a = view([("a", (5, 5)), ("b", (2, 0)), ("app", (3, 0))]);
        let b = view([("a", (6, 0)), ("b", (4, 3)), ("app", (3, 0))]);
        assert_eq!(direct_clients(&[&a, &b]), ["app (3)", "b (1)"]);
    }
}
