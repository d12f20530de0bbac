//! The cluster as the manager reaches it: a connection to every node, and what each has said.

use super::nodes::{self, Node, ownership, show_slots};
use super::options::ClusterOptions;
use super::placement::Placed;
use super::say;
use crate::shell::Options;
use crate::shell::answer::Answer;
use crate::shell::tool::{Failure, Tool};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use topology::{Info, SyncStatus};

/// How long a node may answer that it loads its data.
const LOADS: Duration = Duration::from_secs(10);

/// Why a command ends.
#[derive(Debug)]
pub enum Stop {
    /// It was said already.
    Said,
    /// A line for standard error.
    Error(String),
}

impl From<Failure> for Stop {
    fn from(Failure(text): Failure) -> Stop {
        Stop::Error(text)
    }
}

/// Says what is wrong, in red, and ends the command.
pub fn stop(text: impl AsRef<str>) -> Stop {
    say::bad(text.as_ref());
    Stop::Said
}

/// True if the text of an error has these words in it.
pub fn contains(text: &[u8], words: &[u8]) -> bool {
    text.windows(words.len()).any(|part| part == words)
}

fn parse_info(answer: &Answer) -> Info {
    Info::parse(&String::from_utf8_lossy(answer.text().unwrap_or_default()))
}

/// Everything that was said on the command line.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// Password, TLS and so on, for every node.
    pub client: &'a Options,
    /// What is about the cluster.
    pub cluster: &'a ClusterOptions,
}

impl Call<'_> {
    /// How to reach another address with the same password.
    pub fn client_for(&self, host: &str, port: u16) -> Options {
        Options {
            host: host.to_owned(),
            port,
            socket: None,
            db: 0,
            protocol: None,
            ..self.client.clone()
        }
    }
}

/// A node that can be talked to.
pub struct Member {
    /// What it says of itself.
    pub node: Node,
    /// The connection to it.
    pub tool: Tool,
    /// All nodes as it sees them.
    pub view: Vec<Node>,
    /// Its INFO replication, its zone and its Redoubt version.
    pub info: Info,
    /// Its report on sync mode.
    pub sync: Option<SyncStatus>,
}

impl Member {
    /// Connects and asks; the error says what is wrong with the node.
    pub fn connect(call: &Call<'_>, host: &str, port: u16) -> Result<Member, Stop> {
        let mut tool = Tool::connect(&call.client_for(host, port))?;
        let address = format!("{host}:{port}");
        let info = tool.ask(&[b"INFO", b"cluster"])?;
        if let Answer::Error(text) = &info {
            return Err(stop(format!("[ERR] {address}: {}", String::from_utf8_lossy(text))));
        }
        if !info.text().is_some_and(|text| contains(text, b"cluster_enabled:1")) {
            return Err(stop(format!("[ERR] Node {address} is not configured as a cluster node.")));
        }
        let node = Node { host: host.to_owned(), port, ..Node::default() };
        let info = parse_info(&tool.ask(&[b"INFO", b"server"])?);
        let mut member = Member { node, tool, view: Vec::new(), info, sync: None };
        member.refresh()?;
        Ok(member)
    }

    /// Asks again how it sees the cluster. Its address stays the one that it was reached at.
    pub fn refresh(&mut self) -> Result<(), Stop> {
        let answer = self.ask(&["CLUSTER", "NODES"])?;
        self.view = nodes::parse(&String::from_utf8_lossy(answer.text().unwrap_or_default()));
        let Some(own) = self.view.iter().find(|node| node.is_myself) else {
            let address = self.node.address();
            return Err(stop(format!("[ERR] Node {address} did not report its node ID.")));
        };
        let (host, port) = (self.node.host.clone(), self.node.port);
        self.node = Node { host, port, ..own.clone() };
        let mut info = parse_info(&self.ask(&["INFO", "replication"])?);
        for name in ["availability_zone", "redoubt_version"] {
            info.0.0.extend(self.info.0.0.remove_entry(name));
        }
        (self.sync, self.info) = (info.sync(), info);
        Ok(())
    }

    /// Whether it runs Redoubt.
    pub fn is_redoubt(&self) -> bool {
        self.info.has("redoubt_version")
    }

    /// Whether it has `group-settings yes`.
    pub fn shares_settings(&self) -> bool {
        self.info.has("group_settings")
    }

    /// Where it runs. The host is the one that the cluster knows, since one host can have many names.
    pub fn placed(&self) -> Placed {
        let own = self.view.iter().find(|node| node.is_myself && !node.host.is_empty());
        let host = own.map(|node| node.host.clone()).or(self.tool.peer().map(|ip| ip.to_string()));
        let placed = Placed::new(&self.node, !self.node.slots.is_empty(), &self.info);
        Placed { host: host.unwrap_or(placed.host), ..placed }
    }

    /// Sends a command; an error in reply ends the manager's command. A replica that is just taking
    /// over its master's data gets a moment for that.
    pub fn ask(&mut self, words: &[&str]) -> Result<Answer, Stop> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let deadline = Instant::now() + LOADS;
        loop {
            match self.tool.ask(&words)? {
                Answer::Error(text)
                    if text.starts_with(b"LOADING") && Instant::now() < deadline =>
                {
                    std::thread::sleep(Duration::from_millis(50));
                }
                Answer::Error(text) => return Err(self.refused(&text)),
                answer => return Ok(answer),
            }
        }
    }

    /// Says that the node has answered an error.
    pub fn refused(&self, text: &[u8]) -> Stop {
        let text = String::from_utf8_lossy(text);
        stop(format!("Node {} replied with error:\n{}", self.node.address(), text.trim_end()))
    }

    /// Sends many commands before the first reply is awaited.
    pub fn ask_all(&mut self, commands: &[Vec<Vec<u8>>]) -> Result<Vec<Answer>, Stop> {
        // Both directions have room for so many, whoever is slow.
        const AT_ONCE: usize = 512;
        let mut answers = Vec::with_capacity(commands.len());
        for part in commands.chunks(AT_ONCE) {
            for words in part {
                let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                self.tool.send(&words)?;
            }
            for _ in part {
                answers.push(self.tool.receive()?);
            }
        }
        Ok(answers)
    }

    /// How many keys it holds in each of these slots.
    pub fn count_keys(&mut self, slots: &[u16]) -> Result<Vec<usize>, Stop> {
        let count = |slot: &u16| {
            vec![b"CLUSTER".to_vec(), b"COUNTKEYSINSLOT".to_vec(), slot.to_string().into_bytes()]
        };
        let commands: Vec<_> = slots.iter().map(count).collect();
        let answers = self.ask_all(&commands)?;
        answers
            .into_iter()
            .map(|answer| match answer {
                Answer::Integer(keys) => Ok(usize::try_from(keys).unwrap_or(0)),
                Answer::Error(text) => Err(self.refused(&text)),
                _ => Ok(0),
            })
            .collect()
    }

    /// True for a master.
    pub fn is_master(&self) -> bool {
        self.node.master.is_none()
    }

    /// How it is listed: what it is, its slots, whom it follows or who follows it.
    fn describe(&self, replicas: usize) -> String {
        let node = &self.node;
        let letter = if self.is_master() { 'M' } else { 'S' };
        let mut text = format!(
            "{letter}: {} {}\n   slots:{} ({} slots) {}",
            node.id,
            node.address(),
            show_slots(node.slots.iter().copied()),
            node.slots.len(),
            node.flags.join(",")
        );
        if let Some(master) = &node.master {
            text += &format!("\n   replicates {master}");
        } else if replicas > 0 {
            text += &format!("\n   {replicas} additional replica(s)");
        }
        text
    }
}

/// All nodes that can be reached; the one that was named comes first.
pub struct Group {
    /// The nodes.
    pub members: Vec<Member>,
    /// How many masters that may hold keys could not be reached.
    pub unreachable_masters: usize,
}

impl Group {
    /// Connects to a node, and to all that it knows. Who cannot be reached is named.
    pub fn connect(call: &Call<'_>, host: &str, port: u16) -> Result<Group, Stop> {
        let first = Member::connect(call, host, port)?;
        let others = first.view.clone();
        let mut group = Group { members: vec![first], unreachable_masters: 0 };
        let mut missing = Vec::new();
        for node in others.into_iter().filter(|node| !node.is_myself && !node.is("handshake")) {
            if !node.is("noaddr") {
                match Member::connect(call, &node.host, node.port) {
                    Ok(member) if member.node.id == node.id => {
                        group.members.push(member);
                        continue;
                    }
                    Ok(other) => eprintln!(
                        "Node {} answers at {}, where node {} was expected. It is left alone.",
                        other.node.id,
                        node.address(),
                        node.id
                    ),
                    Err(Stop::Error(text)) => {
                        eprintln!("{}", crate::shell::render::harmless(text.as_bytes()))
                    }
                    Err(_) => {}
                }
            }
            missing.push(node);
        }
        group.unreachable_masters =
            missing.iter().filter(|node| group.may_hold_keys(&node.id)).count();
        Ok(group)
    }

    /// Whether any member knows a node as an owner of slots or the target of a migration. A replaced master is neither.
    fn may_hold_keys(&self, id: &str) -> bool {
        self.members.iter().flat_map(|member| &member.view).any(|node| {
            (node.id == id && !node.slots.is_empty()) || node.migrating.values().any(|to| to == id)
        })
    }

    /// Asks every node again.
    pub fn refresh(&mut self) -> Result<(), Stop> {
        self.members.iter_mut().try_for_each(Member::refresh)
    }

    /// Indices of the masters.
    pub fn masters(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|&index| self.members[index].is_master()).collect()
    }

    /// Index of the node with this name.
    pub fn by_id(&self, id: &str) -> Option<usize> {
        self.members.iter().position(|member| member.node.id.eq_ignore_ascii_case(id))
    }

    /// The address of a member.
    pub fn address(&self, index: usize) -> String {
        self.members[index].node.address().to_string()
    }

    /// How many replicas follow the member.
    pub fn replicas_of(&self, index: usize) -> usize {
        let id = Some(&self.members[index].node.id);
        self.members.iter().filter(|member| member.node.master.as_ref() == id).count()
    }

    /// The members of this member's shard.
    pub fn shard(&self, index: usize) -> Vec<usize> {
        let shard = self.members[index].node.shard();
        (0..self.members.len()).filter(|&at| self.members[at].node.shard() == shard).collect()
    }

    /// Where each member runs.
    pub fn placement(&self) -> Vec<Placed> {
        self.members.iter().map(Member::placed).collect()
    }

    /// The master for a replica, but not `except`: the one with the fewest replicas, then with the fewest nodes in the
    /// replica's zone, and then on its host.
    pub fn master_for(&self, replica: &Member, except: Option<usize>) -> Option<usize> {
        let (nodes, replica) = (self.placement(), replica.placed());
        let others = self.masters().into_iter().filter(|&index| Some(index) != except);
        others.min_by_key(|&index| {
            let shard = self.shard(index);
            let near = |level: usize| {
                shard
                    .iter()
                    .filter(|&&at| nodes[at].domains()[level] == replica.domains()[level])
                    .count()
            };
            (shard.len(), near(0), near(1))
        })
    }

    /// A member as it is listed.
    pub fn describe(&self, index: usize) -> String {
        self.members[index].describe(self.replicas_of(index))
    }

    /// True if all nodes name the same owners.
    pub fn agrees(&self) -> bool {
        let mut views = self.members.iter().map(|member| ownership(&member.view));
        let first = views.next().unwrap_or_default();
        views.all(|view| view == first)
    }

    /// Slots that some node gives away or is given, and who: index, true for migrating.
    pub fn open_slots(&self) -> BTreeMap<u16, Vec<(usize, bool)>> {
        let mut open: BTreeMap<u16, Vec<(usize, bool)>> = BTreeMap::new();
        for (index, member) in self.members.iter().enumerate() {
            for slot in member.node.migrating.keys() {
                open.entry(*slot).or_default().push((index, true));
            }
            for slot in member.node.importing.keys() {
                open.entry(*slot).or_default().push((index, false));
            }
        }
        open
    }

    /// Sends a command to the member that no reply but an error matters of.
    pub fn tell(&mut self, index: usize, words: &[&str]) -> Result<(), Stop> {
        self.members[index].ask(words).map(|_| ())
    }
}
