//! The router's numbered databases on a cluster node, which stores them all in database 0. `docs/internals/databases.md` describes the protocol.
//!
//! The router names its client's [`Database`] with `ROUTER DATABASE`, and sends stored names. The node confines what the router cannot
//! see into: scripts, and commands about the whole database.
//!
//! Invariant: such a command runs only while its whole slot is on this node. So no key that it finds by itself is elsewhere.

mod flush;
mod patterns;
mod reach;
mod script;
mod walk;

pub(crate) use flush::run as run_flush;
pub(crate) use reach::{check_names, is_astray, permitted_pinned, shown_pinned};
pub(crate) use script::{refuse_in_script, strip_reply};
pub(crate) use walk::{confinement, run as run_confined, sweep, walked_slot};

use crate::exec::registry::CommandRef;
use crate::exec::session::Multi;
use crate::{ClientInfo, Node, UserCell};
use acl::Denied;
use commands::numbered::{databases_named, is_about_database, to_plain};
use commands::{Flags, Group, keys_of};
use keyspace::Database;
use resp::Args;

/// The slot that a command needs whole. `queue`: EXEC's commands.
#[inline]
pub(crate) fn whole_slot(
    client: &ClientInfo,
    queue: Option<&Multi>,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<u16> {
    let database = client.databases.database()?;
    if database == Database::Spread {
        let swept = sweep(client, command, args).map(|sweep| sweep.slot);
        return walk::spread_cursor(command, args).map(walk::slot_of).or(swept);
    }
    let finds_keys = |command: CommandRef| {
        command.spec.flags.contains(Flags::NO_MANDATORY_KEYS)
            || is_about_database(command.spec)
            || (matches!(command.spec.name, "publish" | "spublish")
                && client.databases.has_shards())
    };
    let is_needed = match queue {
        Some(multi) => multi.queue.iter().any(|(command, _)| finds_keys(command)),
        // A watch that began during a migration would not see its end.
        None => finds_keys(command) || command.spec.name == "watch",
    };
    if is_needed { database.slot() } else { None }
}

/// The command with plain names, if it stays in the pinned database. Anybody can claim to be a router, so that claim alone grants nothing.
fn confined(database: Database, command: CommandRef, args: &Args<'_>) -> Option<resp::OwnedArgs> {
    to_plain(database, command.spec, args).filter(|_| command.spec.group != Group::Cluster)
}

/// The database in which ACL rules see a command, if not in the selected one.
pub(crate) fn acl_database(
    client: &ClientInfo,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<usize> {
    let database = client.databases.pinned()?;
    confined(database, command, args).map(|_| database.number().into())
}

impl Node {
    /// Whether stored names in database 0 belong to other databases, as far as this connection's rights go.
    fn has_pinned_for(&self, client: &ClientInfo) -> bool {
        self.slots.shard_group.is_on() || client.databases.database().is_some()
    }

    /// Judges a command in each database whose keys it names.
    fn check_stored_names(
        &self,
        client: &ClientInfo,
        user: &UserCell,
        db: usize,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        let check = |db| self.access.check_user(user, db, command, args);
        if !self.has_pinned_for(client) {
            return check(db);
        }
        if db != 0 {
            // These two can put a stored name into database 0.
            let crosses = matches!(command.spec.name, "move" | "copy");
            let names = args.iter().take(3).filter(|_| crosses).map(|it| Database::split(it).0);
            let pinned = names.filter(|it| *it != Database::Spread).map(|it| it.number().into());
            return pinned.chain([db]).try_for_each(check);
        }
        // Whatever its pattern names, such a command runs in the connection's pinned database.
        if let Some(pinned) = client.databases.pinned().filter(|_| is_about_database(command.spec))
        {
            check(pinned.number().into())?;
        }
        match databases_named(command.spec, args) {
            Some(named) => named.into_iter().map(usize::from).try_for_each(check),
            None => (0..self.base.settings().config.databases as usize).try_for_each(check),
        }
    }

    /// [`crate::Access::check_user`] for a connection. In a pinned database, key patterns may match the stored names or the plain ones.
    #[inline]
    pub(crate) fn check_client(
        &self,
        client: &ClientInfo,
        user: &UserCell,
        db: usize,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        if user.is_free() {
            return Ok(());
        }
        if let Some(selected) = client.databases.database()
            && let Some(verdict) = patterns::judge(user, selected, command, args)
        {
            return verdict;
        }
        let database = client.databases.pinned();
        let Some((database, plain)) =
            database.and_then(|it| Some((it, confined(it, command, args)?)))
        else {
            return self.check_stored_names(client, user, db, command, args);
        };
        let (db, plain) = (database.number().into(), plain.as_args());
        // A pattern that was written for another database's stored names gives nothing here.
        let is_plain = |&(at, _): &(usize, _)| Database::Spread.visible(plain.at(at)).is_some();
        match self.access.check_user(user, db, command, args) {
            Err(Denied::Key(_)) if keys_of(command.spec, &plain).iter().flatten().all(is_plain) => {
                self.access.check_user(user, db, command, &plain)
            }
            verdict => verdict,
        }
    }
}
