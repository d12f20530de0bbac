//! Reads how many jobs wait in the known queues, and since when.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::{Answer, Ask, Detector, Key, Library, Queue, Store, Waiter};

/// How many of BullMQ's prioritized jobs are searched for the oldest.
const PRIORITIZED_MAX: usize = 256;

/// The state of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The queue.
    pub queue: Queue,
    /// Jobs that no worker has taken. Delayed jobs do not count.
    pub waiting: u64,
    /// When the oldest job was queued or became due, in Unix milliseconds, if it says so.
    pub since: Option<i64>,
    /// For a stream's group, a number that changes when it reads: the sum of the two parts of the last ID that it got.
    pub position: Option<u64>,
}

impl Reading {
    /// Its idle workers, given how many clients wait in each way.
    pub fn workers(&self, waiters: &BTreeMap<Waiter, u64>) -> u64 {
        let waiter = |key| Waiter { key, group: self.queue.group().map(Vec::from) };
        self.queue.awaited().into_iter().filter_map(|key| waiters.get(&waiter(key))).sum()
    }

    /// How long the oldest job has waited, in seconds: 0 for an empty queue, and `None` if the library does not record it.
    pub fn age(&self, now_ms: i64) -> Option<f64> {
        let has_times = !matches!(self.queue.library, Library::Celery | Library::Other);
        let since = self.since.or((has_times && self.waiting == 0).then_some(now_ms))?;
        Some(now_ms.saturating_sub(since).max(0) as f64 / 1000.0)
    }
}

/// A reading under way: the open questions, and what their answers mean.
struct Probe {
    reading: Reading,
    step: Step,
    questions: Vec<(Key, Ask)>,
}

#[derive(Clone, Copy)]
enum Step {
    Lengths,
    /// The next job, or its ID.
    Next,
    /// The fields with that job's time.
    Time,
    /// A stream's entries after those that the group has read, and whether their count is needed.
    Entries(bool),
    Done,
    /// The queue is gone, or may not be read.
    Absent,
}

impl Detector {
    /// Reads each known queue that `is_wanted`, in at most three rounds of questions.
    pub fn read<S: Store>(
        &self,
        store: &mut S,
        is_wanted: impl Fn(&Queue) -> bool,
    ) -> Result<Vec<Reading>, S::Error> {
        let mut probes = Vec::new();
        let mut taken = BTreeSet::new();
        // `Other` comes last, so a wide pattern counts no library's jobs twice.
        for queue in self.queues().filter(|queue| is_wanted(queue)) {
            let questions = queue.parts();
            if queue.library != Library::Stream && taken.contains(&questions[0].0) {
                continue;
            }
            taken.extend(questions.iter().map(|(key, _)| key.clone()));
            let reading = Reading { queue: queue.clone(), waiting: 0, since: None, position: None };
            probes.push(Probe { reading, step: Step::Lengths, questions });
        }
        loop {
            let questions: Vec<_> = probes.iter().flat_map(|it| it.questions.clone()).collect();
            if questions.is_empty() {
                break;
            }
            let mut answers = store.answer(&questions)?.into_iter();
            for probe in probes.iter_mut().filter(|probe| !probe.questions.is_empty()) {
                let own: Vec<_> = answers.by_ref().take(probe.questions.len()).collect();
                let asked = std::mem::take(&mut probe.questions);
                probe.step = probe.advance(&asked, &own, S::ENTRIES_MAX);
            }
        }
        probes.retain(|probe| !matches!(probe.step, Step::Absent));
        Ok(probes.into_iter().map(|probe| probe.reading).collect())
    }
}

impl Probe {
    fn advance(&mut self, asked: &[(Key, Ask)], answers: &[Answer], entries_max: usize) -> Step {
        let Probe { reading, questions, .. } = self;
        let (library, key) = (reading.queue.library, &reading.queue.key);
        match (self.step, answers) {
            (Step::Lengths, [Answer::Groups(groups)]) => {
                let own = groups.iter().find(|it| Some(&it.name[..]) == reading.queue.group());
                let Some(group) = own else { return Step::Absent };
                reading.waiting = group.lag.unwrap_or(0);
                reading.position =
                    Some(group.last_id.ms.wrapping_add(group.last_id.seq) % (1 << 53));
                let count = if group.lag.is_some() { 1 } else { entries_max };
                questions.push((key.clone(), Ask::After(group.last_id, count)));
                Step::Entries(group.lag.is_none())
            }
            (Step::Lengths, _) => {
                let lengths = || answers.iter().map(Answer::count);
                let is_readable = match library {
                    Library::Other => lengths().any(|it| it.is_some()),
                    _ => answers[0].count().is_some(),
                };
                if !is_readable {
                    return Step::Absent;
                }
                reading.waiting = lengths().flatten().fold(0, u64::saturating_add);
                let filled = asked.iter().zip(lengths()).filter(|(_, length)| *length > Some(0));
                questions.extend(filled.filter_map(|((part, length), _)| {
                    let ask = match (library, length) {
                        (Library::Bull, Ask::SortedSetLength) => Ask::Lowest(PRIORITIZED_MAX),
                        (Library::Bull | Library::Sidekiq, _) => Ask::Element(-1),
                        (Library::Rq, _) => Ask::Element(0),
                        _ => return None,
                    };
                    Some((part.clone(), ask))
                }));
                // Only a worker moves a delayed job that is due.
                if library == Library::Bull {
                    questions.push((key.sibling(&[&key.name, b":delayed"]), Ask::Lowest(1)));
                }
                Step::Next
            }
            (Step::Next, [Answer::Text(job)]) if library == Library::Sidekiq => {
                reading.since = sidekiq_time(job);
                Step::Done
            }
            (Step::Next, [Answer::Text(id)]) if library == Library::Rq => {
                let Queue { detail, prefix, .. } = &reading.queue;
                let start = if detail.is_empty() { &b"rq"[..] } else { detail };
                let job = key.sibling(&[&key.name[..*prefix], start, b":job:", id]);
                questions.push((job, Ask::Field("enqueued_at")));
                Step::Time
            }
            (Step::Next, [heads @ .., delayed]) if library == Library::Bull => {
                // The score is the due time, followed by 12 bits that order equal times.
                if let Answer::Scored(first) = delayed {
                    reading.since = first.first().map(|(_, score)| score >> 12);
                }
                for id in heads.iter().filter_map(first_added) {
                    // Before version 5, BullMQ woke its workers with this entry, which is no job.
                    if id.starts_with(b"0:") {
                        reading.waiting -= 1;
                        continue;
                    }
                    let job = key.sibling(&[&key.name, b":", id]);
                    let fields = ["timestamp", "delay", "processedOn"];
                    questions.extend(fields.map(|field| (job.clone(), Ask::Field(field))));
                }
                Step::Time
            }
            (Step::Time, [time]) => {
                reading.since = time.text().and_then(rq_time);
                Step::Done
            }
            (Step::Time, _) => {
                let times = answers.as_chunks().0.iter().filter_map(bull_time);
                reading.since = times.chain(reading.since).min();
                Step::Done
            }
            (Step::Entries(counts), [Answer::Entries(count, first)]) => {
                if counts {
                    reading.waiting = *count;
                }
                reading.since = first.and_then(|ms| i64::try_from(ms).ok());
                Step::Done
            }
            (Step::Entries(true), _) => Step::Absent,
            _ => Step::Done,
        }
    }
}

/// The ID of the oldest job in one of BullMQ's lists or sets. The low 32 bits of a priority's score count the additions.
fn first_added(answer: &Answer) -> Option<&[u8]> {
    match answer {
        Answer::Scored(jobs) => Some(&jobs.iter().min_by_key(|(_, score)| *score as u32)?.0),
        _ => answer.text(),
    }
}

fn bull_time(fields: &[Answer; 3]) -> Option<i64> {
    let [added, delay, tried] = fields.each_ref().map(|it| it.text().and_then(stdx::parse_i64));
    // A job that is retried has waited only since its last attempt.
    tried.or(added).map(|at| at.saturating_add(delay.unwrap_or(0)))
}

fn sidekiq_time(job: &[u8]) -> Option<i64> {
    #[derive(Deserialize)]
    struct Job {
        enqueued_at: f64,
    }
    let time = serde_json::from_slice::<Job>(job).ok()?.enqueued_at;
    // Version 8 writes milliseconds, and earlier ones seconds.
    Some(if time > 1e11 { time } else { time * 1000.0 } as i64)
}

fn rq_time(text: &[u8]) -> Option<i64> {
    Some(str::from_utf8(text).ok()?.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}

pub(crate) fn fuzz(input: &[u8]) {
    _ = (sidekiq_time(input), rq_time(input));
}
