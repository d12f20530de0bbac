//! The queues of one database of a master, each with its lengths over the last minute.

use std::collections::{BTreeMap, VecDeque};

use queues::remote::{Connection, Pass, Refused, Remote};
use queues::{Detector, Library, Queue, Reading};
use serde::Serialize;
use topology::{Failure, items, text};

use super::Asker;
use super::tally::show;
use crate::console::unix_ms;

const GROWTH_WINDOW_MS: i64 = 60_000;
/// Ten times the step of the main scan, which has to measure every key.
const STEP_KEYS: usize = 2500;

#[derive(Default)]
pub struct Queues {
    detector: Option<Detector>,
    pass: Option<Pass>,
    refused: Refused,
    /// Set once the node has refused CONFIG GET.
    lacks_patterns: bool,
    /// The last reading, and times and lengths, oldest first.
    readings: BTreeMap<Queue, (Reading, VecDeque<(i64, u64)>)>,
    pub read_at: i64,
}

#[derive(Serialize)]
pub struct QueueView {
    library: Library,
    name: String,
    group: Option<String>,
    db: u32,
    node: String,
    depth: u64,
    /// Seconds for which the oldest job has waited, if it says so.
    age: Option<f64>,
    /// Jobs per second over the last minute; `None` until there are two readings.
    growth: Option<f64>,
    depths: Vec<u64>,
}

impl Queues {
    pub fn is_empty(&self) -> bool {
        self.detector.as_ref().is_none_or(|detector| detector.queues().next().is_none())
    }

    /// Whether a pass has begun and not ended.
    pub fn is_searching(&self) -> bool {
        self.pass.is_some()
    }

    /// Takes one step of a pass, which it begins if necessary.
    pub fn search(
        &mut self,
        asker: &mut Asker<'_>,
        db: u32,
        is_cluster: bool,
    ) -> Result<(), Failure> {
        let detector = self.detector.get_or_insert_with(|| Detector::new(is_cluster));
        if self.pass.is_none() && !self.lacks_patterns {
            let reply = asker.all(&[vec![b"CONFIG", b"GET", b"queue-keys"]])?.remove(0);
            self.lacks_patterns = topology::is_denial(&reply);
            detector.set_patterns(
                items(&reply).get(1).map(text).unwrap_or_default().split_whitespace(),
            );
        }
        let pass = self.pass.get_or_insert_with(|| Pass::new(db));
        pass.step(
            detector,
            &mut Remote { connection: asker, refused: &mut self.refused },
            STEP_KEYS,
        )?;
        if self.pass.take_if(|pass| pass.has_ended()).is_some() {
            detector.end_pass(unix_ms());
        }
        Ok(())
    }

    /// Leaves out a queue that cannot be read, as for lack of permission. The next pass finds it again.
    pub fn read_depths(&mut self, asker: &mut Asker<'_>) -> Result<(), Failure> {
        let Some(detector) = &mut self.detector else { return Ok(()) };
        let readings = detector
            .read(&mut Remote { connection: asker, refused: &mut self.refused }, |_| true)?;
        let (now, mut old) = (unix_ms(), std::mem::take(&mut self.readings));
        for reading in readings {
            let mut depths =
                old.remove(&reading.queue).map(|(_, depths)| depths).unwrap_or_default();
            depths.retain(|(time, _)| (now - GROWTH_WINDOW_MS..now).contains(time));
            depths.push_back((now, reading.waiting));
            self.readings.insert(reading.queue.clone(), (reading, depths));
        }
        detector.retain(|queue| self.readings.contains_key(queue));
        self.read_at = now;
        Ok(())
    }

    pub fn views(&self, node: &str) -> impl Iterator<Item = QueueView> {
        let readings = self.readings.iter().filter(|_| !self.is_empty());
        readings.filter_map(move |(queue, (reading, depths))| {
            let ((then, before), (now, depth)) = (*depths.front()?, *depths.back()?);
            Some(QueueView {
                library: queue.library,
                name: show(queue.name()),
                group: queue.group().map(show),
                db: queue.db(),
                node: node.into(),
                depth,
                age: reading.age(now).filter(|age| depth > 0 || *age > 0.0),
                growth: (now > then)
                    .then(|| (depth as f64 - before as f64) * 1000.0 / (now - then) as f64),
                depths: depths.iter().map(|(_, depth)| *depth).collect(),
            })
        })
    }
}
