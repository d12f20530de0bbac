//! What a machine does about `--from` before it has a group: it checks the source, and loads it if that is a file.

use super::access::Access;
use super::files;
use super::source::Connection;
use super::staging::{self, Plan};
use crate::Options;
use crate::board::Event;
use crate::origin::Source;
use crate::roles::Roles;
use group::formation::{Formation, Input, Need};
use group::wire::Found;
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use runtime::log;
use runtime::tls::Tls;
use server::data::Staged;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use stdx::MonoMs;
use stdx::plural;

const CHECK_EVERY: Duration = Duration::from_millis(500);

enum Load {
    Idle,
    /// The names of the copies are being saved.
    Planned(Plan),
    Copying(Receiver<std::io::Result<()>>),
    Loading,
    Ended,
}

pub struct Intake {
    options: Arc<Options>,
    tls: Arc<Tls>,
    events: Sender<Event>,
    /// Dropping it ends the checks.
    checks: Option<Sender<()>>,
    load: Load,
    damage: Option<(String, Sender<()>)>,
    /// The data node has loaded the copy, and waits for this.
    loaded: Option<Sender<()>>,
}

impl Intake {
    pub fn new(options: Arc<Options>, tls: Arc<Tls>, events: Sender<Event>) -> Intake {
        Intake { options, tls, events, checks: None, load: Load::Idle, damage: None, loaded: None }
    }

    /// Whether the data node must run although there is no group. It has no record, so it serves nobody.
    pub fn is_loading(&self) -> bool {
        matches!(self.load, Load::Loading)
    }

    /// For a data node that starts now.
    pub fn staged(&self) -> Option<Staged> {
        let events = self.events.clone();
        let settle = move || {
            let (done, is_done) = channel();
            events.send(Event::Loaded(done)).is_ok() && is_done.recv().is_ok()
        };
        self.is_loading()
            .then(|| Staged { dir: crate::file::STAGING_DIR, settle: Box::new(settle) })
    }

    /// See [`Event::Loaded`].
    pub fn note_loaded(&mut self, done: Sender<()>) {
        self.loaded = Some(done);
    }

    /// The data node cannot load the copy. It gets no answer, because its own end would hide the cause.
    pub fn note_damage(&mut self, why: String, done: Sender<()>) {
        self.damage = Some((why, done));
    }

    /// Call it only while [`Formation::saved`] is on disk. An error is why the machine must exit.
    pub fn step(
        &mut self,
        now: MonoMs,
        formation: &mut Formation,
        roles: &Roles,
    ) -> Result<(), String> {
        if let Some(done) = self.loaded.as_ref().filter(|_| formation.saved().roster.is_some()) {
            staging::commit(&self.options)?;
            _ = done.send(());
            self.loaded = None;
        }
        let is_needed = formation.saved().roster.is_none() && formation.need() != Need::Nothing;
        let Some(source) = self.options.from.as_ref().filter(|_| is_needed).cloned() else {
            self.checks = None;
            return Ok(());
        };
        match source {
            Source::File(path) if formation.need() == Need::Load => {
                self.load(now, &path, formation, roles).map_err(|why| {
                    if let Some(copies) = &formation.saved().imported {
                        staging::discard(copies, &self.options);
                        // The data node may still write its state, which the next start then removes.
                        formation.set_imported(Vec::new());
                    }
                    files::refusal(&path, &why, &self.options)
                })
            }
            _ if self.checks.is_none() => self.check(source, formation),
            _ => Ok(()),
        }
    }

    fn check(&mut self, source: Source, formation: &Formation) -> Result<(), String> {
        let (options, events, (stop, stopped)) =
            (Arc::clone(&self.options), self.events.clone(), channel());
        self.checks = Some(stop);
        let notes = events.clone();
        let tell = move |found: Found| _ = events.send(Event::Input(Input::Found(found)));
        let server = match source {
            Source::File(path) => {
                return runtime::spawn("source", move || {
                    let (found, left_behind) = files::examine(&path, &options);
                    left_behind
                        .into_iter()
                        .for_each(|what| _ = notes.send(Event::LeftBehind(what)));
                    tell(found);
                });
            }
            Source::Server(server, _) => server,
        };
        let access = Access::new(&server, &options, &self.tls)?;
        let mut connection = Connection::new(options, access, formation.me().run);
        runtime::spawn("source", move || {
            loop {
                let found = connection.examine();
                let is_final = matches!(found, Found::Refused(_));
                tell(found);
                if is_final
                    || stopped.recv_timeout(CHECK_EVERY) != Err(RecvTimeoutError::Timeout)
                    || runtime::has_ended()
                {
                    return;
                }
            }
        })
    }

    fn load(
        &mut self,
        now: MonoMs,
        path: &Path,
        formation: &mut Formation,
        roles: &Roles,
    ) -> Result<(), String> {
        let reason = |error| os::sys::reason(&error);
        self.load = match std::mem::replace(&mut self.load, Load::Ended) {
            Load::Idle => {
                let plan = Plan::new(path, &self.options).map_err(reason)?;
                formation.set_imported(plan.targets());
                Load::Planned(plan)
            }
            Load::Planned(plan) => {
                let (done, result) = channel();
                runtime::spawn("source", move || _ = done.send(plan.copy()))?;
                Load::Copying(result)
            }
            Load::Copying(result) => match result.try_recv() {
                Ok(result) => result.map(|()| Load::Loading).map_err(reason)?,
                Err(_) => Load::Copying(result),
            },
            Load::Loading => {
                if let Some((why, _)) = &self.damage {
                    return Err(format!("its copy does not load. {why}"));
                }
                if let Some(why) = super::memory_shortage(os::memory::allocated(), &self.options) {
                    return Err(format!("it {why}"));
                }
                match roles.data.as_ref().map(|data| data.role().node()) {
                    Some(node) if self.loaded.is_some() => {
                        log::notice(&format!(
                            "Loaded {} from {}",
                            plural(node.keyspace.key_count(), "key"),
                            path.display()
                        ));
                        formation.handle_input(now, Input::Loaded);
                        Load::Ended
                    }
                    _ => Load::Loading,
                }
            }
            Load::Ended => Load::Ended,
        };
        Ok(())
    }
}
