//! The bus of a Redis Cluster: the process around the machine of the crate `cluster`.
//!
//! The machine itself belongs to the node, whose commands call it ([`node::ClusterSide`]). Here are its
//! file ([`file`]), its connections and timers ([`driver`]), what it wants of the data ([`data`]), and what
//! brings slots here ([`import`]).
//! Nothing here decides anything.

mod data;
mod driver;
mod file;
mod import;
mod login;
pub(crate) mod settings;
mod watch;

use crate::data::{random_hex, random_seed};
use crate::io::listen;
use crate::io::worker::Shared;
use crate::log::NOTICE;
use cluster::{Cluster, NodeId, Now, PersistToken};
use config::{Config, HostPort};
use driver::{Driver, News};
use file::NodesFile;
pub use login::{Logins, Members, Received};
use node::Node;
use os::mio::net::TcpListener;
use os::mio::{Poll, Waker};
use os::mpsc::channel;

use runtime::state_file::Writer;
use std::sync::Arc;

/// What `redoubt node --shards` decides for its cluster node.
#[derive(Clone)]
pub struct Managed {
    /// The node's ID, unless its file has one.
    pub id: NodeId,
    /// The same for its shard.
    pub shard: NodeId,
    /// The databases that routers spread.
    pub spread: std::collections::BTreeSet<u16>,
    /// The same as `--spread` takes it.
    pub spread_text: String,
    /// How long a master may be stuck in a command.
    pub error_grace_ms: u64,
    /// Who may use the bus.
    pub members: Arc<dyn Members>,
}

/// What is ready before the data are loaded.
pub struct Bus {
    poll: Poll,
    waker: Arc<Waker>,
    file: NodesFile,
    listeners: Vec<TcpListener>,
    master: Option<HostPort>,
    managed: Option<Managed>,
}

impl Bus {
    /// Locks and reads `nodes.conf`, opens the port of the bus, and makes the node one of a cluster.
    pub fn open(node: &Node, config: &Config, managed: Option<Managed>) -> Result<Bus, String> {
        let (poll, waker) = crate::io::poll_and_waker(driver::WAKE)?;
        let port = port(config)?;
        let (file, conf) = NodesFile::open(config.cluster_config_file.as_path())?;
        let listeners = listen::bus(config, port)?;
        if managed.is_none()
            && config.group_settings
            && !(config.tls_cluster && config.tls_auth_clients == config::TlsAuthClients::Yes)
        {
            crate::log::write(crate::log::WARNING, config::OPEN_BUS);
        }
        let mut options = node::cluster_options(config, random_seed(), random_id()?, random_id()?);
        if let Some(managed) = &managed {
            (options.myid, options.shard) = (managed.id, managed.shard);
            node.slots.shard_group.start(managed.spread.clone(), managed.spread_text.clone());
        }
        let now = node.base.now();
        let now = Now { mono: now.mono(), unix: now.unix() };
        let mut machine = Cluster::new(now, conf.as_ref(), options);
        if managed.is_some() {
            machine.manage();
        }
        let master = machine.master_address().map(|(host, port)| HostPort { host, port });
        node.slots.cluster.install(machine, {
            let waker = Arc::clone(&waker);
            Box::new(move || {
                // Fails only if the counter is full: then the driver is being woken already.
                let _ = waker.wake();
            })
        });
        Ok(Bus { poll, waker, file, listeners, master, managed })
    }

    /// Whom this node followed when it last ran.
    pub fn master(&self) -> Option<HostPort> {
        self.master.clone()
    }

    /// Starts the threads.
    pub fn spawn(self, shared: &Arc<Shared>) -> Result<(), String> {
        let Bus { poll, waker, file, listeners, managed, .. } = self;
        let (news, wait_news) = channel::<News>();
        let disk: Arc<Writer<PersistToken>> = Writer::new(file.path().to_path_buf());
        disk.spawn(|_| false, {
            let waker = Arc::clone(&waker);
            move |token, result| {
                let result = result.and_then(|()| file.hold());
                // The driver lives as long as the process.
                let _ = news.send(News { token, result });
                let _ = waker.wake();
            }
        })?;
        let (orders, wait_orders) = channel();
        runtime::spawn("cluster-data", {
            let shared = Arc::clone(shared);
            move || data::run(&shared, &wait_orders, &waker)
        })?;
        settings::spawn(shared)?;

        let driver =
            Driver::new(Arc::clone(shared), poll, listeners, managed, disk, wait_news, orders)?;
        runtime::spawn("cluster", move || driver.run())?;
        crate::log::write(NOTICE, "The cluster bus is listening");
        Ok(())
    }
}

/// The port of the bus.
pub fn port(config: &Config) -> Result<u16, String> {
    node::bus_port(config).ok_or_else(|| {
        format!(
            "The cluster bus port would be above 65535: choose a port up to {}, or a cluster-port.",
            u16::MAX - node::BUS_OFFSET
        )
    })
}

fn random_id() -> Result<NodeId, String> {
    NodeId::parse(random_hex(40).as_bytes())
        .ok_or_else(|| "could not generate a node ID".to_string())
}
