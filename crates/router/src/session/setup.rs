//! The router's own commands on a link: checking the node, and restoring the client's state.
//!
//! The checks use HELLO, which every user may run. An address is not an identity, so the node must also have an ID that the topology
//! expects there. Redoubt confirms that before any login. Other servers are asked as soon as they allow it.
//!
//! On a channel the handshake has confirmed the ID already. A new client's setup then goes out at once, with its login or first reads
//! after it. They have no effect, and their replies count only if the setup succeeds, so a new client costs no extra exchange.

use super::identity::NO_RECEIVER;
use super::lease::{self, Step};
use super::link::{Expected, Health, Link, SETUP_MS};
use super::{Context, Session, source};
use crate::command::Kind;
use crate::{frame, replay};
use keyspace::Database;
use resp::Protocol;

const DENIED: &str = "DENIED The router is running in protected mode and the node needs no password, so only clients on the \
    loopback interface are accepted. Set a password on the nodes, or start the router with --protected-mode no.";

/// A new link tells a Redoubt node the age of a client that is at least so old. The first link of most clients need not.
const AGE_MS: u64 = 100;

/// What the reply to one of these commands is good for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    /// Identifies the router to a Redoubt node, which confirms its ID. Other servers answer with a syntax error.
    Announce,
    /// Names the selected database. Only a Redoubt node of a cluster accepts it.
    Database,
    /// Shows whether the node needs a login, or else its role.
    Probe,
    /// On a socket it must succeed before anything else is sent: Redis 8.8 may not answer a failed AUTH inside a pipeline.
    Login,
    /// Shows the ID of a node that has not confirmed it.
    Identify,
    /// Selects the protocol and shows the role.
    Verify,
    /// Shows the role, if the login before it has succeeded.
    Role,
    /// Must succeed.
    Restore,
    /// The same for CLIENT TRACKING on another shard than the one that has answered the client.
    Tracking,
    /// Any number of commands that restore subscriptions. The subscriber reads their replies.
    Feed,
    /// The same for changes of subscriptions, which requests need not wait for.
    Changes,
    /// Loads a script that the client relies on.
    Script,
    /// Loads a script that the group has logged, in case the group has lost its cache.
    LoggedScript,
    /// Asks a shard for a script's source.
    ScriptSource,
    Replay(Step),
    Ignore,
}

/// Holds back a link's setup commands until the reply that they depend on.
#[derive(Default)]
pub struct Gate {
    is_closed: bool,
    /// Each with the age that [`Link::send_own`] has given it, if any.
    waiting: Vec<(Setup, Vec<u8>, Option<u64>)>,
    /// The topology has IDs for the node, and they have not been compared yet.
    is_unidentified: bool,
    /// The node is known to be the expected Redoubt, so the gate never closes.
    is_confirmed: bool,
}

impl Gate {
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Whether the waiting commands would do no harm after a failed login. Redoubt answers such a login inside a pipeline.
    fn may_follow_login(&self) -> bool {
        self.waiting.iter().all(|(setup, ..)| {
            matches!(setup, Setup::Login | Setup::Restore | Setup::Verify | Setup::Ignore)
        })
    }

    /// Drops the waiting commands of one kind.
    pub(super) fn cancel(&mut self, setup: Setup) {
        self.waiting.retain(|(other, ..)| *other != setup);
    }
}

impl Link {
    pub(super) fn send_setup(&mut self, setup: Setup, bytes: &[u8]) {
        self.send_or_hold(setup, bytes, None);
    }

    /// Sends a command that the client's present user may not be allowed. A Redoubt node does not blame that user for it, and runs it
    /// anyway for a router that it trusts. `age_ms` says how long ago a node has accepted what the command rests on.
    pub(super) fn send_own(&mut self, setup: Setup, bytes: &[u8], age_ms: u64) {
        self.send_or_hold(setup, bytes, Some(age_ms));
    }

    /// Tells a Redoubt node that the next command is the router's own.
    pub(super) fn mark_own(&mut self, age_ms: u64) {
        if self.is_channel || self.offer.is_some() {
            self.send_setup(Setup::Ignore, &lease::command("OWN", &[age_ms]));
        }
    }

    fn send_or_hold(&mut self, setup: Setup, bytes: &[u8], own_age_ms: Option<u64>) {
        if self.gate.is_closed {
            return self.gate.waiting.push((setup, bytes.to_vec(), own_age_ms));
        }
        if let Some(age_ms) = own_age_ms {
            self.mark_own(age_ms);
        }
        self.write(bytes);
        self.needs_header = true;
        self.expected.push_back(Expected::Setup(setup));
        self.gate.is_closed = !self.gate.is_confirmed
            && matches!(setup, Setup::Probe | Setup::Login | Setup::Identify);
    }

    /// Checks the node's identity as far as this reply allows, and sends what has waited for it. False if the node may be a stranger.
    fn pass_gate(&mut self, cx: &Context, setup: Setup, reply: &[u8]) -> bool {
        let gate = &mut self.gate;
        // Without proof, only the sources vouch for the node.
        let is_vouched_for = !cx.topology.is_down(self.node);
        match (setup, frame::is_error(reply)) {
            (Setup::Announce, true) => return !reply.starts_with(b"-WRONGNODE"),
            (Setup::Announce, false) => gate.is_unidentified = false,
            (Setup::Probe, true) if gate.is_unidentified && !is_vouched_for => return false,
            (Setup::Identify, true) if !is_vouched_for => return false,
            (Setup::Identify, false) => {
                let text = String::from_utf8_lossy(frame::string(reply).unwrap_or_default());
                let info = topology::Info::parse(&text);
                let shown = [&text, info.get("run_id"), info.get("redoubt_node_id")];
                if !cx.topology.ids(self.node).any(|id| shown.contains(&id)) {
                    return false;
                }
            }
            (Setup::Probe | Setup::Login | Setup::Verify, false) if gate.is_unidentified => {
                gate.is_unidentified = false;
                let words = if cx.settings.shape.is_cluster() {
                    ["CLUSTER", "MYID"]
                } else {
                    ["INFO", "server"]
                };
                gate.waiting.insert(0, (Setup::Identify, frame::command(words), None));
            }
            _ => {}
        }
        if self.expected.is_empty() {
            self.open_gate();
        }
        true
    }

    fn open_gate(&mut self) {
        let sends_all =
            self.is_channel && !self.gate.is_unidentified && self.gate.may_follow_login();
        self.gate.is_closed = false;
        for (setup, bytes, own_age_ms) in std::mem::take(&mut self.gate.waiting) {
            self.send_or_hold(setup, &bytes, own_age_ms);
            self.gate.is_closed &= !sends_all;
        }
    }

    /// Follows the client's first login, where that is safe in a pipeline.
    pub(super) fn ask_role(&mut self) {
        if self.gate.is_confirmed {
            self.send_setup(Setup::Role, b"*1\r\n$5\r\nHELLO\r\n");
        }
    }

    /// Names the client's database, unless the node knows it.
    #[inline]
    pub(super) fn follow_database(&mut self, cx: &Context, database: Database, number: u16) {
        if self.knows_databases && self.database_number != Some(number) {
            self.name_database(cx, Setup::Restore, database, number);
        }
    }

    fn name_database(&mut self, cx: &Context, setup: Setup, database: Database, number: u16) {
        let name = match database {
            Database::Spread if cx.settings.shape.has_shards() => format!("SPREAD:{number}"),
            _ if cx.settings.shape.has_shards() => format!("WHOLE:{number}"),
            Database::Spread => "SPREAD".into(),
            Database::Pinned(number) => number.to_string(),
        };
        (self.database, self.database_number) = (database, Some(number));
        self.send_setup(setup, &frame::command(["ROUTER", "DATABASE", &name]));
    }

    pub(super) fn verify(&mut self, protocol: Protocol) {
        let version = if protocol == Protocol::Resp3 { "3" } else { "2" };
        self.send_setup(Setup::Verify, &frame::command(["HELLO", version]));
    }
}

impl Session {
    /// A new link has a channel whose handshake is complete. True if the session needs a step.
    pub fn confirm_link(&mut self, cx: &Context, at: usize) -> bool {
        let link = &mut self.links[at];
        // A request in flight cannot time out before its link does.
        let is_confirmed = cx.settings.hold_timeout_ms >= SETUP_MS
            && !cx.topology.is_down(link.node)
            && !(self.has_lost_link || self.is_guarded)
            && (cx.settings.shape.is_cluster() || !self.state.subscriber.is_active())
            && link.gate.may_follow_login();
        if is_confirmed {
            (link.gate.is_confirmed, link.gate.is_unidentified) = (true, false);
            link.open_gate();
        }
        is_confirmed
    }

    /// Whether a request may be sent before its link's setup is answered.
    pub(super) fn may_follow_setup(&self, number: usize, at: usize) -> bool {
        let (request, link) = (&self.queue[number], &self.links[at]);
        link.gate.is_confirmed
            && link.health == Health::Connecting
            && link.database_number.is_none_or(|number| number == self.state.database)
            && self.state.tracking.is_none()
            && matches!(
                request.traits.kind,
                Kind::Auth | Kind::Hello | Kind::Select | Kind::Setting | Kind::Plain
            )
            && !(request.traits.is_write || request.traits.may_block)
            && !(request.is_replay || request.needs_help || request.is_correction)
    }

    pub(super) fn start_setup(&mut self, cx: &Context, at: usize) {
        let link = &mut self.links[at];
        let ids = cx.topology.ids(link.node).collect::<Vec<_>>().join(",");
        link.gate.is_unidentified = !ids.is_empty();
        let expected = ["EXPECT", &ids].into_iter().filter(|_| !ids.is_empty());
        link.send_setup(
            Setup::Announce,
            &frame::command(topology::ROUTER_HELLO.into_iter().chain(expected)),
        );
        if cx.settings.shape.is_cluster() {
            link.name_database(cx, Setup::Database, link.database, self.state.database);
        }
        self.identity.claim(link);
        link.ask_for_offer(cx, &self.broken);
        let (link, state) = (&mut self.links[at], &self.state);
        link.send_setup(Setup::Probe, &frame::command(["HELLO", "2"]));
        if link.is_check && self.nodes_need_login == Some(false) {
            return;
        }
        if let Some(login) = &state.login {
            link.send_setup(
                Setup::Login,
                source::translate_login(cx, login, false).as_ref().unwrap_or(login),
            );
        }
        for command in state.settings() {
            link.send_own(Setup::Restore, command, 0);
        }
        if state.login.is_some() || state.protocol == Protocol::Resp3 {
            link.verify(state.protocol);
        }
        self.scripts.restore(cx, link);
    }

    /// The rest of the setup in a group. It depends on the node's offer, so it joins the commands at the gate when the probe returns.
    fn finish_setup(&mut self, cx: &Context, at: usize) {
        if self.state.subscriber.is_active() {
            self.state.subscriber.start_feed(cx, &self.links[at]);
            self.serve_subscriber(cx);
        }
        self.identity.invalidate_redirected(self.state.cache(), &mut self.links[at]);
        let link = &mut self.links[at];
        if let Some(command) = &self.state.caching {
            link.send_own(Setup::Restore, command, 0);
        }
        if self.state.transaction.is_some() {
            link.send_own(Setup::Restore, &frame::command(["MULTI"]), 0);
        }
    }

    /// Opens the links that a client needs even while it sends nothing.
    pub(super) fn restore(&mut self, cx: &Context) {
        let has_old_link = || !cx.settings.shape.is_cluster() && !self.links.is_empty();
        if !self.needs_restore || self.is_closed || has_old_link() {
            return;
        }
        self.closed_by.take_if(|node| !cx.topology.is_master(*node));
        if let Some(node) = self.closed_by {
            self.open_link(cx, node);
        }
        self.check_broken_link(cx);
        let mut is_complete = true;
        let tracks_all = self.state.tracking.as_ref().is_some_and(|tracking| tracking.is_broadcast);
        if tracks_all || self.identity.must_be_listed(self.state.cache()) {
            for node in cx.topology.live_masters() {
                is_complete &= self.link_to(cx, node).is_some();
            }
        }
        if self.must_return && self.links.is_empty() {
            is_complete &= self.link_for(cx, None).is_some() || !self.links.is_empty();
        }
        self.needs_restore = !is_complete;
    }

    /// Makes a client that a former master has listed connect to a present one, even if it is idle. False if it has no need to.
    pub fn begin_return(&mut self, cx: &Context) -> bool {
        self.must_return = self.is_away(cx);
        self.needs_restore |= self.must_return;
        self.must_return
    }

    /// Whether the masters would leave the client or one of its subscriptions out of a count.
    pub fn is_away(&self, cx: &Context) -> bool {
        let was_listed = self.has_lost_link || self.links.iter().any(|link| link.has_served);
        let lists = |link: &Link| link.has_served && cx.topology.is_master(link.node);
        let is_there = || self.links.iter().any(lists) && self.state.subscriber.is_counted(cx);
        was_listed && !(self.is_closed || self.input_ended_at.is_some() || is_there())
    }

    pub(super) fn on_setup_reply(&mut self, cx: &Context, at: usize, setup: Setup, reply: &[u8]) {
        let is_check = self.links[at].is_check;
        let error = frame::error(reply).map(String::from_utf8_lossy);
        let needs_login = self.nodes_need_login;
        let is_transient = |error: &str| {
            replay::refusal(Kind::Plain, reply).is_some()
                || error.starts_with("BUSY ")
                // The commands of an open transaction are queued again, which a master refuses until its disk works.
                || error.starts_with("MISCONF ")
                || (error.starts_with("ERR max number of clients") && needs_login.is_some())
        };
        let mut is_usable = true;
        match (setup, error.as_deref()) {
            // A node that is loading its data would later serve without the script. One that says NOREPLICAS has kept it.
            (Setup::Script | Setup::LoggedScript, Some(error))
                if self.links[at].health == Health::Connecting =>
            {
                is_usable = error.starts_with("NOREPLICAS")
                    || replay::refusal(Kind::Plain, reply).is_none();
            }
            (Setup::Ignore | Setup::Script | Setup::LoggedScript, _) => {}
            (Setup::ScriptSource, _) => super::scripts::on_source(cx, reply),
            (Setup::Restore, Some(error)) if error.starts_with(NO_RECEIVER) => {
                is_usable = false;
                if let Err(why) = self.identity.await_receiver(cx.now) {
                    self.halt(cx, why);
                }
            }
            (Setup::Database, Some(error)) if error.starts_with("LAYOUT") => {
                self.fail(error.to_owned())
            }
            (Setup::Database, Some(error))
                if cx.settings.shape.has_shards() && is_transient(error) =>
            {
                is_usable = false
            }
            (Setup::Database, Some(_)) if cx.settings.shape.has_shards() => self.fail(
                "ERR The router has --spread, which needs the nodes of `redoubt node --shards`"
                    .into(),
            ),
            (Setup::Database, _) => self.links[at].knows_databases = error.is_none(),
            (Setup::Identify | Setup::Restore, Some(error))
                if error.starts_with("BUSY ")
                    && cx.settings.shape.is_cluster()
                    && self.queue.kills() =>
            {
                self.links[at].lacks_state = true
            }
            (Setup::Replay(step), _) => is_usable = self.on_replay_reply(cx, at, step, reply),
            (_, Some(error)) if is_transient(error) => is_usable = false,
            (Setup::Identify, _) => {}
            (Setup::Role, Some(error)) if error.starts_with("NOAUTH") => {}

            (Setup::Announce, Some(error))
                if ["NOAUTH", "ERR Syntax", "WRONGNODE"]
                    .iter()
                    .any(|code| error.starts_with(code)) => {}
            (Setup::Probe, Some(error)) if error.starts_with("NOAUTH") => {
                self.nodes_need_login = Some(true)
            }
            (_, Some(_)) if is_check => self.is_closed = true,
            (_, Some(error)) => self.fail(error.to_owned()),
            (Setup::Probe, None) if self.is_guarded && !source::needs_login(cx) => {
                self.fail(DENIED.into())
            }
            (Setup::Probe | Setup::Verify | Setup::Role, None) => {
                is_usable = frame::field(reply, "role").and_then(frame::string) == Some(b"master");
                if setup == Setup::Probe {
                    self.nodes_need_login = Some(source::needs_login(cx));
                    self.links[at].needs_no_login = true;
                }
            }
            (Setup::Announce, None) => {
                let age_ms = self.connected_at.map_or(0, |at| cx.now.since(at));
                if age_ms >= AGE_MS {
                    self.links[at].send_setup(Setup::Ignore, &lease::command("AGE", &[age_ms]));
                }
            }
            (Setup::Tracking, None) if self.identity.resume_tracking(self.state.cache()) => {
                self.invalidate_cache()
            }
            (_, None) => {}
        }
        if setup == Setup::Probe
            && is_usable
            && !(is_check || self.is_closed || cx.settings.shape.is_cluster())
        {
            self.finish_setup(cx, at);
        }
        let link = &mut self.links[at];
        if is_usable && !self.is_closed && !link.pass_gate(cx, setup, reply) {
            self.warning = Some(format!("{} does not have the expected node's ID", link.node));
            is_usable = false;
        }
        if !is_usable {
            (link.health, self.wants_refresh) = (Health::Broken, true);
        } else if link.health == Health::Connecting
            && !matches!(link.awaited().next(), Some(Expected::Setup(_)))
        {
            (link.health, link.has_served) = (Health::Serving, true);
            self.is_closed |= is_check;
            self.must_return = false;
            // Only now is it certain that the node will queue these, and not run them.
            let transaction =
                self.state.transaction.iter().filter(|_| !cx.settings.shape.is_cluster());
            for (_, args) in transaction.flat_map(|transaction| &transaction.queued) {
                link.send_setup(Setup::Restore, &frame::command(args.as_args().iter()));
            }
            if self.identity.resume_tracking(self.state.cache()) {
                self.invalidate_cache();
            }
        }
    }
}
