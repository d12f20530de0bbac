//! The files and messages of sync mode, one per line: none makes a node or a voter panic, and both can read what they save.
#![no_main]

use libfuzzer_sys::fuzz_target;
use membership::{Agent, Envelope, Facts, Journal, Order, Proposer, Voters, decode, encode};
use stdx::{MonoMs, Prng};

fuzz_target!(|bytes: &[u8]| {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let journal: Journal = decode(lines.next().unwrap_or_default()).unwrap_or_default();
    let mut voters = Voters::parse(lines.next().unwrap_or_default()).unwrap_or_default();
    let mut agent = Agent::new(MonoMs(0), Proposer::new(journal, 2, vec![1]), Prng::new(1));
    let mut facts = Facts { incarnation: 2, wants_sync: true, is_master: true, ..Facts::default() };
    voters.open("g", || 1);
    for (ms, line) in (0..).step_by(400).zip(lines) {
        let poll = match decode(line) {
            Ok(Envelope::Poll(_, poll)) => Some(*poll),
            Ok(Envelope::Report(name, report)) => {
                voters.handle_report(&name, &report);
                voters.poll(&name, vec![report.summary])
            }
            Ok(Envelope::Record(shard, record)) => {
                facts.moves.records.insert(shard, *record);
                None
            }
            _ => voters.poll("g", Vec::new()),
        };
        match poll.and_then(|poll| agent.handle_poll(poll)) {
            Some(Order::AcceptLoss) => agent.accept_loss(),
            Some(_) => agent.choose(MonoMs(ms)),
            None => {}
        }
        facts.is_serving = agent.service().is_some();
        agent.step(MonoMs(ms), facts.clone());
        voters.handle_report("g", &agent.report(true));
        if let Some(text) = voters.take_unsaved() {
            assert_eq!(Voters::parse(text.as_bytes()).map(|read| encode(&read)), Ok(text));
            voters.saved(true);
        }
    }
    let journal = agent.proposer().journal();
    assert_eq!(decode(encode(journal).as_bytes()).as_ref(), Ok(journal));
});
