//! `redoubt group accept-loss` during a move: the group gives up its source, and goes on with the best copy.

use super::loss::holding;
use super::{Call, Plan, Step};
use crate::verdict::progress;
use crate::view::View;
use crate::wire::{Card, Id, Mark, Origin, Request, Server};
use stdx::printable;

/// The first master and the ticket, once the operator has seen the plan.
#[derive(Default)]
pub struct Takeover(Option<(Id, u64)>);

/// Offsets compare only within one history, so the history that most copies have comes first.
fn best<'a>(view: &View<'a>) -> Option<&'a Card> {
    let history = |card: &'a Card| card.moving.as_ref().map(|it| &it.history);
    view.cards().max_by_key(|card| {
        let alike = view.cards().filter(|other| history(other) == history(card)).count();
        (card.health.keys > Some(0), alike, card.health.offset)
    })
}

fn objection(view: &View, source: &Server, card: &Card) -> Option<Step> {
    let (name, is_committed) = (card.me.title(), !view.roster.follows_source());
    Some(match card.moving.as_ref().filter(|_| card.health.holding().is_some()) {
        _ if !card.health.can_save() => Step::Refuse(format!(
            "Nothing was changed: {name} cannot save its vote. Repair its disk, or stop it."
        )),
        None => Step::Wait(format!("{name} has loaded its data")),
        Some(progress) if progress.misses_source || is_committed => return None,
        Some(_) => Step::NotYet(format!(
            "The group is still moving in, and {name} reaches the source {source}. `redoubt group cutover` ends the move without a loss."
        )),
    })
}

impl Takeover {
    pub fn next(&mut self, view: &View) -> Step {
        let Some(Origin::Server(source)) = &view.roster.origin else {
            return Step::Refuse("The group has no source.".into());
        };
        let Some((first, ticket)) = self.0 else { return self.plan(view, source) };
        let Some(attempt) =
            view.roster.cutover.as_ref().filter(|it| it.ticket == ticket || it.is_over)
        else {
            return Step::send(
                first,
                Call::Request(Request::TakeOver(ticket, view.cards().count())),
                "the best machine hears the same machines as this command",
            );
        };
        if attempt.marks.iter().any(|(id, mark)| *mark == Mark::Asked && view.card(*id).is_none()) {
            return Step::NotYet(
                "A machine has failed before it voted. Start it, or run this command again.".into(),
            );
        }
        match (attempt.failure(), view.root_master().filter(|_| attempt.is_over)) {
            (Some(why), _) => {
                Step::Refuse(format!("The source was not given up. {}", printable(why)))
            }
            (None, None) => Step::Wait("a machine serves as master".into()),
            (None, Some(master)) => Step::Done(format!(
                "{} is the master now, and may lack the last writes of {source}. That server has no fence, so keep it stopped. \
                 While the machines have their --from, the status reports a server that returns there.",
                master.me.title()
            )),
        }
    }

    fn plan(&mut self, view: &View, source: &Server) -> Step {
        if let Some(step) = view.cards().find_map(|card| objection(view, source, card)) {
            return step;
        }
        let Some(best) = best(view) else { return Step::NotYet("No machine answers.".into()) };
        self.0 = Some((best.me.id, view.unix_ms));
        let mut lines = vec![format!("The source {source} will be given up.")];
        lines.extend(
            view.roster.active().map(|it| format!("{} {}.", it.title(), holding(view, it))),
        );
        lines.extend(progress::resets(view).iter().map(|it| format!("Warning: {}", it.text)));
        lines.push(format!(
            "{} becomes the master. Writes that have not reached it will be lost.",
            best.me.title()
        ));
        lines.push("Machines that do not answer must be stopped: one that runs could still lead its clients to the source.".into());
        Step::Confirm(Plan { lines, is_output: false })
    }
}
