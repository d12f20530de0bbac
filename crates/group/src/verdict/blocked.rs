//! Why writes are refused, and what ends that. Each text follows "Blocked, ".

use crate::view::{Phase, ReplicaSet, View, balance};
use crate::wire::{Health, show_id, show_site};
use membership::Reason;
use stdx::printable;

/// Why a group without a majority is blocked, and what ends that.
const MOST_ARE_DOWN: &str = "most machines do not answer. Start them with their directories. If those are lost, make sure that the \
     machines stay down, and run `redoubt group accept-loss` with --dir on one that runs.";

/// `None` if every key can be written.
pub fn why_blocked(view: &View) -> Option<String> {
    let blocked = Vec::from_iter(view.sets().into_iter().filter(|set| set.is_blocked()));
    if !blocked.is_empty() {
        let reasons =
            blocked.into_iter().filter(|set| !follows_hidden_master(*set)).map(why_set_is_blocked);
        return reasons.reduce(|first, next| format!("{first} Blocked, {next}"));
    }
    let layout = view.layout()?;
    let missing = balance::count(&layout.missing_slots());
    Some(if !layout.is_established {
        "the shards are being formed, which takes every machine.".into()
    } else if missing > 0 && layout.leads.values().all(|lead| !lead.is_migrating) {
        format!(
            "no shard has {missing} of the slots. If that lasts, `redoubt group accept-loss` goes on without their data."
        )
    } else {
        let holder = show_id(view.roster.file_holder()?);
        format!("machine {holder} is loading the file of --from. Its log shows how far it is.")
    })
}

fn follows_hidden_master(set: ReplicaSet) -> bool {
    let follows = |it: &Health| it.is_linked && it.is_copy() && it.trouble.reason == Reason::None;
    set.machines().any(|it| set.view.is_hidden(it)) && set.cards().all(|it| follows(&it.health))
}

/// Whether the machines that answer take only TLS, and the others were last seen without it. 0.5.0 does not tell.
fn is_alone_with_tls(set: ReplicaSet) -> bool {
    let mut absent = set.machines().filter(|it| set.view.card(it.id).is_none());
    set.cards().next().is_some()
        && set.cards().all(|it| it.me.has_tls && !it.health.vitals.is_tls_optional)
        && absent.all(|it| it.gives_proofs && !it.has_tls)
}

/// Why a replica set does not serve, in the words of the machine that knows best.
pub fn why_set_is_blocked(set: ReplicaSet) -> String {
    let advised = set.cards().filter_map(|it| Some((it.health.is_master, advice(&it.health)?)));
    let has_standby = set.view.standbys().any(|it| set.view.card(it.id).is_some());
    let why = if let Some(site) =
        set.view.active_site().filter(|_| set.lacks_majority() && has_standby)
    {
        format!(
            "most machines of the active site {} do not answer. They may still serve behind a cut link. If that site is lost, \
             make sure that its clients stay away, and run `redoubt group accept-loss` with --dir on a standby machine.",
            show_site(site)
        )
    } else if set.lacks_majority() && is_alone_with_tls(set) {
        "most machines do not answer, and had no TLS when they last did. If they still run without it, restart this machine with \
         `tls-optional yes`. Otherwise start them."
            .into()
    } else if set.lacks_majority() {
        MOST_ARE_DOWN.into()
    } else if let Phase::Following(source) = set.view.phase() {
        format!(
            "the source {source} does not serve, or a cutover waits for machines. If the source is gone for good, \
             `redoubt group accept-loss` goes on with the machines' data."
        )
    } else if set.cards().next().is_none() {
        "none of its machines answers. Start them with their directories. If those are lost, `redoubt group accept-loss` goes on \
         without its data."
            .into()
    } else if let Some((_, advice)) = advised.max() {
        printable(&advice)
    } else {
        "no master is appointed. A start or a failover may be in progress.".into()
    };
    set.shard.map(|shard| format!("shard {shard}: {why}")).unwrap_or(why)
}

/// Why a replica set may be blocked for good, and the commands that end it.
fn advice(health: &Health) -> Option<String> {
    let membership::Trouble { reason, detail, remedy } = &health.trouble;
    let remedy = match reason {
        Reason::None | Reason::CatchingUp | Reason::NotAppointed => return None,
        Reason::TooFewCopies => {
            "Start the missing machines. If most machines run, `redoubt group set sync-min-copies 1` accepts fewer copies. If \
             most are lost, make sure that they stay down, and run `redoubt group accept-loss` with --dir."
        }
        Reason::NoVoterMajority | Reason::MissingMember => {
            "Start the missing machines with their directories. If those are lost, make sure that the machines stay down, and \
             run `redoubt group accept-loss` with --dir."
        }
        Reason::TooFewVoters | Reason::NoRecord => {
            "Start the missing machines; `redoubt group status` lists them."
        }
        _ => remedy,
    };
    Some(format!("{reason}: {detail} {remedy}"))
}
