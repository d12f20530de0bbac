//! What a member adds to the verdict: flaws in its own options, and the other groups that it meets.

use super::{Answer, Formation};
use crate::wire::{Card, Code, OLDER_RELEASE, Origin, Roster, show_id};
use stdx::Address;

impl Formation {
    pub(super) fn add_remarks(&self, card: &mut Card) {
        let Some(roster) = self.saved.roster.as_ref().filter(|_| self.has_announced) else {
            return;
        };
        self.advice().into_iter().for_each(|text| card.add_remark(Code::Options, text));
        if self.could_found_second_group(roster) {
            let text = "would found a second group if it lost its directory. List the other machines in its --peers, remove \
                        --expect 1, and restart it.";
            card.add_remark(Code::ExpectOne, text.into());
        }
        self.saved
            .source
            .warning
            .iter()
            .for_each(|text| card.add_remark(Code::Options, text.clone()));
        if let Some(what) = &self.saved.source.left_behind {
            let text = format!(
                "The file that it has loaded {what} This note ends at a start without --from."
            );
            card.add_remark(Code::LeftBehind, text);
        }
        if self.has_unread_source() && self.saved.source.was_empty == Some(true) {
            let text = "has NOT READ its --from, because its directory already held a group, which was empty. To move in, stop the machines, move their \
                        directories away, and start them again. To keep this group, remove --from.";
            card.add_remark(Code::UnreadSource, text.into());
        }
        self.strangers(roster).into_iter().for_each(|text| card.add_remark(Code::OtherGroup, text));
        for (at, _) in self.answers().filter(|it| *it.1 == Answer::OlderRelease) {
            card.add_remark(Code::OlderRelease, format!("The machine at {at} {OLDER_RELEASE}."));
        }
    }

    fn strangers(&self, ours: &Roster) -> Vec<String> {
        let describe = |(at, answer): (&Address, &Answer)| match answer {
            Answer::Machine(card) => {
                let theirs = card.roster.as_ref().filter(|theirs| !ours.is_same_group(theirs))?;
                let [theirs, ours] = [theirs.group, ours.group].map(show_id);
                Some(format!(
                    "{at} belongs to another group ({theirs}, and this one is {ours}), and is ignored. Two groups never merge: \
                     correct --peers."
                ))
            }
            Answer::Refused if !ours.has_guests => Some(format!(
                "{at} refuses this machine's login and its password. It belongs to another group, or is new and has a wrong \
                 password, or this machine was removed."
            )),
            _ => None,
        };
        let mut all: Vec<String> = self.answers().filter_map(describe).collect();
        // Once a machine has been removed, the caller is most likely that one.
        let was_always_alone = ours.machines.len() == 1 && ours.removed.is_empty();
        if self.is_lone_founder() && was_always_alone && self.hears_unknown_member() {
            all.push(String::from(
                "A machine of another group calls this one. If this machine has lost its directory, that group has the older data: \
                 to rejoin it, move this directory away, and start again with one of its machines in --peers."
            ));
        }
        all
    }

    fn could_found_second_group(&self, roster: &Roster) -> bool {
        let is_own = |at: &Address| {
            *at == self.me.address()
                || matches!(self.contacts.get(at).and_then(|it| it.answer.as_ref()),
                    Some(Answer::Machine(card)) if card.me.id == self.me.id)
        };
        let is_resolved = self.settings.seeds.iter().all(|seed| self.resolved.contains_key(seed));
        self.settings.expect == Some(1)
            && roster.active().count() > 1
            && is_resolved
            && self.resolved.values().flatten().all(is_own)
    }

    /// What the operator should change in this machine's options.
    fn advice(&self) -> Vec<String> {
        let Some(roster) = &self.saved.roster else { return Vec::new() };
        let count = roster.active().count();
        let advice = [
            (
                count > 1 && self.me.host.is_empty(),
                "This machine cannot tell its own address, because it reaches no peer. If they will not return, set --announce.",
            ),
            (
                matches!(roster.origin, Some(Origin::File(_)))
                    && !roster.is_established
                    && roster.first_master().is_none(),
                "The machine with the file of --from is gone. Move all machines' directories away, and start them again.",
            ),
            (
                count == 1 && self.me.host.is_empty(),
                "It tells Sentinel clients a loopback address until another machine joins. For remote ones, set --announce.",
            ),
            (
                self.has_unread_source() && self.saved.source.was_empty == Some(false),
                "Remove its --from, which has no effect in an existing group, and was never read. `redoubt backup restore` adds the keys of a file.",
            ),
            (
                self.settings.source.is_some()
                    && !self.settings.is_adopting
                    && roster.origin.is_some()
                    && roster.is_established
                    && roster.source().is_none()
                    && roster.file_holder().is_none(),
                if roster.has_taken_over() {
                    "Remove its --from once the former source can no longer return."
                } else {
                    "Remove its --from, which has no effect in an existing group."
                },
            ),
        ];
        advice.into_iter().filter(|it| it.0).map(|it| it.1.into()).collect()
    }
}
