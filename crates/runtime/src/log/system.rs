//! The system log (`syslog-enabled`): every line of ours as one datagram, in the form of `syslog(3)`.
//!
//! A daemon that takes none is no reason to wait: then the line is in our own log only.
//!
//! Source: redis 7.0 `server.c:serverLogRaw`, RFC 3164 section 4.1.

use super::month;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

/// Where the daemon of this machine listens.
pub const DAEMON: &str = "/dev/log";

/// A way to the daemon.
#[derive(Debug)]
pub struct SystemLog {
    daemon: PathBuf,
    /// `syslog-ident`
    ident: String,
    facility: u8,
    socket: Option<UnixDatagram>,
}

impl SystemLog {
    /// Lines will say that they are from `ident`.
    pub fn new(daemon: &str, ident: &str, facility: u8) -> SystemLog {
        SystemLog { daemon: daemon.into(), ident: ident.into(), facility, socket: None }
    }

    /// Sends a line of one of our levels, said at this Unix second. False if the daemon runs, but has no space for it.
    pub fn send(&mut self, level: u8, secs: i64, text: &str) -> bool {
        let line = self.line(level, secs, text);
        // The second try is for a daemon that was started anew.
        for _ in 0..2 {
            if self.socket.is_none() {
                self.socket = connect(&self.daemon).ok();
            }
            let Some(socket) = &self.socket else { break };
            match socket.send(&line) {
                Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => self.socket = None,
                sent => return sent.is_ok(),
            }
        }
        true
    }

    fn line(&self, level: u8, secs: i64, text: &str) -> Vec<u8> {
        // LOG_DEBUG, LOG_INFO, LOG_NOTICE, LOG_WARNING.
        let severity = 7 - level.min(3);
        let tm = os::sys::local_tm(secs);
        let priority = self.facility * 8 + severity;
        let (ident, pid) = (&self.ident, std::process::id());
        format!(
            "<{priority}>{} {:2} {:02}:{:02}:{:02} {ident}[{pid}]: {text}",
            month(&tm),
            tm.day,
            tm.hour,
            tm.minute,
            tm.second
        )
        .into_bytes()
    }
}

fn connect(daemon: &std::path::Path) -> std::io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(daemon)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{DEBUG, NOTICE, WARNING};

    fn next(daemon: &UnixDatagram) -> String {
        let mut buffer = [0; 2000];
        let count = daemon.recv(&mut buffer).expect("a datagram");
        String::from_utf8_lossy(&buffer[..count]).into_owned()
    }

    #[test]
    fn lines_find_a_daemon_that_comes_late_or_again() {
        let path = std::env::temp_dir().join(format!("redoubt-syslog-{}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        let shown = path.to_str().expect("a path");
        let mut log = SystemLog::new(shown, "redis", 16);
        log.send(NOTICE, 0, "to nobody");
        for round in ["first", "second"] {
            let daemon = UnixDatagram::bind(&path).expect("a socket");
            daemon.set_read_timeout(Some(std::time::Duration::from_secs(10))).expect("a time-out");
            log.send(NOTICE, 0, round);
            let (line, pid) = (next(&daemon), std::process::id());
            assert!(
                line.starts_with("<133>") && line.ends_with(&format!(" redis[{pid}]: {round}"))
            );
            drop(daemon);
            std::fs::remove_file(&path).expect("the socket");
        }
    }

    #[test]
    fn a_daemon_that_stops_reading_costs_only_lines() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("log");
        let daemon = UnixDatagram::bind(&path).expect("a socket");
        let mut log = SystemLog::new(path.to_str().expect("a path"), "redis", 16);
        assert!((0..100_000).any(|_| !log.send(NOTICE, 0, "unread")));
        next(&daemon);
        assert!(log.send(NOTICE, 0, "after a read"));
    }

    #[test]
    fn levels_and_facilities_are_one_number() {
        let line = |facility, level| {
            let line = SystemLog::new(DAEMON, "x", facility).line(level, 1_700_000_000, "text");
            String::from_utf8(line).expect("text")
        };
        assert!(line(1, DEBUG).starts_with("<15>Nov 1"));
        assert!(line(23, WARNING).starts_with("<188>Nov 1"));
    }
}
