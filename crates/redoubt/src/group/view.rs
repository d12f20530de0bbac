//! Reaching the machines, and what they say.

use super::{Target, Tls, secret, variable};
use clap::Parser;
use group::view::View;
use group::wire::{Card, Id, Machine, Request, Roster, ShardId, is_login_name, show_id};
use net::Client;
use service::contact;
use service::options::parse_peer;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use topology::{Address, Cause, Failure, Login, Options, Resolve, printable};

const SENTINEL_PORT: u16 = 26379;

pub struct Group {
    pub roster: Roster,
    /// What each machine of the roster said last, and where.
    pub answers: BTreeMap<Id, Result<(Address, Card), Failure>>,
    /// The addresses at which machines were first reached. Their own may be valid only inside their network.
    reached: BTreeMap<Id, Address>,
    pub access: Access,
    pub timeout: Duration,
    /// Limits [`Group::live`] to one shard.
    pub scope: Option<ShardId>,
}

/// How to connect and log in.
pub struct Access {
    options: Options,
    pub login: Option<Login>,
    /// The login with the group's password, which `login` is unless a directory has provided its own.
    password: Option<Login>,
    /// That directory.
    dir: Option<PathBuf>,
}

impl Access {
    /// For a server that is no member, and so gets no member's secret.
    pub fn for_newcomer(&self) -> Access {
        let (options, password) = (self.options.clone(), self.password.clone());
        Access { options, login: password.clone(), password, dir: None }
    }

    /// A machine may renew its secret while a command runs.
    fn current_login(&self) -> Option<Login> {
        let saved = self.dir.as_ref().and_then(|dir| service::file::read(dir).ok().flatten());
        saved.map(|saved| service::file::login(&saved)).or(self.login.clone())
    }

    /// A connection to a Sentinel port.
    pub fn open(&self, at: &Address) -> Result<Client, Failure> {
        let logins: Vec<Login> =
            self.current_login().iter().flat_map(contact::logins_for).collect();
        Ok(contact::open(&self.options, at, &logins)?.0)
    }

    pub fn ask(&self, at: &Address, request: &Request) -> Result<Card, Failure> {
        let card = contact::ask(&mut self.open(at)?, request)?;
        card.ok_or(Failure::other("it is a sentinel, but not one of `redoubt node`"))
    }

    /// A connection to a data node.
    pub fn open_data(&self, at: &Address) -> Result<Client, Failure> {
        let options = Options { timeout: Duration::from_secs(10), ..self.options.clone() };
        Ok(contact::open(&options, at, self.current_login().as_slice())?.0)
    }
}

pub fn explain(failure: &Failure) -> String {
    match failure {
        Failure::Denied(_) => "it refuses the login. Set REDOUBT_PASSWORD to the group's password, or use --dir on a machine".into(),
        Failure::Unreachable(Cause::Closed) => "connection closed; if it uses TLS, add --cacert".into(),
        Failure::Unreachable(Cause::NotTls(_)) => "it does not use TLS".into(),
        other => printable(&other.to_string()),
    }
}

/// The machines to ask first, and how.
fn seeds(target: &Target) -> Result<(Vec<Address>, Access), String> {
    let default_dir = || variable("REDOUBT_DIR").map_or(PathBuf::from("."), PathBuf::from);
    let saved = match &target.dir {
        Some(dir) => Some(
            service::file::read(dir)?
                .ok_or(format!("{} is not the directory of a machine.", dir.display()))?,
        ),
        None if target.host.is_empty() && target.pass.is_none() => {
            service::file::read(&default_dir()).ok().flatten()
        }
        None => None,
    };
    let cacert = target.cacert.clone().or(variable("REDOUBT_TLS_CA_CERT_FILE"));
    let mut tls_args = Vec::from_iter((target.tls || cacert.is_some()).then(|| "--tls".to_owned()));
    for (flag, path) in [("--cacert", &cacert), ("--cert", &target.cert), ("--key", &target.key)] {
        tls_args.extend(path.iter().map(|path| format!("{flag}={path}")));
    }
    let password = match &target.pass {
        Some(password) => Some(password.clone()),
        None => secret("REDOUBT_PASSWORD")?.or(variable("REDISCLI_AUTH")),
    };
    let user = target.user.clone().or(variable("REDOUBT_ADMIN_USER"));
    let password = password.map(|password| Login { user, password: password.into() });
    let (mut login, mut dir) = (password.clone(), None);
    let mut hosts = target.host.clone();
    let mut seeds = Vec::new();
    if let Some(saved) = saved {
        seeds.push(Address::new(&saved.local.host, saved.local.port));
        // A machine has its login once it has a group. The others know it too, in case this one is down.
        if let Some(roster) = &saved.roster {
            seeds.extend(roster.active().filter(|it| it.id != saved.id).map(Machine::address));
            login = Some(service::file::login(&saved));
            dir = Some(target.dir.clone().unwrap_or_else(default_dir));
        }
        tls_args = saved.local.tls_args;
    } else if hosts.is_empty() {
        hosts = variable("REDOUBT_PEERS")
            .unwrap_or("localhost".into())
            .split(',')
            .map(String::from)
            .collect();
    }
    for host in &hosts {
        seeds.extend(parse_address(host)?.expand());
    }
    let tls = Tls::try_parse_from(tls_args).map_err(|error| error.to_string())?.args.load()?;
    Ok((
        seeds,
        Access {
            options: Options { tls, timeout: Duration::from_secs(2), ..Options::default() },
            login,
            password,
            dir,
        },
    ))
}

pub fn parse_address(text: &str) -> Result<Address, String> {
    parse_peer(
        text,
        variable("REDOUBT_SENTINEL_PORT")
            .and_then(|port| port.parse().ok())
            .unwrap_or(SENTINEL_PORT),
    )
}

impl Group {
    /// Asks the first machine that answers for the roster, and then every machine.
    pub fn find(target: Target) -> Result<Group, String> {
        let ((seeds, access), mut reasons) = (seeds(&target)?, Vec::new());
        for at in seeds {
            match access.ask(&at, &Request::Status) {
                Ok(Card { roster: Some(roster), me, .. }) => {
                    let (reached, timeout) =
                        ([(me.id, at)].into(), Duration::from_secs(target.timeout.into()));
                    let mut group = Group {
                        roster,
                        answers: BTreeMap::new(),
                        reached,
                        access,
                        timeout,
                        scope: None,
                    };
                    group.refresh();
                    return Ok(group);
                }
                Ok(card) => reasons.push(format!(
                    "{at} has no group yet. {}",
                    printable(&card.problems.join(" "))
                )),
                Err(failure) => reasons.push(format!("{at}: {}.", explain(&failure))),
            }
        }
        Err(format!("No machine of a group answers.\n  {}", reasons.join("\n  ")))
    }

    pub fn refresh(&mut self) {
        // The first round may show machines or addresses that the second has to ask.
        for _ in 0..2 {
            let before: Vec<Address> = self.roster.active().map(Machine::address).collect();
            let ask = |machine: &Machine| {
                let at = self.reached.get(&machine.id).cloned().unwrap_or(machine.address());
                let card = self.access.ask(&at, &Request::Status)?;
                let is_it = card.me.id == machine.id;
                is_it.then_some((at, card)).ok_or(Failure::other("another machine has its address"))
            };
            let answers = std::thread::scope(|scope| {
                let threads: Vec<_> =
                    self.roster.active().map(|it| (it.id, scope.spawn(move || ask(it)))).collect();
                threads
                    .into_iter()
                    .filter_map(|(id, thread)| Some((id, thread.join().ok()?)))
                    .collect()
            });
            self.answers = answers;
            for (_, card) in self.answers.values().flatten() {
                card.roster.iter().for_each(|roster| self.roster.merge(roster));
            }
            // A single machine may not know its own address.
            for (at, card) in
                self.answers.values_mut().flatten().filter(|it| it.1.me.host.is_empty())
            {
                card.me.host.clone_from(&at.host);
                self.roster
                    .machines
                    .entry(card.me.id)
                    .and_modify(|it| it.host.clone_from(&at.host));
            }
            if self.roster.active().map(Machine::address).eq(before) {
                return;
            }
        }
    }

    /// The machines that answer.
    pub fn live(&self) -> impl Iterator<Item = &(Address, Card)> {
        self.answers
            .values()
            .flatten()
            .filter(|(_, card)| self.scope.is_none() || card.me.shard() == self.scope)
    }

    pub fn card(&self, id: Id) -> Option<&Card> {
        Some(&self.answers.get(&id)?.as_ref().ok()?.1)
    }

    /// Whether no machine would let this login change anything.
    pub fn doubts_login(&self) -> bool {
        let user = self.access.login.as_ref().and_then(|login| login.user.as_deref());
        !user.is_some_and(|user| is_login_name(user.as_bytes()))
            && self.live().all(|(_, card)| card.doubts_logins)
    }

    /// The master, if it accepts writes.
    pub fn serving(&self) -> Option<&(Address, Card)> {
        self.live().find(|(_, card)| card.health.is_serving())
    }

    /// A connection to the data node of a machine that answers.
    pub fn open_data(&self, (at, card): &(Address, Card)) -> Result<Client, String> {
        let at = Address::new(&at.host, card.me.data_port);
        self.access.open_data(&at).map_err(|failure| format!("{at}: {}", explain(&failure)))
    }

    /// What the verdict is made from.
    pub fn view(&self) -> View<'_> {
        View::new(&self.roster, self.answers.values().flatten().map(|it| &it.1), service::unix_ms())
    }

    pub fn blocked_shards(&self) -> BTreeSet<ShardId> {
        self.view()
            .sets()
            .into_iter()
            .filter(|set| set.is_blocked())
            .filter_map(|set| set.shard)
            .collect()
    }

    pub fn guest_master(&self) -> Option<&(String, u16)> {
        self.view().guest_master()
    }

    pub fn why_blocked(&self) -> String {
        group::verdict::why_set_is_blocked(self.view().set(self.scope))
    }

    /// The machine with this ID, the start of one, or this address.
    pub fn resolve(&self, text: &str) -> Result<Machine, String> {
        let all = || self.roster.machines.values();
        let mut found: Vec<&Machine> =
            all().filter(|it| text.len() >= 6 && show_id(it.id).starts_with(text)).collect();
        if found.is_empty() {
            let asked = parse_peer(text, 0)?;
            let hosts: Vec<String> =
                asked.resolve().into_iter().flatten().map(|addr| addr.ip().to_string()).collect();
            let is_there = |it: &&Machine| {
                (it.host.eq_ignore_ascii_case(&asked.host) || hosts.contains(&it.host))
                    && [0, it.port, it.data_port, it.sentinel_port].contains(&asked.port)
            };
            found = self.roster.active().filter(is_there).collect();
            if found.is_empty() {
                found = all().filter(is_there).collect();
            }
        }
        match found[..] {
            [machine] => Ok(machine.clone()),
            [] => Err(format!(
                "The group has no machine '{}'. `redoubt group status` lists the addresses and IDs.",
                printable(text)
            )),
            _ => Err(format!(
                "'{}' fits several machines. Use an ID from `redoubt group status`.",
                printable(text)
            )),
        }
    }

    /// Sends a request to every machine that answers, and fails if none takes it.
    pub fn tell_all(&self, request: &Request) -> Result<(), String> {
        let results: Vec<_> = self.live().map(|(at, _)| self.access.ask(at, request)).collect();
        match results.iter().find_map(|result| result.as_ref().err()) {
            _ if results.iter().any(Result::is_ok) => Ok(()),
            failure => Err(failure.map_or("No machine answers.".into(), explain)),
        }
    }

    /// Asks again until `check` has a result.
    pub fn wait<T>(
        &mut self,
        what: &str,
        mut check: impl FnMut(&Group) -> Option<T>,
    ) -> Result<T, String> {
        let begun = Instant::now();
        loop {
            self.refresh();
            if let Some(result) = check(self) {
                return Ok(result);
            }
            if begun.elapsed() >= self.timeout {
                let seconds = self.timeout.as_secs();
                return Err(format!(
                    "Still waiting after {seconds} s until {what}. `redoubt group status` shows the state."
                ));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// How a machine is named in messages.
pub fn title(machine: &Machine) -> String {
    machine.title()
}
