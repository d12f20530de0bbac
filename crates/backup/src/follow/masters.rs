//! Keeps one link to each master, as they come and go.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use topology::Master;

use super::{Term, link};
use crate::servers::Layout;

const TICK: Duration = Duration::from_millis(50);
/// How often the masters are looked up while all links work.
const CALM: Duration = Duration::from_secs(5);
/// The first pause after a link has ended. A successor's backlog may be short, so this is too.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// The pause while a master is missing.
const SEARCH: Duration = Duration::from_millis(250);
/// A link that fails again and again, perhaps after a snapshot each time, waits up to this long.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A link that has lasted this long was no failure. Nor was one that extended the archive without a new snapshot.
const STEADY: Duration = Duration::from_secs(10);

struct Running<'scope> {
    cancel: Arc<AtomicBool>,
    /// Returns whether the link has extended a chain that it resumed.
    thread: ScopedJoinHandle<'scope, bool>,
    started: Instant,
}

/// A master's process.
fn identity(master: &Master) -> String {
    master.report.info.get("run_id").to_owned()
}

/// Whether some slot has no master in the layout.
fn is_incomplete(layout: &Layout) -> bool {
    let tables = layout.masters.iter().flat_map(|master| &master.report.cluster);
    let mut owners = tables.filter(|node| !node.slots.is_empty());
    owners.any(|node| layout.masters.iter().all(|master| master.name != node.id))
}

/// Runs until the term ends. `layout` is the one with which it began.
pub fn supervise(term: &Term, layout: Layout) {
    let (mut servers, mut found) = (term.servers.clone(), Some(layout));
    let mut pauses: BTreeMap<String, (Duration, Instant)> = BTreeMap::new();
    let (mut look_at, mut has_authority) = (Instant::now(), false);
    std::thread::scope(|scope| {
        let mut links: BTreeMap<String, Running<'_>> = BTreeMap::new();
        while !term.has_ended() {
            let now = Instant::now();
            for (id, ended) in links.extract_if(.., |_, link| link.thread.is_finished()) {
                let has_extended = ended.thread.join().unwrap_or(false);
                let has_failed = !has_extended && ended.started.elapsed() < STEADY;
                let last = pauses.get(&id).filter(|_| has_failed);
                let pause = last.map_or(RETRY_MIN, |(pause, _)| (*pause * 2).min(RETRY_MAX));
                pauses.insert(id, (pause, now + pause));
                look_at = now;
            }
            // Without sentinels or a cluster, a seed that returns as a master has no better claim than the present one.
            if found.is_none() && now >= look_at && (has_authority || links.is_empty()) {
                let result = servers.sources();
                found = result
                    .inspect_err(|error| term.fail(&format!("Cannot find the master: {error:#}")))
                    .ok();
                look_at = Instant::now() + SEARCH;
            }
            let Some(layout) = found.take() else {
                std::thread::sleep(TICK);
                continue;
            };
            let recorded = term.draft.lock().index.source.clone();
            if layout.is_comparable(&recorded) && !layout.identity.is_same(&recorded) {
                term.fail(&format!("The seeds now lead to another {}.", layout.identity));
                term.resign();
                continue;
            }
            has_authority = layout.masters.iter().any(|master| !master.name.is_empty());
            let is_wanted =
                |id: &String| layout.masters.iter().any(|master| identity(master) == *id);
            pauses.retain(|id, _| is_wanted(id));
            let deposed = links.iter().filter(|(id, _)| !is_wanted(id));
            deposed.for_each(|(_, link)| link.cancel.store(true, Relaxed));
            look_at = Instant::now() + if is_incomplete(&layout) { SEARCH } else { CALM };
            term.draft.lock().index.source.update(&layout.identity);
            for master in layout.masters {
                let id = identity(&master);
                if links.contains_key(&id) {
                    continue;
                }
                let pause = pauses
                    .get(&id)
                    .map(|(_, until)| *until)
                    .filter(|until| Instant::now() < *until);
                if let Some(until) = pause.or((!term.has_room()).then(|| Instant::now() + SEARCH)) {
                    look_at = look_at.min(until);
                    continue;
                }
                let cancel = Arc::new(AtomicBool::new(false));
                let own = Arc::clone(&cancel);
                let thread = scope.spawn(move || {
                    let mut has_extended = false;
                    if let Err(error) = link::follow(term, &master, &own, &mut has_extended)
                        && !term.has_ended()
                    {
                        term.fail(&format!("Not following {}: {error:#}", master.address));
                    }
                    has_extended
                });
                links.insert(id, Running { cancel, thread, started: Instant::now() });
            }
        }
        links.values().for_each(|link| link.cancel.store(true, Relaxed));
    });
}
