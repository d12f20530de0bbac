//! The options by which CLIENT LIST and CLIENT KILL choose connections.
//! Source: redis 7.4 `networking.c:parseClientFiltersOrReply`, whose errors come first; the replies of valkey-server 9.1.

use crate::{ClientInfo, ClientKind, Node, lock};
use commands::CommandError;
use resp::Args;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

type Result<T> = std::result::Result<T, CommandError>;

/// The letters that Valkey knows. Some never appear here.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";
const INVALID_ID: CommandError = CommandError::new("ERR Invalid client ID");

enum Condition<'a> {
    Ids(Vec<i64>),
    Kind(ClientKind),
    User(&'a [u8]),
    Addr(&'a [u8]),
    Laddr(&'a [u8]),
    Ip(&'a [u8]),
    Name(&'a [u8]),
    LibName(&'a [u8]),
    LibVer(&'a [u8]),
    Db(u32),
    Flags(&'a [u8]),
    Capa(&'a [u8]),
    /// At least so many seconds.
    Age(u64),
    Idle(u64),
}

/// All conditions must hold.
pub(super) struct Filter<'a> {
    /// By option, with whether it is negated. A repeated option replaces the earlier one.
    conditions: Vec<(bool, Condition<'a>)>,
    skips_me: bool,
}

/// Source: redis 7.0 `networking.c:getClientTypeByName`.
fn client_kind(word: &[u8]) -> Result<ClientKind> {
    match word.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(ClientKind::Normal),
        b"slave" | b"replica" => Ok(ClientKind::Replica),
        b"pubsub" => Ok(ClientKind::Pubsub),
        b"master" | b"primary" => Ok(ClientKind::Master),
        _ => Err(CommandError::quoting(&[b"ERR Unknown client type '", word, b"'"])),
    }
}

fn integer(name: &str, value: &[u8]) -> Result<i64> {
    let error = || CommandError::owned(format!("ERR {name} is not an integer or out of range"));
    stdx::parse_i64(value).ok_or_else(error)
}

fn seconds(name: &str, value: &[u8]) -> Result<u64> {
    let positive = u64::try_from(integer(name, value)?).ok().filter(|seconds| *seconds > 0);
    positive.ok_or_else(|| CommandError::owned(format!("ERR {name} should be greater than 0")))
}

fn letters<'a>(name: &[u8], known: &[u8], value: &'a [u8]) -> Result<&'a [u8]> {
    match value.iter().all(|letter| known.contains(letter)) {
        true => Ok(value),
        false => Err(CommandError::quoting(&[
            b"ERR Unknown ",
            name,
            b" found in the provided filter: ",
            value,
        ])),
    }
}

impl<'a> Condition<'a> {
    /// Any option but ID and SKIPME.
    fn parse(node: &Node, name: &[u8], value: &'a [u8]) -> Result<Condition<'a>> {
        Ok(match name {
            b"type" => Condition::Kind(client_kind(value)?),
            b"user" if node.access.find(value).is_none() => {
                return Err(CommandError::quoting(&[b"ERR No such user '", value, b"'"]));
            }
            b"user" => Condition::User(value),
            b"addr" => Condition::Addr(value),
            b"laddr" => Condition::Laddr(value),
            b"ip" => Condition::Ip(value),
            b"name" => Condition::Name(value),
            b"lib-name" => Condition::LibName(value),
            b"lib-ver" => Condition::LibVer(value),
            b"db" => {
                // A router's clients have databases that a cluster node does not count.
                let count =
                    if node.slots.cluster.is_on() { 1 << 16 } else { node.keyspace.databases() };
                let db =
                    u32::try_from(integer("DB", value)?).ok().filter(|db| (*db as usize) < count);
                let error = || format!("ERR DB number should be between 0 and {}", count - 1);
                Condition::Db(db.ok_or_else(|| CommandError::owned(error()))?)
            }
            b"flags" => Condition::Flags(letters(b"flags", FLAGS, value)?),
            b"capa" => Condition::Capa(letters(b"capa", b"r", value)?),
            b"maxage" => Condition::Age(seconds("maxage", value)?),
            b"idle" => Condition::Idle(seconds("idle", value)?),
            _ => return Err(CommandError::SYNTAX),
        })
    }

    fn holds(&self, client: &ClientInfo, now: u64) -> bool {
        let names = || lock(&client.names);
        match *self {
            Condition::Ids(ref ids) => ids.contains(&(client.public_id() as i64)),
            Condition::Kind(kind) => kind == client.kind(),
            Condition::User(user) => user == names().user,
            Condition::Addr(addr) => addr == client.addr.as_bytes(),
            Condition::Laddr(addr) => addr == client.laddr.as_bytes(),
            Condition::Ip(ip) => (client.addr.rsplit_once(':'))
                .is_some_and(|(host, _)| host.trim_matches(['[', ']']).as_bytes() == ip),
            Condition::Name(name) => name == names().name.as_bytes(),
            Condition::LibName(name) => name == names().lib_name.as_bytes(),
            Condition::LibVer(version) => version == names().lib_ver.as_bytes(),
            Condition::Db(db) => db == client.database(),
            Condition::Flags(wanted) => {
                let flags = client.flags(&names());
                wanted.iter().all(|letter| flags.as_bytes().contains(letter))
            }
            Condition::Capa(wanted) => wanted.is_empty() || client.capa_redirect.load(Relaxed),
            Condition::Age(least) => client.age_secs(now) >= least,
            Condition::Idle(least) => {
                now.saturating_sub(client.last_active.load(Relaxed)) / 1000 >= least
            }
        }
    }
}

impl<'a> Filter<'a> {
    pub(super) fn of_list(node: &Node, args: &Args<'a>) -> Result<Filter<'a>> {
        let filter = Filter::parse(node, args, false);
        // To Redis, all that follows a first ID is one.
        let is_about_ids = args.len() > 3 && args.is(2, "id");
        filter.map_err(|error| {
            if is_about_ids && error.text() == CommandError::SYNTAX.text() {
                INVALID_ID
            } else {
                error
            }
        })
    }

    pub(super) fn of_kill(node: &Node, args: &Args<'a>) -> Result<Filter<'a>> {
        if args.len() == 3 {
            // The old form: an address, and our own is no exception.
            return Ok(Filter {
                conditions: vec![(false, Condition::Addr(args.at(2)))],
                skips_me: false,
            });
        }
        Filter::parse(node, args, true)
    }

    fn parse(node: &Node, args: &Args<'a>, kills: bool) -> Result<Filter<'a>> {
        let (mut filter, mut at) = (Filter { conditions: Vec::new(), skips_me: kills }, 2);
        while at < args.len() {
            let option = args.at(at).to_ascii_lowercase();
            let value = args.get(at + 1).ok_or(CommandError::SYNTAX)?;
            let negated = option
                .strip_prefix(b"not-")
                .filter(|it| !matches!(*it, b"maxage" | b"idle" | b"skipme"));
            let (name, mut values) = (negated.unwrap_or(&option), 1);
            let condition = match name {
                b"skipme" if args.is(at + 1, "yes") || args.is(at + 1, "no") => {
                    filter.skips_me = args.is(at + 1, "yes");
                    None
                }
                b"id" => {
                    let ids: Vec<_> = args.tail(at + 1).iter().map_while(stdx::parse_i64).collect();
                    if kills && (ids.is_empty() || ids.iter().any(|id| *id <= 0)) {
                        return Err(CommandError::new("ERR client-id should be greater than 0"));
                    }
                    values = Some(ids.len()).filter(|count| *count > 0).ok_or(INVALID_ID)?;
                    Some(Condition::Ids(ids))
                }
                _ => Some(Condition::parse(node, name, value)?),
            };
            if let Some(new) = condition {
                let option =
                    |is_negated: bool, it: &Condition<'a>| (is_negated, std::mem::discriminant(it));
                filter
                    .conditions
                    .retain(|old| option(old.0, &old.1) != option(negated.is_some(), &new));
                filter.conditions.push((negated.is_some(), new));
            }
            at += 1 + values;
        }
        Ok(filter)
    }

    /// The connections that may match. Those that are named by ID come in that order.
    pub(super) fn candidates(&self, node: &Node) -> Vec<Arc<ClientInfo>> {
        let by_id = |id: &i64| node.clients.by_public_id(u64::try_from(*id).ok()?);
        let named = self.conditions.iter().find_map(|condition| match condition {
            (false, Condition::Ids(ids)) => Some(ids.iter().filter_map(by_id).collect()),
            _ => None,
        });
        named.unwrap_or_else(|| node.clients.all())
    }

    /// Whether it passes over a connection of the group's own machines, which it neither names nor selects as a replica.
    pub(super) fn spares_member(&self, node: &Node, client: &ClientInfo) -> bool {
        use Condition::{Addr, Ids, Name, User};
        let is_named = self
            .conditions
            .iter()
            .any(|it| matches!(it, (false, Ids(_) | Addr(_) | User(_) | Name(_))));
        let user = lock(&client.names).user.clone();
        !is_named
            && matches!(client.kind(), ClientKind::Normal | ClientKind::Pubsub)
            && node.access.is_member(&user)
    }

    pub(super) fn matches(&self, client: &ClientInfo, own: u64, now: u64) -> bool {
        !(self.skips_me && client.id == own)
            && self.conditions.iter().all(|(is_negated, it)| it.holds(client, now) != *is_negated)
    }
}
