//! The entry point of the fuzzer.

use crate::Options;
use group::formation::{Answer, Formation, Input, Settings};
use group::verdict::Status;
use group::wire::{Card, Health, Machine, Saved};
use stdx::MonoMs;
use topology::Address;

/// Takes the input as an options file, and its lines as a machine's file and the messages that it gets.
pub fn run(bytes: &[u8]) {
    // An `include` would read the fuzzer's own files.
    if !bytes.to_ascii_lowercase().windows(3).any(|part| part == b"inc" || part == b"acl") {
        let _ = Options::parse(&["file".into()], &[], &|_| Ok(bytes.to_vec()));
    }
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let saved = Saved::parse(lines.next().unwrap_or_default());
    let saved = saved.unwrap_or_else(|_| Saved::new(1, "secret".into()));
    let seeds: Vec<Address> = (1..=3).map(|port| Address::new("::1", port)).collect();
    let me = Machine { id: saved.id, login_hash: crate::hash(b""), ..Machine::default() };
    let settings = Settings {
        sharding: saved.roster.as_ref().and_then(|it| it.sharding.clone()),
        name: "g".into(),
        seeds: seeds.clone(),
        ..Settings::default()
    };
    let mut formation = Formation::new(MonoMs(0), settings, saved, me);
    for (number, line) in lines.enumerate() {
        let (now, at) = (MonoMs(400 * number as u64), seeds[number % 3].clone());
        let answer = Card::parse(line).map_or(Answer::Refused, |card| Answer::Machine(card.into()));
        let answered = Input::Answered { at, answer, sent: u64::MAX, local: None };
        formation
            .handle_input(now, crate::board::parse_request(line).map_or(answered, Input::Request));
        formation.step(now, Health::default());
        let card = formation.card();
        let status = formation.view(&card, now.0).map(|view| group::verdict::judge(&view));
        let names = status.unwrap_or_default().to_fields().into_iter().map(|it| it.0);
        Status::from_fields(
            &names.map(|name| (name.into(), String::from_utf8_lossy(line).into())).collect(),
        );
        formation.shard_state().iter().for_each(|state| drop(group::planner::plan(state)));
    }
}
