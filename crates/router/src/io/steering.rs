//! Lets `redoubt node` lead the clients to a server that it moves in from, and from there to its own master.
//!
//! The [`Stage`] travels with the topology. Each event loop and session holds the last one that it complies with, so a stage has
//! taken effect everywhere once no earlier one is alive.

use os::sync::{Mutex, MutexGuard};
use runtime::tls::Tls;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, Weak};
use topology::{Claim, Liveness, Stage, Topology};

/// Where requests go, whatever the sentinels say.
#[derive(Clone)]
pub struct Detour {
    /// Whether they are held.
    pub stage: Stage,
    /// A master and its run ID.
    pub master: Option<(SocketAddr, String)>,
    /// That master's name and TLS settings, if it is no member. A member is used only until the sentinels name one.
    pub source: Option<(String, Option<Arc<Tls>>)>,
    /// Present with `source`.
    pub guard: Option<Arc<topology::Guard>>,
}

#[derive(Default)]
struct State {
    detour: Option<Detour>,
    stage: Option<Arc<Stage>>,
    earlier: Vec<Weak<Stage>>,
    discovered: Topology,
    publish: Option<Box<dyn Fn(Topology) + Send + Sync>>,
    /// The local addresses of connections to the source, each with whether it has been opened since the last question.
    links: BTreeMap<SocketAddr, bool>,
}

impl State {
    fn active(&self) -> Option<&Detour> {
        self.detour
            .as_ref()
            .filter(|it| it.source.is_some() || self.discovered.masters().is_empty())
    }

    fn topology(&self) -> Topology {
        let claim = |(addr, id): (SocketAddr, String)| Claim {
            ids: vec![id],
            ..Claim::sole_master(addr.into(), 0, Liveness::Up)
        };
        match self.active() {
            Some(detour) => Topology::of(detour.master.clone().map(claim).as_slice()),
            None => self.discovered.clone(),
        }
    }

    fn publish(&self) {
        let mut topology = self.topology();
        topology.stage.clone_from(&self.stage);
        topology.guard = self.detour.as_ref().and_then(|it| it.guard.clone());
        if let Some(publish) = &self.publish {
            publish(topology);
        }
    }
}

/// Stands between discovery and the event loops.
#[derive(Default)]
pub struct Steering(Mutex<State>);

impl Steering {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the detour.
    pub fn set(&self, detour: Detour) {
        let outline = |it: &Detour| (it.stage, it.master.clone(), it.guard.clone());
        let state = &mut *self.state();
        if state.detour.as_ref().map(outline) == Some(outline(&detour)) {
            return;
        }
        if state.stage.as_deref() != Some(&detour.stage) {
            state
                .earlier
                .extend(state.stage.replace(Arc::new(detour.stage)).as_ref().map(Arc::downgrade));
        }
        state.detour = Some(detour);
        state.publish();
    }

    /// Whether every client complies with the present stage.
    pub fn is_settled(&self) -> bool {
        let mut state = self.state();
        state.earlier.retain(|stage| stage.strong_count() > 0);
        state.earlier.is_empty()
    }

    /// Which of the source's clients are this router's connections.
    pub fn own_links(&self, clients: &[SocketAddr]) -> BTreeSet<SocketAddr> {
        let links = &mut self.state().links;
        let own: BTreeSet<SocketAddr> =
            clients.iter().copied().filter(|it| links.contains_key(it)).collect();
        links.retain(|addr, is_new| std::mem::take(is_new) || own.contains(addr));
        own
    }

    pub(super) fn publish_to(&self, publish: impl Fn(Topology) + Send + Sync + 'static) {
        self.state().publish = Some(Box::new(publish));
    }

    pub(super) fn discover(&self, topology: Topology) {
        let mut state = self.state();
        state.discovered = topology;
        state.publish();
    }

    /// The topology in force.
    pub(super) fn topology(&self) -> Topology {
        self.state().topology()
    }

    /// Whether the sentinels are not expected to know a master.
    pub(super) fn is_active(&self) -> bool {
        self.state().active().is_some()
    }

    /// See [`Detour::source`]; `None` for any other node.
    pub(super) fn source_at(&self, node: SocketAddr) -> Option<(String, Option<Arc<Tls>>)> {
        let state = self.state();
        state
            .detour
            .as_ref()
            .filter(|it| it.master.as_ref().is_some_and(|it| it.0 == node))?
            .source
            .clone()
    }

    pub(super) fn note_link(&self, node: SocketAddr, stream: &os::mio::net::TcpStream) {
        if let Some(Ok(local)) = self.source_at(node).map(|_| stream.local_addr()) {
            self.state().links.insert(local, true);
        }
    }
}
