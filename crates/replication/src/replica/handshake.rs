//! From the connection to the agreement on what follows: PING, AUTH, REPLCONF, PSYNC.
//!
//! PING goes first and alone. After its answer AUTH and all REPLCONFs go out together and their
//! answers are read in order; then PSYNC. Answers are lines; a peer that sends a longer one than
//! [`LINE_MAX`] is no Redis.
//!
//! Source: redis 7.0 `replication.c:syncWithMaster`, `slaveTryPartialResynchronization`.

use crate::LogLine;
use std::collections::VecDeque;

use stdx::{MonoMs, Routine, ViewAddrs, parse_u64};

use super::transfer::Transfer;
use super::{How, LinkId, RETRY_MS, ReplicaLink, ReplicaOutput, State};
use crate::event::printable;
use crate::master::{BESIDE, RDB_CAPA, SEEN_AT_GATEWAY};
use crate::replid::ReplId;

/// Longest answer line.
const LINE_MAX: usize = 16 * 1024;
/// The same for the group's settings. Changes are limited to 1 MiB, but configured users are not.
const SETTINGS_MAX: usize = 64 << 20;

/// For this long after its link was lost, a replica assumes that its master has restarted at most once.
const JUST_FOLLOWED_MS: u64 = 15_000;

/// The Valkey release whose RDB and stream this replica understands. To a replica that names none, Valkey sends RDB
/// version 11, and the full sync fails as soon as a hash field has a TTL.
const VALKEY_VERSION: &[u8] = b"9.1.0";

/// What a node says to `PSYNC … FAILOVER` that is a master.
const PROMOTED_ALREADY: &[u8] = b"-ERR PSYNC FAILOVER can't be sent to a master";

/// An answer that is still to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Ping,
    Auth,
    ListeningPort,
    IpAddress,
    Capa,
    Views,
    Settings,
    EmptyMaster,
    /// Whether it knows that it came back empty.
    SecondPing,
    HoldsData,
    Psync,
}

#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) last_io: MonoMs,
    line: Vec<u8>,
    expected: VecDeque<Expected>,
}

/// The REPLCONF that names what this replica can read on any connection, and `more`.
fn capabilities(more: impl IntoIterator<Item = &'static str>) -> Vec<&'static [u8]> {
    let all = ["eof", "psync2"].into_iter().chain(more);
    let all = all.chain([crate::TYPES_CAPA, crate::PREFIX_FLUSH_CAPA]);
    ["REPLCONF"].into_iter().chain(all.flat_map(|capa| ["capa", capa])).map(str::as_bytes).collect()
}

/// What stands behind the OK.
fn views_of_master(line: &[u8]) -> ViewAddrs {
    let text = line.strip_prefix(b"+OK ").unwrap_or_default();
    ViewAddrs::parse(&String::from_utf8_lossy(text))
}

impl ReplicaLink {
    pub(super) fn become_handshake(&mut self, now: MonoMs) {
        assert!(matches!(self.state, State::Connecting { .. }), "one handshake per connection");
        let expected = VecDeque::from([Expected::Ping]);
        self.state = State::Handshake(Handshake { last_io: now, line: Vec::new(), expected });
        self.send_command(&[b"PING"]);
    }

    /// Says whom to accept in the next handshake.
    pub fn expect_master(&mut self, expected: role::ExpectedMaster) {
        self.expected = Some(expected);
    }

    /// Says, before a handshake, whether this node may have keys. Without any it has nothing to keep from an empty master.
    pub fn set_has_keys(&mut self, has_keys: bool) {
        self.has_keys = has_keys;
        if !has_keys {
            self.empty_refused = 0;
        }
    }

    /// What the master has said about itself.
    pub fn introduction(&self) -> Option<role::Introduction> {
        self.introduction.clone()
    }

    /// Adds a capability of the node's own to the next handshakes.
    pub fn set_extra_capa(&mut self, capa: Option<&'static str>) {
        self.extra_capa = capa;
    }

    /// The group's settings as the master sent them in the last handshake, if it shares any.
    pub fn take_master_settings(&mut self) -> Option<Vec<u8>> {
        self.master_settings.take()
    }

    /// Checks the reply to the capabilities. Other makes of server say nothing, and are accepted.
    fn admits_master(&mut self, line: &[u8]) -> bool {
        let text = line.strip_prefix(b"+OK ").and_then(|text| str::from_utf8(text).ok());
        self.introduction = text.and_then(role::Introduction::parse);
        if let Some(binding) = self.binding {
            return self.admits_appointed(binding);
        }
        // A replica without a history has nothing to lose, and sentinels find it only through a master.
        let is_ordered = self.named == super::Named::OnPurpose || !self.can_continue;
        let both = self.expected.as_ref().zip(self.introduction.as_ref());
        let is_stranger =
            both.is_some_and(|(expected, master)| !expected.admits(master, is_ordered));
        if !std::mem::replace(&mut self.refuses_stranger, is_stranger) && is_stranger {
            let address = self.address();
            self.warning(format!(
                "The node at {address} is not this replica's master: another node has taken its address. The data \
                 here is kept. Outside a cluster, REPLICAOF makes this replica follow it anyway."
            ));
        }
        !is_stranger
    }

    /// Tells a master that has restarted from older data, so that it holds writes during the election.
    fn compare_with_master(&mut self, now: MonoMs) {
        let offset = self.log.offset();
        let may_replace =
            matches!(self.expected, Some(role::ExpectedMaster::Node { may_replace: true, .. }));
        // Only two replication ids are remembered, but offsets run on across them. They are comparable unless the
        // master has had time to start a history that this replica never saw.
        let just_followed = self.down_since.is_some_and(|at| now.since(at) < JUST_FOLLOWED_MS);
        let is_older = |(id, end): &(String, u64)| {
            *end < offset && (just_followed || self.log.ids().include(offset, id.as_bytes(), *end))
        };
        let restored = self.introduction.as_ref().and_then(|master| master.restored.as_ref());
        let is_ahead = may_replace
            && self.holds_copy
            && self.offers_history()
            && restored.is_some_and(is_older);
        self.ahead_until = is_ahead.then_some(now + role::HOLD_MS);
        if is_ahead {
            self.warning("The master has restarted from older data. This replica keeps its own and asks to take over.");
            self.send_command(&[b"REPLCONF", b"empty-master", offset.to_string().as_bytes()]);
            if let State::Handshake(handshake) = &mut self.state {
                handshake.expected.push_back(Expected::EmptyMaster);
            }
        }
    }

    fn send_command(&mut self, args: &[&[u8]]) {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, args);
        self.send(bytes);
    }

    /// Takes bytes up to the end of a line; returns the rest.
    pub(super) fn handshake_bytes(&mut self, now: MonoMs, mut bytes: Vec<u8>) -> Vec<u8> {
        let State::Handshake(handshake) = &mut self.state else {
            unreachable!("called in this state only")
        };
        handshake.last_io = now;
        let Some(end) = bytes.iter().position(|&b| b == b'\n') else {
            handshake.line.extend_from_slice(&bytes);
            let has_settings = handshake.expected.front() == Some(&Expected::Settings);
            if handshake.line.len() > if has_settings { SETTINGS_MAX } else { LINE_MAX } {
                self.warning("Unexpected oversized reply from master during SYNC handshake");
                self.handshake_failed(now);
            }
            return Vec::new();
        };
        let rest = bytes.split_off(end + 1);
        let mut line = std::mem::take(&mut handshake.line);
        line.extend_from_slice(&bytes[..end]);
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        self.handshake_line(now, &line);
        rest
    }

    fn handshake_line(&mut self, now: MonoMs, line: &[u8]) {
        let State::Handshake(handshake) = &mut self.state else { return };
        let Some(&expected) = handshake.expected.front() else {
            unreachable!("a handshake always waits for something")
        };
        if expected == Expected::Psync && line.is_empty() {
            return; // The master lives and is busy.
        }
        handshake.expected.pop_front();
        let is_error = line.first() == Some(&b'-');
        let shown = if expected == Expected::Settings && !is_error {
            String::new()
        } else {
            printable(line).to_string()
        };
        if expected == Expected::Capa {
            if !self.admits_master(line) {
                return self.handshake_failed(now);
            }
            if self.binding.is_none() {
                self.compare_with_master(now);
            }
        }
        match expected {
            Expected::Ping => return self.ping_answered(now, line, &shown),
            Expected::Psync => return self.psync_answered(now, line, &shown),
            Expected::Auth if is_error => {
                self.warning(format!("Unable to AUTH to MASTER: {shown}"));
                self.handshake_failed(now);
                return self.handover_stuck(now);
            }
            Expected::ListeningPort if is_error => self.notice(format!(
                "(Non critical) Master does not understand REPLCONF listening-port: {shown}"
            )),
            Expected::ListeningPort => self.tell_own_address(line),
            Expected::IpAddress if is_error => self.notice(format!(
                "(Non critical) Master does not understand REPLCONF ip-address: {shown}"
            )),
            Expected::Capa if line.ends_with(b"option: version") => {}
            Expected::Capa if is_error => self.notice(format!(
                "(Non critical) Master does not understand REPLCONF capa: {shown}"
            )),
            // It has stepped back for its replicas' data. A key that it has got since must not make them go.
            Expected::SecondPing if says_came_back_empty(line) => {
                self.empty_refused = self.empty_refused.max(1);
                return self.handshake_failed(now);
            }
            // So does a master of another kind.
            Expected::HoldsData if is_error => self.master_lacks = true,
            Expected::HoldsData => self.keeps_data = false,
            Expected::Settings if line.starts_with(b"-ERR") => {
                self.notice(
                    "The master does not share users and settings: this replica keeps its own.",
                );
            }
            Expected::Settings if is_error => {
                self.warning(format!("The master refuses to send the group's settings: {shown}"));
                self.handshake_failed(now);
                return self.handover_stuck(now);
            }
            Expected::Settings => self.master_settings = line.get(1..).map(<[u8]>::to_vec),
            // A master of another kind answers an error, which does no harm.
            Expected::Views => self.master_views = views_of_master(line),
            _ => {}
        }
        if matches!(&self.state, State::Handshake(h) if h.expected.is_empty()) {
            if self.ahead_until.is_some() {
                return self.handshake_failed(now);
            }
            self.send_psync();
        }
    }

    /// The master has seen us at its gateway, where it would not find us. If that is our gateway, too,
    /// we are in one network (two containers, of which one has gone by a published port of the host),
    /// and our own address leads to us.
    fn tell_own_address(&mut self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let seen = text.strip_prefix("+OK ").and_then(|t| t.strip_prefix(SEEN_AT_GATEWAY));
        let gateway = seen.and_then(|ip| ip.parse().ok());
        let shared = gateway.is_some_and(|ip| self.place.gateways.contains(&ip));
        let Some(ip) = self.place.ip.filter(|ip| shared && !ip.is_loopback()) else { return };
        if self.options.announce_ip.is_some() {
            return;
        }
        self.notice(format!(
            "The master sees this replica at its gateway's address: announcing {ip}"
        ));
        self.own_ip = Some(ip);
        self.send_command(&[b"REPLCONF", b"ip-address", ip.to_string().as_bytes()]);
        if let State::Handshake(handshake) = &mut self.state {
            handshake.expected.push_back(Expected::IpAddress);
        }
    }

    /// A master that loads takes no writes: the data here get no older meanwhile.
    fn note_loading(&mut self, now: MonoMs, is_loading: bool) {
        let before = std::mem::replace(&mut self.master_loaded_at, is_loading.then_some(now));
        if let (Some(before), Some(heard)) = (before.filter(|_| is_loading), &mut self.heard) {
            *heard = *heard + now.since(before).min(2 * super::RETRY_MS);
        }
    }

    fn ping_answered(&mut self, now: MonoMs, line: &[u8], shown: &str) {
        // A master that wants a password first is alive, too.
        let fine: [&[u8]; 4] = [b"+", b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted"];
        // A new shard's master serves only its peers, and this one has not logged in yet.
        let wants_login = self.options.masterauth.is_some()
            && line.starts_with(b"-LOADING")
            && line.ends_with(b"group-settings-peers.");
        // So is one that came back empty and was told so, for who is to obey it.
        let is_named = self.named == super::Named::OnPurpose;
        // And for who has nothing to lose: sentinels find a new replica only by its master.
        let is_blank = !self.has_keys || (!self.can_continue && !self.holds_copy);
        let is_obeyed = (is_named && line.starts_with(b"-READONLY"))
            || (is_blank && says_came_back_empty(line));
        self.was_answered = true;
        self.note_loading(now, line.starts_with(b"-LOADING") && !wants_login);
        if !is_obeyed && !wants_login && !fine.iter().any(|start| line.starts_with(start)) {
            if self.holds_copy && says_came_back_empty(line) {
                // Another replica has found that out; this one may have more to offer.
                self.empty_refused = self.empty_refused.max(1);
            }
            self.warning(format!("Error reply to PING from master: '{shown}'"));
            self.handshake_failed(now);
            return self.handover_stuck(now);
        }
        self.routine(
            Routine::AtStart,
            LogLine::notice("Master replied to PING, replication can continue..."),
        );
        self.own_ip = None;
        let mut expected = VecDeque::new();
        if let Some(password) = self.options.masterauth.clone() {
            let user = self.options.masteruser.clone();
            match user {
                Some(user) => self.send_command(&[b"AUTH", user.as_bytes(), &password]),
                None => self.send_command(&[b"AUTH", &password]),
            }
            expected.push_back(Expected::Auth);
        }
        let port = self.options.listening_port.to_string();
        self.send_command(&[b"REPLCONF", b"listening-port", port.as_bytes()]);
        expected.push_back(Expected::ListeningPort);
        if let Some(ip) = self.options.announce_ip.clone() {
            self.send_command(&[b"REPLCONF", b"ip-address", ip.as_bytes()]);
            expected.push_back(Expected::IpAddress);
        }
        let more = [
            Some(RDB_CAPA),
            Some(BESIDE),
            self.extra_capa,
            self.binding.is_some().then_some(super::MEMBER_CAPA),
            self.expected.is_some().then_some(super::IDENTITY_CAPA),
        ];
        let mut words = capabilities(more.into_iter().flatten());
        // Last: Redis refuses this option, after it has taken the ones before.
        words.extend([b"version", VALKEY_VERSION]);
        self.send_command(&words);
        expected.push_back(Expected::Capa);
        if let Some(views) = &self.options.views {
            let text = views.to_string();
            self.send_command(&[b"REPLCONF", b"announced-views", text.as_bytes()]);
            expected.push_back(Expected::Views);
        }
        self.master_settings = None;
        if self.options.group_settings {
            self.send_command(&[b"REPLCONF", b"group-settings", b"1"]);
            expected.push_back(Expected::Settings);
        }
        if self.empty_refused > 0 {
            // A master of our kind stops taking writes when it hears this; others answer an error,
            // which does no harm.
            let ours = self.log.offset().to_string();
            self.send_command(&[b"REPLCONF", b"empty-master", ours.as_bytes()]);
            expected.push_back(Expected::EmptyMaster);
        }
        // Without the password it has told nothing of itself.
        let was_mute = line.starts_with(b"-NOAUTH") && self.holds_copy && !is_named && !is_blank;
        if self.empty_refused > 0 || was_mute {
            self.send_command(&[b"PING"]);
            expected.push_back(Expected::SecondPing);
        }
        if self.keeps_data {
            let (id, ours) = (self.log.ids().replid, self.log.offset().to_string());
            self.send_command(&[b"REPLCONF", b"holds-data", id.as_bytes(), ours.as_bytes()]);
            expected.push_back(Expected::HoldsData);
        }
        if let State::Handshake(handshake) = &mut self.state {
            handshake.expected = expected;
        }
    }

    fn offers_history(&self) -> bool {
        self.can_continue && !self.lost_its_place
    }

    fn send_psync(&mut self) {
        let State::Handshake(handshake) = &mut self.state else { return };
        handshake.expected.push_back(Expected::Psync);
        let (id, argument) = if self.offers_history() {
            (self.log.ids().replid.to_string(), (self.log.offset() + 1).to_string())
        } else {
            ("?".to_owned(), "-1".to_owned())
        };
        if self.offers_history() {
            self.routine(
                Routine::AtStart,
                LogLine::notice(format!(
                    "Trying a partial resynchronization (request {id}:{argument})."
                )),
            );
        } else {
            self.routine(
                Routine::AtStart,
                LogLine::notice("Partial resynchronization not possible (no cached master)"),
            );
        }
        if let Some(handover) = &mut self.failover {
            handover.asked = true;
            return self.send_command(&[b"PSYNC", id.as_bytes(), argument.as_bytes(), b"FAILOVER"]);
        }
        self.send_command(&[b"PSYNC", id.as_bytes(), argument.as_bytes()]);
    }

    fn psync_answered(&mut self, now: MonoMs, line: &[u8], shown: &str) {
        if let Some(handover) = self.failover {
            if line.starts_with(b"+FULLRESYNC") || line.starts_with(b"+CONTINUE") {
                self.failover = None;
                self.outputs.push_back(ReplicaOutput::FailoverDone);
            } else if handover.second_try && line.starts_with(PROMOTED_ALREADY) {
                // The answer to the first request was lost, its effect was not.
                self.failover = None;
                self.outputs.push_back(ReplicaOutput::FailoverDone);
                return self.handshake_failed(now);
            } else {
                self.warning(format!("Unexpected reply to PSYNC from master: {shown}"));
                self.handshake_failed(now);
                return self.handover_failed("Failover target rejected psync request");
            }
        }
        if line.starts_with(b"+FULLRESYNC") {
            self.full_resync(now, line);
        } else if line.starts_with(b"+CONTINUE") {
            self.partial_resync(now, line);
        } else if line.starts_with(b"-NOMASTERLINK") || line.starts_with(b"-LOADING") {
            self.notice(format!(
                "Master is currently unable to PSYNC but should be in the future: {shown}"
            ));
            self.handshake_failed(now);
        } else {
            if line.starts_with(b"-ERR") {
                self.notice(format!(
                    "Master does not support PSYNC or is in error state (reply: {shown})"
                ));
            } else {
                self.warning(format!("Unexpected reply to PSYNC from master: {shown}"));
            }
            self.notice("Retrying with SYNC...");
            // Inline, for masters that are older than the other form.
            self.send(b"SYNC\r\n".to_vec());
            self.state = State::Transfer(Transfer::new(now, None, 0));
        }
    }

    fn full_resync(&mut self, now: MonoMs, line: &[u8]) {
        let mut words = line.split(|&b| b == b' ').skip(1);
        let replid = words.next().and_then(ReplId::parse);
        // Above that the offsets of the stream would leave what INFO and ACK can say.
        let offset = words.next().and_then(parse_u64).filter(|&o| o <= i64::MAX as u64 / 2);
        let (Some(replid), Some(offset)) = (replid, offset) else {
            self.warning("Master replied with wrong +FULLRESYNC syntax.");
            return self.handshake_failed(now);
        };
        self.notice(format!("Full resync from master: {replid}:{offset}"));
        self.state = State::Transfer(Transfer::new(now, Some(replid), offset));
        if words.next() == Some(BESIDE.as_bytes())
            && let Some(number) = words.next()
        {
            self.take_stream_beside(replid, offset, number);
        }
    }

    /// The master offers the stream over a connection of its own, for this one's `number`.
    fn take_stream_beside(&mut self, replid: ReplId, offset: u64, number: &[u8]) {
        let Some((host, port)) = self.master().map(|(host, port)| (host.to_owned(), port)) else {
            return;
        };
        let (mut hello, mut replies) = (Vec::new(), 0);
        let mut say = |words: &[&[u8]]| {
            resp::encode_command(&mut hello, words);
            replies += 1;
        };
        match (&self.options.masterauth, &self.options.masteruser) {
            (Some(password), Some(user)) => say(&[b"AUTH", user.as_bytes(), password]),
            (Some(password), None) => say(&[b"AUTH", password]),
            (None, _) => {}
        }
        let listening_port = self.options.listening_port.to_string();
        say(&[b"REPLCONF", b"listening-port", listening_port.as_bytes()]);
        let own_ip = self.own_ip.map(|ip| ip.to_string());
        if let Some(ip) = self.options.announce_ip.as_ref().or(own_ip.as_ref()) {
            say(&[b"REPLCONF", b"ip-address", ip.as_bytes()]);
        }
        if let Some(views) = &self.options.views {
            say(&[b"REPLCONF", b"announced-views", views.to_string().as_bytes()]);
        }
        say(&[&capabilities([])[..], &[BESIDE.as_bytes(), number]].concat());
        let (id, next) = (replid.to_string(), (offset + 1).to_string());
        let mut ask = Vec::new();
        resp::encode_command(&mut ask, &[b"PSYNC", id.as_bytes(), next.as_bytes()]);
        let link = self.link;
        self.outputs.push_back(ReplicaOutput::Beside { link, host, port, hello, replies, ask });
    }

    fn partial_resync(&mut self, now: MonoMs, line: &[u8]) {
        if !self.offers_history() {
            // It continues something that we never asked for.
            self.warning("Unexpected +CONTINUE from master: no history was offered");
            return self.handshake_failed(now);
        }
        self.notice("Successful partial resynchronization with master.");
        let id = line.get(b"+CONTINUE ".len()..).and_then(ReplId::parse);
        let changed = self.log.resume(id);
        if changed {
            let replid = self.log.ids().replid;
            self.routine(
                Routine::AtStart,
                LogLine::warning(format!("Master replication ID changed to {replid}")),
            );
            self.outputs.push_back(ReplicaOutput::DropReplicas);
        }
        self.routine(
            Routine::AtStart,
            LogLine::notice(
                "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.",
            ),
        );
        self.keeps_data = false;
        self.become_connected(now, false);
    }

    /// The target of a FAILOVER cannot be reached. Before it was asked nothing has happened yet;
    /// afterwards it may be the master, so it is asked again for as long as patience lasts.
    pub(super) fn handover_stuck(&mut self, now: MonoMs) {
        let Some(handover) = &mut self.failover else { return };
        if handover.asked {
            handover.second_try = true;
        } else {
            self.handover_failed("Failover target can't be reached");
        }
        self.handover_stuck_late(now);
    }

    pub(super) fn handover_stuck_late(&mut self, now: MonoMs) {
        if self.failover.is_some_and(|handover| handover.until <= now) {
            self.handover_failed("Failover target did not answer in time");
        }
    }

    fn handover_failed(&mut self, why: &'static str) {
        if self.failover.take().is_some() {
            self.outputs.push_back(ReplicaOutput::FailoverFailed { why });
        }
    }

    pub(super) fn handshake_timeout(&mut self, now: MonoMs) {
        self.warning("Timeout connecting to the MASTER...");
        self.outputs.push_back(ReplicaOutput::Close { link: self.link });
        self.connect(now, How::AfterFailure);
        self.handover_stuck(now);
    }

    pub(super) fn handshake_closed(&mut self, now: MonoMs, error: &str) {
        let error = if error.is_empty() { "Connection closed by peer" } else { error };
        self.warning(format!("Failed to read response from the server: {error}"));
        self.warning("Master did not respond to command during SYNC handshake");
        self.handshake_failed(now);
        self.handover_stuck(now);
    }

    /// Gives the attempt up; the next one follows after a pause.
    pub(super) fn handshake_failed(&mut self, now: MonoMs) {
        self.outputs.push_back(ReplicaOutput::Close { link: self.link });
        self.link = LinkId(self.link.0 + 1);
        self.state = State::Connect { at: now + RETRY_MS, how: How::First };
    }

    /// The own history cannot be offered any more.
    pub(super) fn forget_history(&mut self) {
        if self.can_continue {
            self.routine(
                Routine::AtStart,
                LogLine::notice("Discarding previously cached master state."),
            );
            self.can_continue = false;
        }
    }
}

fn says_came_back_empty(line: &[u8]) -> bool {
    line.strip_prefix(b"-")
        .is_some_and(|error| error.starts_with(super::CAME_BACK_EMPTY.as_bytes()))
}
