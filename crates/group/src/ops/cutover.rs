//! `redoubt group cutover`. The machines carry it out, so it goes on if the command is interrupted.

use super::{Call, Operation, Plan, Step};
use crate::verdict::progress;
use crate::view::View;
use crate::wire::{Card, Id, Origin, Progress, Request, Server};
use stdx::{MonoMs, printable};

const BEGINS: &str = "the cutover begins";

/// Ends a move from a server.
pub struct Cutover {
    ticket: u64,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Waiting {
        has_told: bool,
    },
    /// The process `run` of the machine `first` is asked for an attempt after the one with the serial `before`.
    Asking {
        first: Id,
        run: Id,
        before: Option<u64>,
    },
    Watching,
}

impl Cutover {
    /// `ticket` is a random number.
    pub fn new(ticket: u64) -> Cutover {
        Cutover { ticket, stage: Stage::Waiting { has_told: false } }
    }
}

fn plan(view: &View, source: &Server, first: &Card) -> Plan {
    let Progress { users, settings, memory, .. } = first.moving.clone().unwrap_or_default();
    let settings =
        if settings.is_empty() { "none".into() } else { printable(&settings.join(", ")) };
    let mut lines = vec![
        format!("The cutover from {source} will:"),
        "1. Hold the requests on every machine's client port.".into(),
        format!("2. Copy the source's {users} user(s), and its changed settings: {settings}."),
        "3. Fence the source with REPLICAOF and CONFIG REWRITE, so that it refuses writes.".into(),
        format!("4. Make {} the master, in sync mode, and release the requests.", first.me.title()),
    ];
    lines.extend(memory.as_deref().map(printable));
    lines.extend(progress::resets(view).iter().map(|it| format!("Warning: {}", it.text)));
    lines.extend(progress::warnings(view).iter().map(|text| format!("Warning: {text}")));
    Plan { lines, is_output: false }
}

/// `None` while it goes on.
fn outcome(view: &View, source: &Server) -> Option<Step> {
    let attempt = view.roster.cutover.as_ref()?;
    if let Some(why) = attempt.failure().map(printable) {
        return Some(Step::Refuse(format!(
            "The cutover was aborted, and {source} stays the master. {why} You can run it again."
        )));
    }
    let master = view.root_master().filter(|_| attempt.is_over)?.me.title();
    let fence = match attempt.is_fence_saved {
        _ if attempt.is_takeover => format!("{source} was given up, and has no fence."),
        true => format!("{source} has saved its fence."),
        false => format!("Warning: {}", progress::unsaved_fence(source)),
    };
    Some(Step::Done(format!(
        "The cutover is complete: {master} is the master, in sync mode. Remove --from from the machines' options.\n{fence}"
    )))
}

fn unknown(why: &str) -> String {
    format!(
        "The cutover may not have begun: {}. Run this command again.",
        why.trim_end_matches('.')
    )
}

impl Operation for Cutover {
    type Output = String;
    const RUNS_DURING_MOVE: bool = true;

    fn next(&mut self, _: MonoMs, view: &View) -> Step {
        let Some(Origin::Server(source)) = &view.roster.origin else {
            return Step::Refuse(
                "The group was not started with --from HOST:PORT, so it needs no cutover.".into(),
            );
        };
        let attempt = view.roster.cutover.as_ref();
        let serial = attempt.map(|it| it.serial);
        match self.stage {
            Stage::Waiting { has_told } if attempt.is_none_or(|it| it.failure().is_some()) => {
                let obstacles = progress::obstacles(view).join("\n");
                if let Some(first) = view.cards().next().filter(|_| obstacles.is_empty()) {
                    self.stage =
                        Stage::Asking { first: first.me.id, run: first.me.run, before: serial };
                    return Step::Confirm(plan(view, source, first));
                }
                self.stage = Stage::Waiting { has_told: true };
                if has_told {
                    Step::Wait("the machines are ready".into())
                } else {
                    Step::Tell(format!("Waiting. {obstacles}"))
                }
            }
            Stage::Asking { first, run, before } if serial == before => match view.card(first) {
                Some(card) if card.me.run == run => {
                    Step::send(first, Call::Request(Request::Cutover(self.ticket)), BEGINS)
                }
                _ => Step::Refuse(unknown("its first machine has failed")),
            },
            _ => {
                self.stage = Stage::Watching;
                outcome(view, source).unwrap_or(Step::Wait("the cutover ends".into()))
            }
        }
    }

    fn give_up(&mut self, view: &View, why: String) -> Result<String, String> {
        Err(match self.stage {
            Stage::Waiting { .. } => {
                format!("Nothing was changed. {}", progress::obstacles(view).join("\n"))
            }
            Stage::Asking { .. } => unknown(&why),
            Stage::Watching => why,
        })
    }
}
