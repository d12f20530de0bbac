//! `redoubt group verify`

use super::view::{Group, title};
use group::wire::{Id, Request, Sample, Verification, show_id};
use std::process::ExitCode;

pub fn run(group: &mut Group) -> Result<ExitCode, String> {
    let no_master =
        || format!("Nothing was compared. The group is blocked, {}", group.why_blocked());
    if group.guest_master().is_some()
        || group.serving().ok_or_else(no_master)?.1.health.keys.is_none()
    {
        return Err(
            "The master computes no digests. Switch over to a machine with Redoubt 0.3.0 or later."
                .into(),
        );
    }
    let (mut ticket, mut last) = (server::data::random_seed(), None);
    let waited = group.wait("the copies are compared", |group| {
        let (at, master) = group.serving()?;
        let Some(result) = master.verification.as_ref().filter(|it| it.ticket == ticket) else {
            // Repeated, because another round may be running, or the master may have changed.
            let _ = group.access.ask(at, &Request::Verify(ticket));
            return None;
        };
        (ticket, last) = (ticket.wrapping_add(1), Some(result.clone()));
        let may_answer_next = |(id, finding): (&Id, &Sample)| {
            matches!(finding, Sample::Busy | Sample::NoCopy)
                && group.card(*id).is_some_and(|card| card.health.is_copy())
        };
        let is_final =
            !result.outvoted().is_empty() || !result.findings.iter().any(may_answer_next);
        is_final.then(|| result.clone())
    });
    let result =
        waited.or_else(|why| last.ok_or(why + " A large data set needs a longer --timeout."))?;
    let mut lines: Vec<String> =
        result.findings.iter().map(|(id, it)| row(group, &result, *id, *it)).collect();
    lines.sort();
    lines.extend([String::new(), result.summary()]);
    lines.extend(group::verdict::difference_remedy(group.view().set(group.scope)));
    let printed = crate::subcommands::print((lines.join("\n") + "\n").as_bytes());
    Ok(if result.is_complete() && result.differing.is_empty() {
        printed
    } else {
        ExitCode::FAILURE
    })
}

fn row(group: &Group, result: &Verification, id: Id, finding: Sample) -> String {
    let name = group.roster.machines.get(&id).map_or(show_id(id), title);
    let verdict = match result.agrees(id) {
        _ if id == result.master => "master",
        Some(true) => "equal",
        Some(false) => "DIFFERS",
        None => "not compared",
    };
    match finding {
        Sample::Digest { sum, keys } => format!("{name}  {sum:016x}  {keys} keys  {verdict}"),
        Sample::Busy => {
            format!("{name}  not compared: it or the master was saving, syncing or paused")
        }
        Sample::NoCopy => format!("{name}  not compared: it does not count as a copy"),
        Sample::Older => format!("{name}  not compared: it needs Redoubt 0.3.0 or later"),
    }
}
