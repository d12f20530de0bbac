//! What must hold when the writers rest and the deeds have run their course.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

use super::group::Group;
use super::writers::{LEDGER, Writers};
use crate::wire::{Client, Value, escape, render};

/// What is known of each key, by database and name.
type Contents = BTreeMap<(u8, Vec<u8>), Vec<Value>>;

/// The databases that writers use.
const DATABASES: [u8; 6] = [0, 1, 2, 9, 14, 15];
/// Lines of INFO of a node whose files are in order.
const WELL: &[&str] =
    &["rdb_last_bgsave_status:ok", "aof_last_bgrewrite_status:ok", "aof_last_write_status:ok"];
/// Strings are compared, and shown, in such pieces.
const PIECE_BYTES: usize = 256;
/// The longest short time to live of the grammar has passed.
const SHORT_LIVES: std::time::Duration = std::time::Duration::from_millis(220);

/// All have the same data, with every acknowledged write once; so have some of their append-only files, drawn by chance.
pub fn check(group: &mut Group, writers: &Writers) -> Result<()> {
    let master = group.leader();
    group.note(master, "calm");
    group.wait_loaded(master)?;
    for (node, freeing) in std::mem::take(&mut group.full_disks) {
        let _ = freeing.join();
        save_anew(group, node)?;
    }
    group.insist(master, &["SET", "takes writes", "yes"])?;
    std::thread::sleep(SHORT_LIVES);
    check_ledger(&mut group.client(master)?, &writers.acknowledged())?;
    // Reading lets the master remove what has expired.
    contents(group, master)?;
    for node in 0..3 {
        wait_in_step(group, node)?;
        same_as_master(group, node).with_context(|| format!("node {node} and its master"))?;
    }
    for node in 0..3 {
        ensure!(group.shows(node, WELL)?, "a save, rewrite or write of node {node} has failed");
        if group.rng.chance(40) && !group.is_redis[node] && group.has_whole_file(node)? {
            check_file(group, node).with_context(|| format!("the file of node {node}"))?;
        }
    }
    Ok(())
}

/// What has failed for want of room is tried again by itself, but only after seconds.
fn save_anew(group: &mut Group, node: usize) -> Result<()> {
    for (command, well) in [("BGSAVE", WELL[0]), ("BGREWRITEAOF", WELL[1])] {
        group.wait_until(well, |group| {
            // One that has met the limit may not have said so yet.
            if !group.shows(node, &["rdb_bgsave_in_progress:0", "aof_rewrite_in_progress:0"])? {
                return Ok(false);
            }
            let is_well = group.shows(node, &[well])?;
            if !is_well {
                group.client(node)?.call(&[command])?;
            }
            Ok(is_well)
        })?;
    }
    group.wait_until("its file is written again", |group| group.shows(node, WELL))
}

fn check_ledger(master: &mut Client, acknowledged: &[u64]) -> Result<()> {
    master.expect_ok(&["SELECT", LEDGER.0])?;
    let list = master.expect_ok(&["LRANGE", LEDGER.1, "0", "-1"])?;
    let mut there = BTreeSet::new();
    for number in list.elements().unwrap_or_default() {
        let number: u64 = escape(number.bytes().unwrap_or_default()).parse()?;
        ensure!(there.insert(number), "write {number} was carried out twice");
    }
    let lost: Vec<_> = acknowledged.iter().filter(|number| !there.contains(number)).collect();
    ensure!(
        lost.is_empty(),
        "{} writes were acknowledged and are lost, the first: {}",
        lost.len(),
        lost[0]
    );
    Ok(())
}

fn wait_in_step(group: &mut Group, node: usize) -> Result<()> {
    group.wait_until(&format!("node {node} is in step"), |group| {
        let mut master = group.client(group.leader())?;
        let offset = master.info_field("replication", "master_repl_offset")?;
        let offset = format!("master_repl_offset:{offset}");
        Ok(node == group.leader()
            || group.shows(node, &["master_link_status:up", "loading:0", &offset])?)
    })
}

/// The master may still remove fields that have expired, and a replica of a replica may be about to sync anew: a
/// difference counts when it stays.
fn same_as_master(group: &mut Group, node: usize) -> Result<()> {
    let mut outcome = Ok(());
    for _ in 0..5 {
        outcome = contents(group, group.leader())
            .and_then(|master| same(&master, &contents(group, node)?));
        if outcome.is_ok() {
            break;
        }
        std::thread::sleep(SHORT_LIVES);
        wait_in_step(group, node)?;
    }
    outcome
}

fn check_file(group: &mut Group, node: usize) -> Result<()> {
    let before = contents(group, node)?;
    group.insist(node, &["DEBUG", "LOADAOF"])?;
    group.wait_loaded(node)?;
    same(&before, &contents(group, node)?)
}

fn same(a: &Contents, b: &Contents) -> Result<()> {
    let Some(place) = a.keys().chain(b.keys()).find(|place| a.get(place) != b.get(place)) else {
        return Ok(());
    };
    let [a, b] = [a, b].map(|side| side.get(place).map_or(&[][..], Vec::as_slice));
    let from = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let [a, b] = [a, b].map(|facts| render(&Value::Array(facts[from..].to_vec()), 400));
    bail!(
        "\"{}\" in database {} differs from fact {from} on:\n  {a}\n  {b}",
        escape(&place.1),
        place.0
    )
}

/// More than DEBUG DIGEST looks at: times of expiry, groups of streams, libraries.
fn contents(group: &Group, node: usize) -> Result<Contents> {
    let (mut client, mut contents) = (group.client(node)?, Contents::new());
    for db in DATABASES {
        client.expect_ok(&["SELECT", &db.to_string()])?;
        let keys = client.expect_ok(&["KEYS", "*"])?;
        for key in keys.elements().unwrap_or_default().iter().filter_map(Value::bytes) {
            contents.insert((db, key.to_vec()), facts(&mut client, key, group.is_mixed)?);
        }
    }
    let libraries = client.expect_ok(&["FUNCTION", "LIST", "WITHCODE"])?;
    let mut codes: Vec<_> =
        each(&libraries).filter_map(|library| each(library).last().cloned()).collect();
    codes.sort();
    contents.insert((0, b"(libraries)".to_vec()), codes);
    Ok(contents)
}

fn facts(client: &mut Client, key: &[u8], is_mixed: bool) -> Result<Vec<Value>> {
    let mut ask = |before: &str, behind: &str| {
        let [before, behind] =
            [before, behind].map(|words| words.split_whitespace().map(str::as_bytes));
        client.call(&before.chain([key]).chain(behind).collect::<Vec<_>>())
    };
    let mut facts = vec![ask("TYPE", "")?, ask("PEXPIRETIME", "")?];
    match facts[0].bytes().unwrap_or_default() {
        b"string" => {
            let string = ask("GET", "")?;
            let pieces = string.bytes().unwrap_or_default().chunks(PIECE_BYTES);
            facts.extend(pieces.map(|piece| Value::Bulk(piece.to_vec())));
        }
        b"list" => facts.extend(each(&ask("LRANGE", "0 -1")?).cloned()),
        b"set" => facts.extend(in_order(&ask("SMEMBERS", "")?, 1)),
        b"hash" => {
            let times = ask("HPEXPIRETIME", "FIELDS 6 f0 f1 f2 f3 f4 f5")?;
            facts.extend(each(&times).filter(|time| **time > Value::Int(0)).cloned());
            facts.extend(in_order(&ask("HGETALL", "")?, 2));
        }
        b"zset" => {
            let members = ask("ZRANGE", "0 -1 WITHSCORES")?;
            let pairs = members.elements().unwrap_or_default().chunks_exact(2);
            facts.extend(pairs.flat_map(|pair| [pair[0].clone(), score(&pair[1])]));
        }
        b"stream" => {
            let stream = ask("XINFO STREAM", "FULL COUNT 0")?;
            let names = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
            facts.extend(names.map(|name| field(&stream, name)));
            let entries = field(&stream, "entries");
            let ids = each(&entries).filter_map(|entry| each(entry).next()).collect();
            for group in each(&field(&stream, "groups")) {
                facts.push(facts_of_group(group, &ids));
                // Redis does not tell its replicas of one that has only read its history.
                if !is_mixed {
                    facts.extend(
                        each(&field(group, "consumers")).map(|consumer| field(consumer, "name")),
                    );
                }
            }
            facts.extend(each(&entries).cloned());
        }
        _ => {}
    }
    Ok(facts)
}

/// Redis 7.0 writes more digits. And a set that becomes a listpack when it is loaded loses the sign of a zero, there as here.
fn score(text: &Value) -> Value {
    let number = escape(text.bytes().unwrap_or_default()).parse::<f64>();
    number.map_or_else(
        |_| text.clone(),
        |number| Value::Double((number + 0.0).to_string().into_bytes()),
    )
}

/// The elements, sorted in groups of so many.
fn in_order(list: &Value, together: usize) -> Vec<Value> {
    let mut groups: Vec<_> = list.elements().unwrap_or_default().chunks(together).collect();
    groups.sort();
    groups.concat()
}

/// As in Redis, a replica does not learn of each delivery: no times, no counts. And a file of commands has only those
/// pending entries whose `ids` are still in the stream.
fn facts_of_group(group: &Value, ids: &BTreeSet<&Value>) -> Value {
    let mut facts = vec![field(group, "name"), field(group, "last-delivered-id")];
    let pending = field(group, "pending");
    let is_there = |entry: &&Value| each(entry).next().is_some_and(|id| ids.contains(id));
    facts.extend(each(&pending).filter(is_there).flat_map(|entry| each(entry).take(2).cloned()));
    Value::Array(facts)
}

fn each(value: &Value) -> impl Iterator<Item = &Value> {
    value.elements().unwrap_or_default().iter()
}

/// Out of a flat list of names and values.
fn field(pairs: &Value, name: &str) -> Value {
    let mut pairs = pairs.elements().unwrap_or_default().chunks_exact(2);
    pairs
        .find(|pair| pair[0].bytes() == Some(name.as_bytes()))
        .map_or(Value::Null, |pair| pair[1].clone())
}
