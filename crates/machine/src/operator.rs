//! Runs [`group::ops`] against a live group, for `redoubt group` and the simulator.
//!
//! It talks to the Sentinel ports, which answer while the group is blocked.

mod access;
mod changes;
mod names;

pub use access::{Access, explain};
pub use changes::start_empty;

use crate::now;
use group::ops::{self, Call, Operation, Plan, Remaining, Step};
use group::verdict::{self, Status};
use group::view::View;
use group::wire::{Card, Id, LOGIN_IN_DOUBT, Machine, Request, Roster, is_login_name};
use net::Client;
use std::collections::BTreeMap;
use std::time::Duration;
use topology::{Address, Failure, printable};

/// The pause between two looks.
const POLL: Duration = Duration::from_millis(100);
/// How long a refusal that may pass is tried again.
const NOT_YET_MS: u64 = 10_000;
/// How long a finished change waits for the machines' verdicts. That of a machine which is cut off may never agree.
const SETTLE_MS: u64 = 2000;

/// The operator's side of an operation.
pub trait Terminal {
    /// Shows a plan. An error ends the operation.
    fn confirm(&mut self, plan: &Plan) -> Result<(), String>;
    /// Shows a diagnostic.
    fn tell(&mut self, _text: &str) {}
    /// Shows how far a resize is.
    fn progress(&mut self, _remaining: Remaining) {}
}

/// A group that has been found, and what its machines said last.
pub struct Operator {
    roster: Roster,
    answers: BTreeMap<Id, Result<Card, Failure>>,
    /// The machine that was reached first, and where. Its own address may be valid only inside its network.
    entry: (Machine, Address),
    access: Access,
    timeout_secs: u64,
    terminal: Box<dyn Terminal>,
}

impl Operator {
    /// Asks the first seed that answers for the roster, and then every machine.
    pub fn find(
        seeds: Vec<Address>,
        access: Access,
        timeout_secs: u64,
        terminal: Box<dyn Terminal>,
    ) -> Result<Operator, String> {
        let (mut reasons, mut hint) = (Vec::new(), "");
        for at in seeds {
            match access.ask(&at, &Request::Status) {
                Ok(Card { roster: Some(roster), me, .. }) => {
                    let (entry, answers) = ((me, at), BTreeMap::new());
                    let mut operator =
                        Operator { roster, answers, entry, access, timeout_secs, terminal };
                    operator.look();
                    return Ok(operator);
                }
                Ok(card) => reasons.push(format!(
                    "{at} has no group yet. {}",
                    printable(&card.problems.join(" "))
                )),
                Err(failure) => {
                    if matches!(failure, Failure::Unreachable(_)) {
                        hint = "\nA machine that reaches no majority closes its client port. Its Sentinel port, by default 26379, and --dir still work.";
                    }
                    reasons.push(format!("{at}: {}.", explain(&failure)));
                }
            }
        }
        Err(format!("Cannot connect to a group.\n  {}{hint}", reasons.join("\n  ")))
    }

    /// The group at the last look.
    pub fn view(&self) -> View<'_> {
        View::new(&self.roster, self.answers.values().flatten(), crate::unix_ms())
    }

    /// Why a machine did not answer then.
    pub fn failure(&self, id: Id) -> Option<&Failure> {
        self.answers.get(&id)?.as_ref().err()
    }

    /// Takes an operation's steps until it ends. The timeout applies to each thing that it waits for.
    pub fn run<O: Operation>(&mut self, mut operation: O) -> Result<O::Output, String> {
        self.check::<O>()?;
        let (mut waits, mut refused_since) = (BTreeMap::new(), None);
        let timeout_ms = self.timeout_secs * 1000;
        let mut before_change = None;
        loop {
            let since = refused_since.take().unwrap_or(now());
            let is_final = now().since(since) >= NOT_YET_MS.min(timeout_ms);
            let mut awaited = None;
            match operation.next(now(), &self.view()) {
                Step::Done(output) => {
                    before_change.iter().for_each(|before| self.await_verdicts(before));
                    return Ok(output);
                }
                Step::NotYet(_) if !is_final => refused_since = Some(since),
                Step::NotYet(why) | Step::Refuse(why) => return Err(why),
                Step::Confirm(plan) => self.terminal.confirm(&plan)?,
                Step::Tell(text) => self.terminal.tell(&text),
                Step::Wait(until) => awaited = Some(until),
                Step::Progress(remaining) => {
                    waits.clear();
                    self.terminal.progress(remaining);
                }
                Step::Send { calls, until } => match self.send(&calls) {
                    Ok(()) => {
                        operation.note_sent(now());
                        before_change.get_or_insert_with(|| verdict::judge(&self.view()));
                        awaited = Some(until);
                    }
                    Err(why) if is_final => return operation.give_up(&self.view(), why),
                    Err(_) => refused_since = Some(since),
                },
            }
            if let Some(until) = awaited
                && now().since(*waits.entry(until.clone()).or_insert(now())) > timeout_ms
            {
                let secs = self.timeout_secs;
                let why = format!(
                    "Still waiting after {secs} s until {until}. `redoubt group status` shows the state."
                );
                return operation.give_up(&self.view(), why);
            }
            os::thread::sleep(POLL);
            self.look();
        }
    }

    /// Lets a script check the group's health right after a change.
    fn await_verdicts(&mut self, before: &Status) {
        let deadline = now() + SETTLE_MS;
        while !ops::verdicts_have_settled(&self.view(), before) && now() < deadline {
            os::thread::sleep(POLL);
            self.look();
        }
    }

    fn user(&self) -> Option<&str> {
        self.access.login.as_ref()?.user.as_deref()
    }

    /// Refuses what no machine would let this login do, or what the group's phase does not allow.
    fn check<O: Operation>(&self) -> Result<(), String> {
        let (view, is_member) =
            (self.view(), self.user().is_some_and(|user| is_login_name(user.as_bytes())));
        if !is_member && view.cards().all(|card| card.doubts_logins) {
            return Err(LOGIN_IN_DOUBT.into());
        }
        ops::check_phase::<O>(&view)
    }

    fn address_of(&self, machine: &Machine) -> Address {
        let (first, at) = &self.entry;
        let has_moved = !first.host.is_empty() && first.address() != machine.address();
        if machine.id == first.id && !has_moved { at.clone() } else { machine.address() }
    }

    fn open_data(&self, machine: &Machine) -> Result<Client, Failure> {
        self.access.open_data(&Address::new(self.address_of(machine).host, machine.data_port))
    }

    /// Fails if no machine accepts its call.
    fn send(&self, calls: &[(Id, Call)]) -> Result<(), String> {
        let send = |machine: &Machine, call: &Call| {
            match call {
                Call::Request(request) => {
                    _ = self.access.ask(&self.address_of(machine), request)?
                }
                Call::Sentinel(words) => {
                    _ = self.access.open(&self.address_of(machine))?.call_ok(words)?
                }
                Call::Data(words) => _ = self.open_data(machine)?.call_ok(words)?,
            }
            Ok(())
        };
        let results =
            calls.iter().filter_map(|(id, call)| Some(send(self.roster.machines.get(id)?, call)));
        results
            .reduce(Result::or)
            .ok_or("No machine answers.")?
            .map_err(|failure| explain(&failure))
    }

    fn look(&mut self) {
        // The first round may show machines or addresses that the second has to ask.
        for _ in 0..2 {
            let before =
                Vec::from_iter(self.roster.active().map(|it| (it.id, self.address_of(it))));
            self.answers = ask_all(&self.access, &before);
            self.answers
                .values()
                .flatten()
                .flat_map(|card| &card.roster)
                .for_each(|roster| self.roster.merge(roster));
            // A single machine may not know its own address.
            let (Machine { id, .. }, at) = &self.entry;
            if let Some(Ok(card)) = self.answers.get_mut(id)
                && card.me.host.is_empty()
            {
                card.me.host.clone_from(&at.host);
                self.roster.machines.entry(*id).and_modify(|it| it.host.clone_from(&at.host));
            }

            if self.roster.active().map(|it| (it.id, self.address_of(it))).eq(before) {
                return;
            }
        }
    }
}

/// Each machine has a thread, so that a silent one delays no other.
fn ask_all(access: &Access, machines: &[(Id, Address)]) -> BTreeMap<Id, Result<Card, Failure>> {
    let (sender, answers) = os::mpsc::channel();
    for (id, at) in machines.iter().cloned() {
        let (access, sender) = (access.clone(), sender.clone());
        let ask = move || {
            let check = |card: Card| {
                (card.me.id == id)
                    .then_some(card)
                    .ok_or(Failure::other("another machine has its address"))
            };
            _ = sender.send((id, access.ask(&at, &Request::Status).and_then(check)));
        };
        if runtime::spawn("ask", ask.clone()).is_err() {
            ask();
        }
    }
    drop(sender);
    std::iter::from_fn(|| answers.recv().ok()).collect()
}
