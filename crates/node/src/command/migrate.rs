//! MIGRATE: keys are given to another server. See `crate::exec::key_migration` for what happens while it answers.
//!
//! Source: redis 7.0 `cluster.c:migrateCommand`, and its replies.

use crate::{
    After, Answer, Broken, Delivery, NodeCtx, NodeFn, Parcel, exec::key_migration::Arrived,
    exec::key_migration::Sent,
};
use commands::{
    AclCategories, Begin, Command, CommandError, CommandSpec, Find, Flags, Group, KeyFlags,
    KeyList, KeySpec, at,
};
use keyspace::EventClass;
use persistence::dump::dump_within;
use persistence::rdb::EncodeOptions;
use replication::Targets;
use resp::{Args, NoMemory, OwnedArgs, encode_command};
use std::sync::Arc;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&MIGRATE];

const MOVES: KeyFlags = KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE);

/// MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password] [KEYS key …]
pub const MIGRATE: Command<NodeFn> = Command::new(
    CommandSpec::new("migrate", -6, Group::Generic)
        .flags(Flags::WRITE)
        .acl(AclCategories::DANGEROUS)
        .keys(&[
            at(3, MOVES),
            KeySpec {
                begin: Begin::Keyword("KEYS", -2),
                find: Find::Range { last: -1, step: 1, limit: 0 },
                flags: MOVES.union(KeyFlags::INCOMPLETE),
                notes: "",
            },
        ])
        .find_keys(find_keys)
        .since("2.6.0")
        .tips(&["nondeterministic_output"])
        .doc(
            "O(n) for n elements on both servers, plus the transfer",
            "Moves keys to another server.",
        ),
    migrate,
);

/// The place of the word KEYS; what follows AUTH and AUTH2 is no option.
fn keys_word(args: &Args<'_>) -> Option<usize> {
    let mut index = 6;
    while index < args.len() {
        if args.is(index, "keys") {
            return Some(index);
        }
        index += match () {
            () if args.is(index, "auth") => 2,
            () if args.is(index, "auth2") => 3,
            () => 1,
        };
    }
    None
}

fn find_keys(args: &Args<'_>) -> Option<KeyList> {
    match keys_word(args) {
        None => Some(KeyList::from_iter([(3, MOVES)])),
        Some(word) if args.at(3).is_empty() => {
            Some((word + 1..args.len()).map(|index| (index, MOVES)).collect())
        }
        // MIGRATE will refuse that; nobody is asked before whether the keys may be touched.
        Some(_) => Some(KeyList::new()),
    }
}

/// The arguments, understood.
struct Order<'a> {
    args: &'a Args<'a>,
    copy: bool,
    replace: bool,
    auth: Option<Vec<u8>>,
    /// Where the keys are.
    keys: std::ops::Range<usize>,
    db: i64,
    timeout_ms: u64,
}

impl<'a> Order<'a> {
    fn parse(args: &'a Args<'a>) -> Result<Order<'a>, CommandError> {
        let (mut copy, mut replace, mut auth, mut keys) = (false, false, None, 3..4);
        let mut index = 6;
        while index < args.len() {
            let left = args.len() - index - 1;
            if args.is(index, "copy") {
                copy = true;
            } else if args.is(index, "replace") {
                replace = true;
            } else if let Some(words) = auth_words(args, index) {
                if left < words {
                    return Err(CommandError::SYNTAX);
                }
                let mut command = vec![&b"AUTH"[..]];
                command.extend((index + 1..=index + words).map(|word| args.at(word)));
                let bytes = auth.insert(Vec::new());
                encode_command(bytes, &command);
                index += words;
            } else if args.is(index, "keys") {
                if !args.at(3).is_empty() {
                    return Err(CommandError::new(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                keys = index + 1..args.len();
                break;
            } else {
                return Err(CommandError::SYNTAX);
            }
            index += 1;
        }
        let number = |index| stdx::parse_i64(args.at(index)).ok_or(CommandError::NOT_INTEGER);
        let (timeout, db) = (number(5)?, number(4)?);
        let timeout_ms = if timeout <= 0 { 1000 } else { timeout as u64 };
        Ok(Order { args, copy, replace, auth, keys, db, timeout_ms })
    }

    fn parcel(&self, commands: Vec<Vec<u8>>) -> Parcel {
        let port = std::str::from_utf8(self.args.at(2)).ok().and_then(|port| port.parse().ok());
        Parcel {
            host: String::from_utf8_lossy(self.args.at(1)).into_owned(),
            // Nobody listens on port 0.
            port: port.unwrap_or(0),
            timeout_ms: self.timeout_ms,
            auth: self.auth.clone(),
            db: self.db,
            commands,
            copies: Default::default(),
        }
    }
}

/// How many words follow if this one is AUTH or AUTH2.
fn auth_words(args: &Args<'_>, index: usize) -> Option<usize> {
    match () {
        () if args.is(index, "auth") => Some(1),
        () if args.is(index, "auth2") => Some(2),
        () => None,
    }
}

/// The places of passwords and users, which nobody is shown.
pub(crate) fn secrets(args: &Args<'_>) -> Vec<usize> {
    let mut found = Vec::new();
    let mut index = 6;
    while index < args.len() && !args.is(index, "keys") {
        let words = auth_words(args, index).unwrap_or(0);
        found.extend(index + 1..=index + words);
        index += words + 1;
    }
    found
}

fn migrate(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result<After, CommandError> {
    let order = Order::parse(args)?;
    if let Some(Arrived { keys, delivery }) = cx.session.arrived.as_deref_mut()
        && let Some(delivery) = delivery.take()
    {
        let keys = Arc::clone(keys);
        return settle(cx, &order, &keys, delivery);
    }
    let (mut keys, mut commands) = (Vec::new(), Vec::new());
    for key in order.keys.clone().map(|index| args.at(index)) {
        if let Some((command, until)) = restore_command(cx, key, order.replace)? {
            commands.push(command);
            keys.push(Sent { key: key.into(), until, changed: Arc::default() });
        }
    }
    if keys.is_empty() {
        cx.reply.simple("NOKEY");
        return Ok(After::Done);
    }
    let parcel = order.parcel(commands);
    if cx.in_exec || cx.worker.index >= cx.node.base.mailboxes.len() {
        // A transaction, or a script, is one step: everybody who needs its keys waits.
        let delivery = cx.node.data_host().send_keys_and_wait(parcel);
        return settle(cx, &order, &keys, delivery);
    }
    cx.node.begin_migration(cx, args, keys, parcel, order.copy);
    Ok(After::Blocked)
}

/// What makes the key on another server, and its expiry time; `None` if there is no such key.
fn restore_command(
    cx: &mut NodeCtx<'_, '_>,
    key: &[u8],
    replace: bool,
) -> Result<Option<Restore>, NoMemory> {
    let config = &cx.worker.settings.config;
    let options = EncodeOptions { compress: config.rdbcompression, ..EncodeOptions::default() };
    let name: &[u8] = if config.cluster_enabled { b"RESTORE-ASKING" } else { b"RESTORE" };
    let Some(value) = cx.keys.value(key) else { return Ok(None) };
    let quota = cx.reply.quota();
    quota.uses_reserve = true;
    let payload = dump_within(value, &options, quota)?;
    quota.take(payload.len())?;
    let until = cx.keys.expire_time(key).flatten();
    // Zero would mean a key that stays for ever.
    let ttl = until.map_or(0, |at| (at - cx.keys.options.now.0).max(1));
    let ttl = ttl.to_string();
    let mut command = vec![name, key, ttl.as_bytes(), &payload];
    if replace {
        command.push(b"REPLACE");
    }
    let mut bytes = Vec::with_capacity(payload.len() + key.len() + 64);
    encode_command(&mut bytes, &command);
    Ok(Some((bytes, until)))
}

/// The answers are here: what the other server has taken goes.
fn settle(
    cx: &mut NodeCtx<'_, '_>,
    order: &Order<'_>,
    keys: &[Sent],
    mut delivery: Delivery,
) -> Result<After, CommandError> {
    delivery.answers.resize(keys.len(), Answer::Lost);
    if !order.copy {
        send_changed_again(cx, order, keys, &mut delivery);
        remove_taken(cx, keys, &delivery.answers);
    }
    let refusal = delivery.answers.iter().find_map(|answer| match answer {
        Answer::Refused(text) => Some(text),
        Answer::Taken | Answer::Lost => None,
    });
    if let Some(text) = refusal {
        return Err(CommandError::quoting(&[b"ERR Target instance replied with error: ", text]));
    }
    if let Some(broken) = delivery.broken {
        return Err(CommandError::new(match broken {
            Broken::Connect => "IOERR error or timeout connecting to the client",
            Broken::Write => "IOERR error or timeout writing to target instance",
            Broken::Read => "IOERR error or timeout reading to target instance",
        }));
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// The other server has an old state of keys that have changed since they were sent, as far as that was
/// not held back. Their stripes are held now, and stay so until it has the present one.
fn send_changed_again(
    cx: &mut NodeCtx<'_, '_>,
    order: &Order<'_>,
    keys: &[Sent],
    delivery: &mut Delivery,
) {
    let (mut again, mut commands) = (Vec::new(), Vec::new());
    for (index, sent) in keys.iter().enumerate() {
        if !sent.changed.is_set() || delivery.answers[index] != Answer::Taken {
            continue;
        }
        let Ok(restore) = restore_command(cx, &sent.key, true) else {
            // The target has the older value, so the key stays here.
            delivery.answers[index] = Answer::Refused(NoMemory::TEXT.as_bytes().into());
            continue;
        };
        let command = match restore {
            Some((command, _)) => command,
            // There it ends by itself, too.
            None if sent.until.is_some_and(|at| at <= cx.keys.options.now.0) => continue,
            None => {
                let mut command = Vec::new();
                encode_command(&mut command, &[b"DEL", &sent.key[..]]);
                command
            }
        };
        again.push(index);
        commands.push(command);
    }
    if again.is_empty() {
        return;
    }
    let second = cx.node.data_host().send_keys_and_wait(order.parcel(commands));
    let mut answers = second.answers.into_iter();
    for index in again {
        delivery.answers[index] = answers.next().unwrap_or(Answer::Lost);
    }
    delivery.broken = delivery.broken.or(second.broken);
}

fn remove_taken(cx: &mut NodeCtx<'_, '_>, keys: &[Sent], answers: &[Answer]) {
    let mut removal = OwnedArgs::from_parts(&[b"DEL"]);
    for (sent, _) in keys.iter().zip(answers).filter(|(_, answer)| **answer == Answer::Taken) {
        if cx.keys.remove(&sent.key) {
            cx.keys.modified(EventClass::GENERIC, "del", &sent.key);
            removal.push(&sent.key);
        }
    }
    let removal = removal.as_args();
    let targets = cx.worker.targets;
    if removal.len() > 1 && cx.node.records() && targets != Targets::NONE {
        cx.worker.record.push_args(Some(cx.keys.db), targets, &removal);
    }
}

/// An encoded RESTORE, and when its key expires.
type Restore = (Vec<u8>, Option<i64>);

#[cfg(test)]
mod tests;
