//! What `--from` adds to founding and joining. A machine promises only once all sources are checked and equal, and the machine that
//! holds a file only once it has loaded that.

use super::Formation;
use super::founding::Peers;
use crate::wire::{Attempt, Card, Found, Id, KnownSource, Origin, Roster, Server, SourceNotes};
use std::task::Poll;

/// What a machine without a group needs done about its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Nothing yet.
    #[default]
    Nothing,
    /// Answer with [`Input::Found`](super::Input::Found).
    Check,
    /// Answer with [`Input::Loaded`](super::Input::Loaded).
    Load,
}

/// What a machine's `--from` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceKind {
    /// A running server.
    Server(Server),
    /// A file or directory.
    File,
}

impl Formation {
    /// What the driver must do about `--from`.
    pub fn need(&self) -> Need {
        self.need
    }

    /// See [`Saved::imported`](Saved::imported).
    pub fn set_imported(&mut self, files: Vec<std::path::PathBuf>) {
        self.saved.imported = Some(files);
    }

    /// See [`Saved::source`](crate::wire::Saved::source).
    pub fn source_notes(&mut self) -> &mut SourceNotes {
        &mut self.saved.source
    }

    /// Whether the machine has a `--from`, and its group was founded without any.
    pub fn has_unread_source(&self) -> bool {
        self.settings.source.is_some()
            && !self.settings.is_adopting
            && self.saved.roster.as_ref().is_some_and(|it| it.origin.is_none())
    }

    /// Adds this machine's part of a cutover to the roster.
    pub fn note_cutover(&mut self, attempt: &Attempt) {
        if let Some(roster) = &mut self.saved.roster {
            self.version += u64::from(attempt.merge_into(&mut roster.cutover));
        }
    }

    /// Has the other machines hear of this one's card at once.
    pub fn announce(&mut self) {
        self.version += 1;
    }

    /// The cards of the other active machines that answer.
    pub fn member_cards(&self) -> Vec<&Card> {
        self.machines().iter().filter_map(|it| self.card_of(it.id)).collect()
    }

    /// The origin of the group that these machines would found. An error is a reason to give up.
    pub(super) fn agree_on_origin(
        &mut self,
        peers: &Peers,
    ) -> Result<Poll<Option<Origin>>, String> {
        let theirs =
            peers.iter().map(|(id, (at, card, _))| (*id, at.to_string(), card.offer.found.clone()));
        let own = (self.me.id, "this machine".to_owned(), self.found.clone());
        let mut all: Vec<(Id, String, Found)> = theirs.chain([own]).collect();
        all.sort_by_key(|it| it.0);
        if all.iter().all(|it| it.2 == Found::Nothing) {
            return Ok(Poll::Ready(None));
        }
        let (mut chosen, mut is_pending) = (None::<(Id, &str, &Found)>, false);
        for (id, name, found) in &all {
            match found {
                Found::Nothing | Found::Absent(_) => {}
                Found::Pending(why) | Found::Refused(why) => {
                    self.problems.push(format!(
                        "Waiting for the source of {name}: {}",
                        stdx::printable(why)
                    ));
                    is_pending = true;
                }
                found => {
                    let (_, first_name, first) = *chosen.get_or_insert((*id, name, found));
                    if let Some((one, other)) =
                        first.describe().zip(found.describe()).filter(|_| !first.is_same(found))
                    {
                        return Err(format!(
                            "The machines have different sources: {first_name} has {one}, and {name} has {other}. Give all the same --from."
                        ));
                    }
                }
            }
        }
        let has_file = matches!(chosen, Some((_, _, Found::File(_))))
            && matches!(self.settings.source, Some(SourceKind::File));
        Ok(match (chosen, &self.found) {
            _ if is_pending => Poll::Pending,
            (_, Found::Absent(why)) if !has_file => return Err(why.clone()),
            (Some((_, _, Found::Server(server, _))), _) => {
                Poll::Ready(Some(Origin::Server(server.clone())))
            }
            (Some((holder, ..)), _) => match holder != self.me.id || self.has_loaded_file() {
                true => Poll::Ready(Some(Origin::File(holder))),
                false => Poll::Pending,
            },
            // A peer's source is absent, and it is about to say so.
            (None, _) => Poll::Pending,
        })
    }

    /// Asks for the file to be loaded, unless it is.
    fn has_loaded_file(&mut self) -> bool {
        // Shards get the file once they are formed.
        if self.settings.sharding.is_some() {
            return true;
        }
        self.need = Need::Load;
        self.problems.extend((!self.is_loaded).then(|| "Loading the file of --from.".into()));
        self.is_loaded
    }

    /// Whether this machine may enter a group with what it has loaded. An error is a reason to give up.
    pub(super) fn fits_origin(&mut self, roster: &Roster) -> Result<bool, String> {
        self.check_source(roster)?;
        let is_holder = roster.origin == Some(Origin::File(self.me.id));
        let is_listed = roster.machines.contains_key(&self.me.id);
        match &self.settings.source {
Some(SourceKind::Server(own)) if roster.source().is_some_and(|server| server != own) => self.is_same_server(roster, is_listed),
_ if self.settings.is_adopting && !is_listed => Err("The directory holds data of another server, and only a new group can adopt it. To join, use an empty directory.".into()),
            Some(SourceKind::File) if is_holder => Ok(self.has_loaded_file()),
            _ if is_holder => Err("The new group waits for this machine's file. Start it with its --from again.".into()),
            _ if self.need == Need::Load => {
                Err("The peers' group was founded without this machine's file. To join it, start again.".into())
            }
            _ => Ok(true),
        }
    }

    /// For a newcomer that has another name for the source than the roster. A founder has compared the processes already.
    fn is_same_server(&mut self, roster: &Roster, is_founder: bool) -> Result<bool, String> {
        self.need = self.need.max(Need::Check);
        let (server, run_id) = match &self.found {
            Found::Server(server, run_id) => (server.clone(), run_id.clone()),
            Found::Refused(why) => return Err(why.clone()),
            Found::Pending(why) | Found::Absent(why) => {
                self.problems.push(why.clone());
                return Ok(false);
            }
            Found::Nothing | Found::File(_) => return Ok(false),
        };
        if !is_founder && !self.is_members_source(&run_id) {
            return roster.source().map_or(Ok(true), |it| Err(different_sources(it)));
        }
        self.saved.source.known = Some(KnownSource { server, address: None, run_id });
        Ok(true)
    }

    /// Whether another machine follows this process.
    pub fn is_members_source(&self, run_id: &str) -> bool {
        self.heard
            .values()
            .filter_map(|(_, card)| card.moving.as_ref())
            .any(|it| it.run_id == run_id)
    }

    /// Refuses a file while the group follows a server. Only that server can show whether another name means the same one.
    pub(super) fn check_source(&self, roster: &Roster) -> Result<(), String> {
        match roster.source().zip(self.settings.source.as_ref()) {
            Some((server, SourceKind::File)) => Err(different_sources(server)),
            _ => Ok(()),
        }
    }
}

/// Why a machine with another source than its group's must exit.
pub fn different_sources(server: &Server) -> String {
    format!(
        "The machines have different sources: the group is moving in from {server}. Give this machine the same --from. To \
         start over with another, move all directories away."
    )
}
