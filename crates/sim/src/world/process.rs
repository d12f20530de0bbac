//! What runs on a host, and how it starts.

use super::World;
use crate::HostId;
use role::Transition;
use server::data::config_file::{self, Composed, ConfigFile, Container};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The client port of every data node.
pub const NODE_PORT: u16 = 6379;
/// The port of every sentinel.
pub const SENTINEL_PORT: u16 = 26379;
/// The port of every router.
pub const ROUTER_PORT: u16 = 6400;
const CONFIG_FILE: &str = "/redoubt.conf";

/// What a host runs, and where its configuration comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// A data node with a file that CONFIG REWRITE updates.
    Node,
    /// A data node whose file is generated again at every start, so it forgets its role.
    NodeFromTemplate,
    /// A data node configured by arguments. The role file keeps its role.
    NodeFromArguments,
    /// A data node configured by a container's variables. The role file keeps its role.
    NodeInContainer,
    /// A sentinel with a file that it rewrites.
    Sentinel,
    /// A router. Its configuration is its arguments. Random faults of servers spare it.
    Router,
    /// `redoubt node`. Its configuration is its arguments. Only [`crate::machines`] gives it faults.
    Machine,
    /// Threads of a client.
    Client,
    /// Sends [`World::command`]s. Random faults spare it.
    Operator,
}

impl Program {
    /// The stem of the host name, and the third byte of the address.
    fn family(self) -> (&'static str, u8) {
        match self {
            Program::Sentinel => ("sentinel", 1),
            Program::Client => ("client", 2),
            Program::Operator => ("operator", 3),
            Program::Router => ("router", 4),
            Program::Machine => ("machine", 5),
            _ => ("node", 0),
        }
    }
}

/// What the world remembers about a host.
pub(crate) struct Machine {
    pub program: Program,
    /// The configuration as its owner wrote it.
    pub config: String,
    pub first_ip: IpAddr,
    pub is_outsider: bool,
    /// The end of the last [`super::Refusal`]; zero without any.
    pub refuses_until_us: u64,
    pub started_us: u64,
    /// When a fault last began or ended here.
    pub disturbed_us: u64,
    /// When the network last broke one of its connections.
    pub reset_us: u64,
    /// When processes were killed here or lost power.
    pub crashes_us: Vec<u64>,
    /// When a process last ended by itself.
    pub exited_us: u64,
    /// When the disk was last wiped or restored.
    pub disk_replaced_us: u64,
    /// Those of the latest process.
    pub transitions: Vec<(Transition, u64)>,
    expected_exit: i32,
}

impl World {
    /// Adds a host without starting it. Host `n` is named `node<n>`, `sentinel<n>` and so on.
    /// Data nodes get the addresses from 10.0.0.1 and sentinels those from 10.0.1.1.
    pub fn add(&mut self, program: Program, config: &str) -> HostId {
        let (stem, subnet) = program.family();
        let number =
            u8::try_from(self.hosts(program).len() + 1).expect("at most 255 hosts of a kind");
        let first_ip = Ipv4Addr::new(10, 0, subnet, number).into();
        let host = self.sim.add_host(&format!("{stem}{}", self.machines.len()), first_ip);
        self.machines.push(Machine {
            program,
            config: String::new(),
            first_ip,
            is_outsider: false,
            refuses_until_us: 0,
            started_us: 0,
            disturbed_us: 0,
            reset_us: 0,
            crashes_us: Vec::new(),
            exited_us: 0,
            disk_replaced_us: 0,
            transitions: Vec::new(),
            expected_exit: 0,
        });
        self.configure(host, config);
        self.checks.bus.is_sync |= crate::sync::may_have_record(config);
        if program == Program::Sentinel || config.contains("cluster-enabled yes") {
            self.sim.tap(host);
        }
        host
    }

    /// Starts a router for the sentinels, or without any for the cluster, with further arguments.
    pub fn add_router(&mut self, arguments: &str) -> HostId {
        let (option, sources) = match self.sentinels() {
            sentinels if sentinels.is_empty() => ("--cluster", self.nodes()),
            sentinels => ("--sentinel", sentinels),
        };
        let source = |host| format!("{option} {}:{} ", self.sim.name(host), self.addr(host).port());
        let sources: String = sources.into_iter().map(source).collect();
        let host = self.add(Program::Router, &(sources + arguments));
        self.start(host);
        host
    }

    /// Replaces the host's arguments or configuration file, for its next start.
    pub fn configure(&mut self, host: HostId, config: &str) {
        let base = match self.machines[host].program {
            Program::Sentinel => "",
            Program::Machine => return self.machines[host].config = config.into(),
            Program::Router => {
                self.machines[host].config = format!("--protected-mode no {config}");
                return;
            }
            // A scenario names its mode if it is about another one.
            _ => "enable-debug-command yes\nrepl-diskless-sync-delay 0\nreplication-mode async\n",
        };
        self.machines[host].config =
            format!("port {}\nprotected-mode no\n{base}{config}\n", self.addr(host).port());
        self.restore_config(host);
    }

    /// Puts the configuration file back as its owner wrote it.
    pub fn restore_config(&mut self, host: HostId) {
        if has_file(self.machines[host].program) {
            self.write_config(host, &self.machines[host].config.clone());
        }
    }

    /// Changes the owner's configuration and the file, which a rewrite may have changed since.
    pub fn edit_config(&mut self, host: HostId, edit: impl Fn(&str) -> String) {
        self.machines[host].config = edit(&self.machines[host].config);
        if has_file(self.machines[host].program) {
            self.write_config(host, &edit(&self.config_text(host)));
        }
    }

    /// The configuration file as it is now.
    pub fn config_text(&self, host: HostId) -> String {
        String::from_utf8_lossy(self.sim.disk(host).read_file(CONFIG_FILE).unwrap_or_default())
            .into_owned()
    }

    /// Overwrites the configuration file, as a rewrite would.
    pub fn write_config(&mut self, host: HostId, text: &str) {
        self.sim.disk(host).write_file(CONFIG_FILE, text.as_bytes());
    }

    /// Starts the host's server, unless it is alive.
    pub fn start(&mut self, host: HostId) {
        if self.sim.is_alive(host) {
            return;
        }
        let files = self.sim.disk(host).listing();
        self.disturb(host, &format!("starts at {} with [{files}]", self.sim.ip(host)));
        let machine = &mut self.machines[host];
        self.report.add_transitions(machine.transitions.drain(..));
        (machine.started_us, machine.expected_exit) = (self.sim.now_us(), 0);
        let (program, arguments) = (machine.program, machine.config.clone());
        if program == Program::NodeFromTemplate {
            self.restore_config(host);
        }
        let mut text = if has_file(program) { self.config_text(host) } else { arguments };
        if self.machines[host].refuses_until_us > 0 {
            text = super::outsiders::without_refusals(&text);
        }
        self.checks.started(host);
        let follower = self.follower_for(host);
        self.sim.spawn(host, "main", move || match program {
            Program::Machine => crate::machines::serve(&text, follower),
            _ => serve(program, text),
        });
    }

    /// Allows the current process to end with this code. Zero is always allowed.
    pub fn allow_exit(&mut self, host: HostId, code: i32) {
        self.machines[host].expected_exit = code;
    }

    pub(super) fn exited(&mut self, host: HostId, code: i32) {
        self.disturb(host, &format!("exits with code {code}"));
        self.machines[host].exited_us = self.now_us();
        if code != 0 && code != self.machines[host].expected_exit {
            self.violation(format!("{} exited with code {code}", self.sim.name(host)));
        }
    }

    pub(super) fn count_transitions(&mut self, host: HostId) {
        if matches!(self.machines[host].program, Program::Sentinel | Program::Machine) {
            return;
        }
        let Some(new) = self.node(host, |node| node.ha.role().transitions()) else { return };
        let demotions = |counts: &[(Transition, u64)]| {
            counts
                .iter()
                .find(|(name, _)| *name == Transition::Demoted)
                .map_or(0, |(_, count)| *count)
        };
        if demotions(&new) > demotions(&self.machines[host].transitions) {
            self.check_demotion(host);
        }
        self.machines[host].transitions = new;
    }

    /// The hosts of one kind. All data nodes are one kind.
    pub fn hosts(&self, like: Program) -> Vec<HostId> {
        (0..self.machines.len())
            .filter(|host| !self.machines[*host].is_outsider)
            .filter(|host| self.machines[*host].program.family().1 == like.family().1)
            .collect()
    }

    /// The hosts of data nodes.
    pub fn nodes(&self) -> Vec<HostId> {
        self.hosts(Program::Node)
    }

    /// The hosts of sentinels.
    pub fn sentinels(&self) -> Vec<HostId> {
        self.hosts(Program::Sentinel)
    }

    /// The hosts of data nodes and sentinels.
    pub fn servers(&self) -> Vec<HostId> {
        [self.nodes(), self.sentinels()].concat()
    }

    /// Where clients reach the host's server now.
    pub fn addr(&self, host: HostId) -> SocketAddr {
        let port = match self.machines[host].program {
            Program::Sentinel => SENTINEL_PORT,
            Program::Router => ROUTER_PORT,
            _ => NODE_PORT,
        };
        SocketAddr::new(self.sim.ip(host), port)
    }
}

fn has_file(program: Program) -> bool {
    matches!(program, Program::Node | Program::NodeFromTemplate | Program::Sentinel)
}

/// The simulator's counterpart of the binary's `main`.
fn serve(program: Program, text: String) {
    let instance = runtime::Instance::new("");
    if program == Program::Router {
        // A last `--password` stands for the environment variable.
        let (text, password) =
            text.split_once(" --password ").map_or((&*text, None), |it| (it.0, Some(it.1)));
        let options = <router::Options as clap::Parser>::try_parse_from(text.split_whitespace());
        let mut options = options.unwrap_or_else(|error| panic!("invalid arguments: {error}"));
        options.password = password.map(String::from);
        let code = runtime::process::run(|| router::start(instance, options));
        os::process::exit(code.unwrap_or_else(|why| panic!("{why}")).into());
    }
    let is_sentinel = program == Program::Sentinel;
    let mut loaded = config_file::load(text.as_bytes(), is_sentinel)
        .unwrap_or_else(|error| panic!("invalid configuration: {error}\n{text}"));
    loaded.config.dir = config::Text::from(os::folder().into_os_string().into_encoded_bytes());
    let composed = Composed { text: text.into_bytes(), ..Composed::default() };
    let mut file = ConfigFile::new(has_file(program).then(|| CONFIG_FILE.into()), composed, true);
    file.container = (program == Program::NodeInContainer).then(Container::default);
    let options = server::Options { loaded, file };
    let code = if is_sentinel {
        runtime::process::run(|| server::sentinel::start(instance, options))
    } else {
        runtime::process::run(|| server::data::start(instance, options))
    };
    os::process::exit(code.unwrap_or_else(server::Refusal::report).into());
}
