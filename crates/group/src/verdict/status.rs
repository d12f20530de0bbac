//! The result of the verdict, and its form in INFO and SENTINEL MASTER.

use crate::wire::{Code, Id, Machine, show_id};
use serde::Serialize;
use std::collections::BTreeMap;
use stdx::printable;

/// How the group stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It serves, and nothing has failed.
    Ok,
    /// It serves.
    Degraded,
    /// It accepts no writes.
    #[default]
    Blocked,
}

impl State {
    /// The word that people and scripts see.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Ok => "ok",
            State::Degraded => "degraded",
            State::Blocked => "blocked",
        }
    }
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The group is not ok.
    Failure,
    /// It fails only `--strict`.
    Warning,
    /// It changes no exit status.
    Note,
}

impl Severity {
    /// The word that people and scripts see.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Failure => "failure",
            Severity::Warning => "warning",
            Severity::Note => "note",
        }
    }
}

/// One thing that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How bad it is.
    #[serde(rename = "level")]
    pub severity: Severity,
    /// Its kind.
    pub code: Code,
    /// The machine that it is about.
    #[serde(serialize_with = "as_shown")]
    pub machine: Option<Id>,
    /// The cause and the remedy, without control characters.
    pub text: String,
}

fn as_shown<S: serde::Serializer>(id: &Option<Id>, out: S) -> Result<S::Ok, S::Error> {
    id.map(show_id).serialize(out)
}

impl Finding {
    fn new(severity: Severity, code: Code, text: &str) -> Finding {
        Finding { severity, code, machine: None, text: printable(text) }
    }

    pub(super) fn failure(code: Code, text: &str) -> Finding {
        Finding::new(Severity::Failure, code, text)
    }

    pub(super) fn warning(code: Code, text: &str) -> Finding {
        Finding::new(Severity::Warning, code, text)
    }

    pub(super) fn note(code: Code, text: &str) -> Finding {
        Finding::new(Severity::Note, code, text)
    }

    /// Makes the machine the subject of the text.
    pub(super) fn about(self, machine: &Machine) -> Finding {
        Finding {
            machine: Some(machine.id),
            text: format!("{} {}", machine.title(), self.text),
            ..self
        }
    }

    /// The text for anybody who may look up the master, and so without the name of a user.
    fn public_text(&self) -> &str {
        match self.code {
            Code::OldPassword => {
                "The old password of a user is still valid. `redoubt group status` says whose."
            }
            _ => &self.text,
        }
    }
}

/// The verdict on a group. The default is that of a machine without one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Status {
    /// The summary.
    pub state: State,
    /// The number of machines that the group counts on.
    pub machines: usize,
    /// Worst first.
    pub findings: Vec<Finding>,
    /// How many machines differed from their master when they were last compared. Only the metrics carry it.
    #[serde(skip)]
    pub differing_copies: usize,
    /// Since when every copy has been compared, in Unix milliseconds; 0 for never. Only the metrics carry it.
    #[serde(skip)]
    pub verified_at: u64,
    /// The machines of the standby site. Only the metrics carry it.
    #[serde(skip)]
    pub standbys: Vec<StandbyStatus>,
    /// Where the machines are. A machine of 0.5.0 does not publish that.
    #[serde(skip)]
    pub addresses: Vec<Ports>,
}

/// The addresses of one machine, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Its client port, by which the findings name it.
    pub name: String,
    /// Its data node.
    pub node: String,
    /// Its sentinel.
    pub sentinel: String,
}

impl Ports {
    pub(super) fn of(machine: &Machine) -> Ports {
        let [name, node, sentinel] = [machine.port, machine.data_port, machine.sentinel_port]
            .map(|port| stdx::show_host_port(&machine.host, port));
        Ports { name, node, sentinel }
    }

    /// Whether its data node or sentinel is at this address. IPv6 addresses may lack their brackets.
    pub fn has(&self, address: &str) -> bool {
        let bare = |text: &str| text.replace(['[', ']'], "");
        [&self.node, &self.sentinel].into_iter().any(|it| bare(it) == bare(address))
    }

    fn parse(text: &str) -> Option<Ports> {
        let [name, node, sentinel] = <[&str; 3]>::try_from(Vec::from_iter(text.split('/'))).ok()?;
        let host = name.rsplit_once(':')?.0;
        let (node, sentinel) = (format!("{host}:{node}"), format!("{host}:{sentinel}"));
        Some(Ports { name: name.into(), node, sentinel })
    }

    /// Such as `10.0.0.1:6379/6380/26379`.
    fn show(&self) -> String {
        let [node, sentinel] =
            [&self.node, &self.sentinel].map(|it| it.rsplit(':').next().unwrap_or_default());
        format!("{}/{node}/{sentinel}", self.name)
    }
}

/// One machine of the standby site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyStatus {
    /// Its ID.
    pub machine: Id,
    /// Its site, as people see it.
    pub site: String,
    /// See [`Standby::lag_ms`](crate::wire::Standby::lag_ms). `None` too if it does not answer.
    pub lag_ms: Option<u64>,
}

const STATE: &str = "group-state";
const MACHINES: &str = "group-machines";
const ADDRESSES: &str = "group-addresses";
const LISTS: [(&str, Severity); 3] = [
    ("group-failures", Severity::Failure),
    ("group-warnings", Severity::Warning),
    ("group-notes", Severity::Note),
];

impl Status {
    /// Adds findings. The state follows from them alone.
    pub(super) fn with(mut self, findings: impl IntoIterator<Item = Finding>) -> Status {
        self.findings.extend(findings);
        self.findings.sort_by_key(|it| it.severity);
        self.state = match self.of(Severity::Failure).count() {
            0 => State::Ok,
            _ if self.findings.iter().any(|it| it.code == Code::Blocked) => State::Blocked,
            _ => State::Degraded,
        };
        self
    }

    /// The findings of one severity.
    pub fn of(&self, severity: Severity) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |it| it.severity == severity)
    }

    /// The fields that a machine publishes. Tabs separate the findings, because scripts read these replies by lines.
    pub fn to_fields(&self) -> Vec<(&'static str, String)> {
        let mut fields =
            vec![(STATE, self.state.as_str().into()), (MACHINES, self.machines.to_string())];
        for (name, severity) in LISTS {
            let found = self.of(severity).map(|it| format!("{}: {}", it.code, it.public_text()));
            let found = found.map(|it| it.replace('\t', " "));
            fields.push((name, Vec::from_iter(found).join("\t")));
        }
        fields.push((ADDRESSES, Vec::from_iter(self.addresses.iter().map(Ports::show)).join(" ")));
        fields
    }

    /// Reads those from SENTINEL MASTER, or from INFO, which spells them with underscores. `None` if no machine has answered.
    pub fn from_fields(fields: &BTreeMap<String, String>) -> Option<Status> {
        let get = |name: &str| fields.get(name).or_else(|| fields.get(&name.replace('-', "_")));
        let word = get(STATE)?;
        let known = [State::Ok, State::Blocked].into_iter().find(|it| it.as_str() == word);
        let findings = LISTS.into_iter().flat_map(|(name, severity)| {
            let items = get(name).into_iter().flat_map(|list| list.split('\t'));
            items
                .filter_map(|it| it.split_once(": "))
                .map(move |(code, text)| Finding::new(severity, code.into(), text))
        });
        Some(Status {
            state: known.unwrap_or(State::Degraded),
            machines: get(MACHINES).and_then(|it| it.parse().ok()).unwrap_or(0),
            findings: findings.collect(),
            addresses: (get(ADDRESSES).into_iter())
                .flat_map(|list| list.split(' ').filter_map(Ports::parse))
                .collect(),
            ..Status::default()
        })
    }

    /// Picks among the verdicts of several machines: that of one which hears the most others, and then the worst. A machine that is
    /// cut off calls a group blocked that serves.
    pub fn best_informed(all: impl IntoIterator<Item = Status>) -> Option<Status> {
        all.into_iter().max_by_key(|status| {
            let absent = status.findings.iter().filter(|it| it.code == Code::Absent).count();
            (
                status.machines.saturating_sub(absent),
                LISTS.map(|(_, severity)| status.of(severity).count()),
            )
        })
    }
}
