//! The findings that change no exit status, and the remarks of single machines.

use super::machine::removal;
use super::{Finding, progress};
use crate::view::View;
use crate::wire::{Card, Code, Machine, Remark, show_id};
use std::collections::BTreeMap;

pub(super) fn all(view: &View) -> Vec<Finding> {
    let mut notes: Vec<Finding> =
        progress::notes(view).iter().map(|text| Finding::note(Code::Cutover, text)).collect();
    notes.extend(progress::warnings(view).iter().map(|text| Finding::note(Code::Source, text)));
    for note in view.cards().flat_map(remarks) {
        if !notes.contains(&note) {
            notes.push(note);
        }
    }
    notes.extend(view.roster.rotations.pending().map(|rotation| {
        let (user, seconds) =
            (&rotation.user, rotation.until.saturating_sub(view.unix_ms).div_ceil(1000));
        Finding::note(
            Code::OldPassword,
            &format!("The old password of '{user}' stays valid for {seconds} s more."),
        )
    }));
    notes.extend(
        view.roster
            .machines
            .values()
            .filter(|it| view.roster.is_replaced(it))
            .map(|it| replaced(view, it)),
    );
    notes.extend(super::sites::note(view));
    notes.extend(old_secrets(view));
    notes.extend(view.cards().filter_map(set_aside));
    notes.extend(view.cards().filter_map(foreign_file));
    notes.extend(view.cards().filter_map(refused_reload));
    notes.extend(other_servers(view));
    notes.extend(super::data::backup_gaps(view));
    notes.extend(view.sets().into_iter().filter_map(|set| out_of_memory(set.serving()?)));
    notes
}

/// A note, so that a full store passes `--strict`.
fn out_of_memory(master: &Card) -> Option<Finding> {
    master.health.vitals.is_out_of_memory.then_some(())?;
    let text = "is out of memory, and refuses new data with OOM. Delete data, raise maxmemory, or give the machines more memory.";
    Some(Finding::note(Code::OutOfMemory, text).about(&master.me))
}

fn remarks(card: &Card) -> impl Iterator<Item = Finding> {
    card.remarks.iter().cloned().map(|Remark { code, text }| match code {
        Code::UnreadSource | Code::ExpectOne | Code::IgnoredPassword => {
            Finding::failure(code, &text).about(&card.me)
        }
        Code::NoPassword => Finding::note(code, &text),
        _ => Finding {
            machine: Some(card.me.id),
            ..Finding::note(code, &format!("{}: {text}", card.me.title()))
        },
    })
}

fn replaced(view: &View, machine: &Machine) -> Finding {
    let remedy =
        removal(view, machine).map(|it| format!(" {it} revokes its login.")).unwrap_or_default();
    let text =
        format!("Machine {} was replaced, and may still return.{remedy}", show_id(machine.id));
    Finding { machine: Some(machine.id), ..Finding::note(Code::Replaced, &text) }
}

/// The machines' secrets from before the last change of a password that are still valid.
pub fn old_secrets(view: &View) -> Vec<Finding> {
    let late = view.roster.machines.values().filter(|it| view.accepts_old_secret(it));
    let note = |machine: &Machine| {
        let text = match (view.card(machine.id), removal(view, machine)) {
            (Some(_), _) if view.cards().any(|it| !it.health.can_save()) => {
                "keeps its old secret until every disk works.".into()
            }
            (Some(_), _) => "has not finished renewing its secret.".into(),
            (None, Some(removal)) => {
                format!("keeps its old secret until it returns, or until {removal}.")
            }
            (None, None) => "keeps its old secret until it returns.".into(),
        };
        Finding::note(Code::OldSecret, &text).about(machine)
    };
    late.map(note).collect()
}

fn refused_reload(card: &Card) -> Option<Finding> {
    let vitals = &card.health.vitals;
    let remedy = match vitals.next_trust {
        Some(_) => "It takes the new files once the other machines have matching ones.",
        None => "Correct the files, and send it SIGHUP again.",
    };
    let text = format!(
        "has kept its old TLS certificates. {} {remedy} Do not restart it before then.",
        vitals.refused_reload.as_ref()?
    );
    Some(Finding::note(Code::RefusedReload, &text).about(&card.me))
}

/// Servers that have the group's data and are none of its machines. During a move those are expected.
fn other_servers(view: &View) -> Vec<Finding> {
    const FOLLOWS: &str = "replicates from it. It is no copy: writes do not wait for it.";
    const COUNTS: &str = "counts as a copy: writes wait for it, and it may become the master. \
                          To end that, stop it or restart it with replica-priority 0.";
    const LEADS: &str = "is its master. Run `redoubt group switchover`.";
    let followers = view.cards().flat_map(|it| &it.health.vitals.outsiders);
    let mut found = BTreeMap::from_iter(
        followers.map(|(at, is_member)| (at, if *is_member { COUNTS } else { FOLLOWS })),
    );
    if !view.cards().any(|it| it.health.is_master) {
        found.extend(view.cards().flat_map(|it| &it.health.master).map(|at| (at, LEADS)));
    }
    let is_expected = |at: &(String, u16)| {
        view.roster.has_guests
            || view.roster.awaits_origin()
            || view.roster.machines.values().any(|it| it.data_address() == *at)
    };
    let note = |((host, port), what): (&(String, u16), &str)| {
        let address = stdx::show_host_port(host, *port);
        let text = format!(
            "The server {} is no machine of this group, and {what}",
            address.escape_debug()
        );
        Finding::note(Code::OtherServer, &text)
    };
    found.into_iter().filter(|(at, _)| !is_expected(at)).map(note).collect()
}

fn foreign_file(card: &Card) -> Option<Finding> {
    let path = card.health.vitals.foreign_file.as_ref()?;
    let text = format!(
        "did not write {path}, and a restart does not restore the group from that file. `redoubt backup restore` does. Afterwards move the file elsewhere."
    );
    Some(Finding::note(Code::ForeignFile, &text).about(&card.me))
}

fn set_aside(card: &Card) -> Option<Finding> {
    let paths = Vec::from_iter(
        card.health
            .set_aside
            .iter()
            .map(String::as_str)
            .filter(|path| !progress::is_of_source(path)),
    );
    let paths = Some(paths).filter(|paths| !paths.is_empty())?.join(", ");
    let text = format!(
        "has set aside {paths}, which may hold writes that the group lacks. `redoubt backup restore` reads an intact RDB or AOF. \
         Afterwards move the files elsewhere."
    );
    Some(Finding::note(Code::SetAside, &text).about(&card.me))
}
