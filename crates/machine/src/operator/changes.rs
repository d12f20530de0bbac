//! The operations that begin with an operator's words, or need a conversation of their own.

use super::names::resolve;
use super::{NOT_YET_MS, Operator, POLL, explain};
use crate::board::parse_request;
use crate::now;
use group::ops::{AwaitMachine, CheckPassword, Remove, Rotate, Set, Switchover, check_newcomer};
use group::wire::{Id, Request, login_name};
use resp::Value;
use topology::{Address, Cause, Failure, Login, items, printable, text};

type Outcome = Result<String, String>;

impl Operator {
    /// Introduces the group to the machine `name` at `at`, unless that is a member, and waits until it counts.
    pub fn add(&mut self, name: &str, at: &Address) -> Outcome {
        self.check::<AwaitMachine>()?;
        // A machine that has just started may not listen yet, and may join without being introduced.
        let until = now() + NOT_YET_MS.min(self.timeout_secs * 1000);
        loop {
            let known = resolve(&self.roster, &[], name)
                .ok()
                .filter(|it| self.view().card(it.id).is_some());
            match known.map_or_else(|| self.introduce(at), |it| Ok(it.id)) {
                Ok(id) => return self.run(AwaitMachine(id)),
                Err(why) if now() >= until => return Err(why),
                Err(_) => os::thread::sleep(POLL),
            }
            self.look();
        }
    }

    fn introduce(&self, at: &Address) -> Result<Id, String> {
        let unreachable = |failure| {
            let why = match failure {
                Failure::Denied(_) if self.access.password.is_none() => {
                    "it needs REDOUBT_PASSWORD to be introduced".into()
                }
                Failure::Denied(_) => "it refuses the password in REDOUBT_PASSWORD".into(),
                other => explain(&other),
            };
            format!(
                "{at}: {why}. Start `redoubt node` there, with an empty directory and the group's password."
            )
        };
        let (access, view) = (self.access.for_newcomer(), self.view());
        let card = access.ask(at, &Request::Status).map_err(unreachable)?;
        check_newcomer(&view, at, &card)?;
        for member in view.cards() {
            access.ask(at, &Request::exchange(member)).map_err(unreachable)?;
        }
        Ok(card.me.id)
    }

    /// See [`Remove`].
    pub fn remove(&mut self, name: &str) -> Outcome {
        let machine = resolve(&self.roster, &Vec::from_iter(self.roster.former()), name)?;
        let is_own_login = self.user() == Some(&login_name(machine.id));
        self.run(Remove::new(machine, is_own_login))
    }

    /// See [`Switchover`].
    pub fn switch_over(&mut self, to: Option<&str>) -> Outcome {
        let to = to.map(|name| resolve(&self.roster, &[], name)).transpose()?;
        self.run(Switchover::new(to))
    }

    /// See [`Set`].
    pub fn set(&mut self, name: &str, value: &str) -> Outcome {
        self.run(Set::new(name, value, |request| {
            parse_request(membership::encode(request).as_bytes()).map(drop)
        }))
    }

    /// Adds the password that `ask` gives at once, and has the master remove the user's others after the overlap.
    pub fn change_password(
        &mut self,
        user: &str,
        overlap_secs: u64,
        ask: impl FnOnce() -> Outcome,
    ) -> Outcome {
        let check = || CheckPassword { user, has_overlap: overlap_secs > 0 };
        self.run(check())?;
        let password = ask()?;
        // A prompt may have taken long.
        self.look();
        let master = self.run(check())?;
        let master = &self.roster.machines[&master];
        let failed = |failure: Failure| format!("{}: {}", master.title(), explain(&failure));
        // A machine that renews its secret closes the connections that used the old one. Both commands may be repeated.
        let once = |words: &[&str]| Ok(self.open_data(master)?.call(words)?);
        let call = |words: &[&str]| match once(words) {
            Err(Failure::Unreachable(Cause::Closed)) => once(words),
            result => result,
        };
        let rules = call(&["ACL", "GETUSER", user]).and_then(Failure::check).map_err(failed)?;
        let hashes = items(&rules).chunks_exact(2).find(|pair| text(&pair[0]) == "passwords");
        let hashes =
            hashes.ok_or_else(|| format!("The group has no user '{}'.", printable(user)))?;
        let new = crate::hash(password.as_bytes());
        let old = items(&hashes[1]).iter().map(text).filter(|hash| *hash != new).collect();

        let (mut words, rule) = (vec!["ACL", "SETUSER", user, "on"], format!("#{new}"));
        words.extend((overlap_secs == 0).then_some("resetpass"));
        words.push(&rule);
        let unknown = |failure| {
            format!("{}. Both passwords may be valid now: run the command again.", failed(failure))
        };
        let reply = call(&words).map_err(unknown)?;
        // A change that a shard has yet to fetch is made, so its old password must expire too.
        let is_partial = reply.is_error("PARTIAL");
        if matches!(reply, Value::Error(_)) && !is_partial {
            return Err(printable(&text(&reply)));
        }
        // A group without a password has needed no login so far.
        if self.user().unwrap_or("default") == user {
            self.access.login.get_or_insert_with(|| Login::password("")).password = password.into();
        }
        let outcome = self.run(Rotate::new(&self.view(), user, old, new, overlap_secs))?;
        if is_partial {
            Err(format!("{}\n{outcome}", printable(&text(&reply))))
        } else {
            Ok(outcome)
        }
    }
}

/// Lets machines without a group found an empty one beside their archive, and waits until they have.
pub fn start_empty(
    seeds: &[Address],
    access: &super::Access,
    timeout_secs: u64,
) -> Result<String, String> {
    use group::wire::Request;
    let asked = seeds.iter().map(|at| Ok((at, access.ask(at, &Request::StartEmpty)?)));
    let mut failure = "No machine answers.".to_owned();
    let mut answers =
        asked.filter_map(|result| result.map_err(|why| failure = super::explain(&why)).ok());
    let Some((at, mut card)) = answers.next() else { return Err(failure) };
    if card.roster.is_some() {
        return Err(format!("Nothing was changed: {at} already has a group."));
    }
    let deadline = crate::now() + timeout_secs * 1000;
    while card.roster.is_none() {
        if crate::now() > deadline {
            let why = topology::printable(&card.problems.join(" "));
            return Err(format!(
                "Still waiting after {timeout_secs} s until the group is founded. {why}"
            ));
        }
        os::thread::sleep(super::POLL);
        card = access.ask(at, &Request::Status).unwrap_or(card);
    }
    Ok("The machines have founded an empty group. `redoubt backup restore` brings the data back. The archive still belongs to \
        the old group: if this one replaces it, run `redoubt backup hand-over`."
        .into())
}
