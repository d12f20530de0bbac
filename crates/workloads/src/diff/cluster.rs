//! The scene of a node of a cluster: a second pair of servers in cluster mode, each alone with all slots.
//!
//! What clusters of several nodes do is not decided by one connection's commands; the end-to-end tests compare that.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::grammar::Grammar;
use super::session::{Session, show};
use super::tokens::Gen;
use crate::server::{Program, Server, free_port};
use crate::wire::{Client, Value, render};

/// Both servers in cluster mode, made when the scene is first played.
pub struct Nodes {
    clients: [Client; 2],
    grammar: Grammar,
    _servers: [Server; 2],
}

impl Nodes {
    /// Starts a node of each program.
    pub fn start(programs: &[Program; 2]) -> Result<Nodes> {
        let start = |program| {
            // Ten thousand above the port, where it would be, outgoing connections have theirs.
            let bus = free_port()?.to_string();
            let more = [("cluster-enabled", "yes"), ("cluster-require-full-coverage", "no")];
            Server::start(program, &[&more[..], &[("cluster-port", &bus)]].concat())
        };
        let servers = [start(&programs[0])?, start(&programs[1])?];
        let grammar = super::read_grammar(&programs[0], "tests/diff-cluster.txt", None)?;
        let mut clients = [servers[0].client()?, servers[1].client()?];
        for client in &mut clients {
            client.expect_ok(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"])?;
            wait_for_slots(client)?;
        }
        Ok(Nodes { clients, grammar, _servers: servers })
    }

    /// Begins with no keys and all slots.
    fn reset(&mut self) -> Result<()> {
        for client in &mut self.clients {
            client.expect_ok(&["RESET"])?;
            client.expect_ok(&["FLUSHALL"])?;
            for slot in SLOTS {
                client.call(&["CLUSTER", "ADDSLOTS", slot])?;
                client.call(&["CLUSTER", "SETSLOT", slot, "STABLE"])?;
            }
        }
        Ok(())
    }
}

/// The slots that commands of the grammar take away.
const SLOTS: [&str; 5] = ["0", "3300", "3301", "15495", "16383"];

/// A new node does not serve at once.
pub fn wait_for_slots(client: &mut Client) -> Result<()> {
    let until = Instant::now() + Duration::from_secs(20);
    let is_up =
        |info: &Value| info.bytes().is_some_and(|text| text.starts_with(b"cluster_state:ok"));
    while !is_up(&client.call(&["CLUSTER", "INFO"])?) {
        if Instant::now() > until {
            bail!("a node with all slots does not serve them");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Thirty commands to both nodes, one at a time: slots change between two turns of a server's loop.
pub fn node_of_a_cluster(session: &mut Session, random: &mut Gen) -> Result<()> {
    let mut nodes = match session.nodes.take() {
        Some(nodes) => nodes,
        None => Nodes::start(&session.programs).context("a pair of servers in cluster mode")?,
    };
    nodes.reset()?;
    let mut sent = Vec::new();
    for _ in 0..30 {
        let template = nodes.grammar.pick(random);
        let args = template.expand(random);
        let [a, b] = &mut nodes.clients;
        let (a, b) = (a.call(&args)?, b.call(&args)?);
        session.sent += 1;
        session.count(&args, &a);
        sent.push(show(&args));
        let fits = template.compare.equal(&a, &b)
            || session.exceptions.allow(&args, &template.compare.in_order(&a), &b);
        if !fits {
            let detail = format!(
                "a: {}\n    b: {}\n  commands:\n    {}",
                render(&a, 600),
                render(&b, 600),
                sent.join("\n    ")
            );
            let mut label: Vec<&[u8]> = vec![b"(cluster)"];
            label.extend(args.iter().map(Vec::as_slice));
            session.complain(&label, detail);
            break;
        }
    }
    session.nodes = Some(nodes);
    Ok(())
}
