//! The thread that watches the source and runs the cutover's tasks, one at a time and in order.

use super::compare::{Comparison, Local};
use super::settings::{self, Carried};
use super::source::{Connection, Report, is_gone};
use crate::Options;
use crate::board::Event;
use group::cutover::{Done, Task};
use group::wire::{Attempt, Position};
use node::Node;
use node::group_settings::Image;
use os::mpsc::{Receiver, Sender};
use os::time::Duration;
use runtime::Handle;
use std::sync::Arc;
use topology::Info;

/// Every machine gives its copy of the source's users this stamp, so that none outranks another.
const STAMP: [u64; 3] = [0, 0, 1];

/// How long JSON documents and Bloom filters are compared at each look.
const COMPARING: Duration = Duration::from_millis(250);
/// How long they may be compared while the source is paused.
const FINISHING: Duration = Duration::from_secs(2);

pub enum Job {
    /// Ask for a report, and perhaps copy the users and settings.
    Look {
        copies_users: bool,
    },
    Run(Task, Box<Attempt>),
    /// Fence the process that this finished attempt names.
    FenceAgain(Box<Attempt>),
}

pub enum News {
    /// The last field is [`is_gone`].
    Seen(Result<Report, String>, Carried, bool),
    /// The attempt's ticket, and the task with its result.
    Done(u64, Task, Result<Done, String>),
    FencedAgain(Result<Done, String>),
}

pub struct Agent {
    pub options: Arc<Options>,
    pub connection: Connection,
    pub data: Handle<server::data::Server>,
    pub comparison: Comparison,
}

impl Agent {
    pub fn run(mut self, jobs: &Receiver<Job>, news: &Sender<News>, events: &Sender<Event>) {
        while let Ok(job) = jobs.recv() {
            _ = news.send(match job {
                Job::Look { copies_users } => {
                    let report = self.connection.report();
                    let is_gone = is_gone(&report);
                    match self.look(report, copies_users) {
                        Ok((report, carried)) => News::Seen(Ok(report), carried, is_gone),
                        Err(why) => News::Seen(Err(why), Carried::default(), is_gone),
                    }
                }
                Job::FenceAgain(attempt) => News::FencedAgain(self.perform(Task::Fence, &attempt)),
                Job::Run(task, attempt) => {
                    News::Done(attempt.ticket, task, self.perform(task, &attempt))
                }
            });
            _ = events.send(Event::Wake);
        }
    }

    fn look(
        &mut self,
        report: Result<Report, topology::Failure>,
        copies_users: bool,
    ) -> Result<(Report, Carried), String> {
        let mut report = report.map_err(|failure| self.connection.explain(&failure))?;
        let carried = (copies_users && report.obstacle.is_none()).then(|| self.copy_users());
        let carried =
            carried.and_then(|result| result.map_err(|why| report.obstacle = Some(why)).ok());
        if copies_users && report.obstacle.is_none() {
            report.obstacle = self.compare(Some(&report.info)).unwrap_or_else(Some);
        }
        Ok((report, carried.unwrap_or_default()))
    }

    /// Takes a turn at the comparison, or without a `source` ends it. Returns the obstacle to a cutover, if there is one.
    fn compare(&mut self, source: Option<&Info>) -> Result<Option<String>, String> {
        let (node, comparison) = (self.data.role().node(), &mut self.comparison);
        // A link that is down is an obstacle by itself, and must not keep the machines from following.
        if source.is_some() && !node.ha.repl().is_link_up() {
            return Ok(None);
        }
        let has_reached = |theirs: &Position| {
            let own = position_of(node);
            own.replid == theirs.replid && own.offset >= theirs.offset
        };
        let local = Local { keyspace: &node.keyspace, has_reached: &has_reached };
        let result = self.connection.with_link(|link| match source {
            Some(info) => comparison.advance(link, &local, info, COMPARING),
            None => comparison.finish(link, &local, FINISHING),
        });
        result.map_err(|failure| self.connection.explain(&failure))
    }

    fn copy_users(&mut self) -> Result<Carried, String> {
        let read = self.connection.with_link(|link| settings::read(link, &self.options));
        let carried = read.map_err(|failure| self.connection.explain(&failure))??;
        let (node, mut users) = (self.data.role().node(), carried.users.clone());
        for name in self.options.users.iter().filter_map(|line| line.words.get(1)) {
            if let Some(own) = node.access.find(name) {
                users.entry(name.clone()).or_insert_with(|| own.rules().show());
            }
        }
        let image = Image {
            stamp: STAMP,
            users,
            directives: carried.directives.clone(),
            ..Image::default()
        };
        let installed = self.data.instance().within(|| node.import_group_settings(image));
        installed
            .map(|()| carried)
            .map_err(|why| format!("The source's users cannot be copied: {why}."))
    }

    fn perform(&mut self, task: Task, attempt: &Attempt) -> Result<Done, String> {
        if task == Task::Flush {
            let position = position_of(self.data.role().node());
            self.data
                .role()
                .flush_aof()
                .map_err(|why| format!("A machine cannot write its AOF: {why}."))?;
            return Ok(Done { position, ..Done::default() });
        }
        if task == Task::ConfirmGone {
            return self.connection.confirm_gone();
        }
        if task == Task::Prepare {
            let report = self.connection.report();
            self.look(report, true)?.0.obstacle.map_or(Ok(()), Err)?;
        }
        if task == Task::Compare {
            return self.compare(None).map(|refusal| Done { refusal, ..Done::default() });
        }
        self.connection.run(task, attempt).map_err(|failure| self.connection.explain(&failure))
    }
}

/// How far a data node has applied its log.
pub fn position_of(node: &Node) -> Position {
    Position { replid: node.log.ids().replid.to_string(), offset: node.log.offset() }
}
