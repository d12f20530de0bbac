//! The thread that feeds the [`History`](super::History) once a second, whether or not a page is open.
//!
//! It polls with the process's own login, or without one. If the nodes accept neither, it reads the reports of an open session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use topology::{Kind, Options};

use super::load::{Meter, Reading};
use super::overview::{self, Group, Layout, Overview};
use super::session::Sessions;
use super::timeline::{Failover, Observer, Outcome};
use super::watch::{Member, Members, Watch};
use super::{lock, unix_ms};

const SAVE_EVERY: Duration = Duration::from_secs(30);
/// A longer interval between two readings is a gap in the charts.
const SAMPLE_MS_MAX: u64 = 10_000;

/// What the recorder shares with the requests.
#[derive(Default)]
pub struct Live {
    /// By address.
    pub meters: Mutex<BTreeMap<String, Meter>>,
    /// A cluster's failovers that have not ended, or only just.
    pub incidents: Mutex<Vec<Failover>>,
}

/// Runs until the sessions are dropped.
pub fn run(sessions: &Weak<Sessions>) {
    let (mut own, mut observer) = (None, Observer::default());
    let (mut saved_at, mut saved_newest) = (Instant::now(), None);
    while let Some(sessions) = sessions.upgrade() {
        let history = &sessions.anonymous().target.history;
        if let Some(members) = reports(&sessions, &mut own) {
            let (members, now) = (Arc::new(members), unix_ms());
            let overview = Overview::new(&members);
            let samples = samples(&mut lock(&sessions.live.meters), &members, &overview);
            // The copies of the data count once, and a spare is an empty master.
            let holds_data = |node: &&String| {
                samples.contains_key(*node) && members[*node].report.info.get("group_shard") != "0"
            };
            let is_empty = |it: &Group| overview.layout == Layout::Cluster && it.slots.is_empty();
            let masters = overview.groups.iter().filter(|it| !is_empty(it)).map(|it| &it.master);
            let masters = masters.filter(holds_data).cloned().collect();
            history.series(|series| series.push(now, samples, masters));
            let incidents = observer.advance(now, &members, &overview);
            history.remember(&incidents);
            history.remember(&overview::failovers(&members));
            *lock(&sessions.live.incidents) = incidents;
        }
        let failovers = history.failovers();
        let newest = failovers.into_iter().find(|it| it.outcome != Outcome::Abandoned);
        if newest != saved_newest || saved_at.elapsed() >= SAVE_EVERY {
            history.save();
            (saved_at, saved_newest) = (Instant::now(), newest);
        }
        drop(sessions);
        // The members are polled on each full second, and the page asks 200 ms later.
        std::thread::sleep(Duration::from_millis(1000 - (unix_ms() - 150).rem_euclid(1000) as u64));
    }
}

fn reports(sessions: &Sessions, own: &mut Option<Arc<Watch>>) -> Option<Members> {
    let anonymous = sessions.anonymous();
    let login = (anonymous.target.own_login)();
    if own.as_ref().and_then(|watch| watch.options.login.as_ref()) != login.as_ref() {
        *own = login.map(|login| {
            let options = Options { login: Some(login), ..Options::default() };
            Watch::for_recorder(Arc::clone(&anonymous.target), options)
        });
    }
    let members = match own {
        Some(watch) => Some(watch.members()),
        // Polling on would only fill the nodes' error counters.
        None if anonymous.latest().values().any(|member| member.needs_login) => None,
        None => Some(anonymous.members()),
    };
    let is_live_node = |member: &Member| member.who.kind == Some(Kind::Node) && member.is_up();
    match members {
        Some(members) if members.values().any(is_live_node) => Some(members),
        members => sessions.last_used().map(|watch| watch.latest()).or(members),
    }
}

fn samples(
    meters: &mut BTreeMap<String, Meter>,
    members: &Members,
    overview: &Overview,
) -> BTreeMap<String, super::history::Sample> {
    meters.retain(|address, _| members.contains_key(address));
    let mut samples = BTreeMap::new();
    for group in &overview.groups {
        for address in &group.nodes {
            let Some(member) = members.get(address).filter(|member| member.is_up()) else {
                continue;
            };
            let (report, meter) = (&member.report, meters.entry(address.clone()).or_default());
            // A replica also applies the hellos that its master got.
            let hellos = group.views.len() * if report.info.is_master() { 1 } else { 2 };
            let sample = meter.advance(Reading::new(report.time, &report.info), hellos);
            if let Some(mut sample) = sample.filter(|sample| sample.ms <= SAMPLE_MS_MAX) {
                sample.lag = overview.lag(address);
                samples.insert(address.clone(), sample);
            }
        }
    }
    samples
}
