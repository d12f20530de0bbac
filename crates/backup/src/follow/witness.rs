//! A standby's view of the writer through a Redoubt master, which costs no request to the store.

use std::time::{Duration, Instant};

use topology::{Info, Link, Master, Options, text};

pub struct Witness {
    link: Link,
    /// The followers that read the master's stream, whatever archive they write.
    pub followers: u64,
    /// The last point that one has reported, in Unix seconds, and since when the master has shown it.
    pub report: (Option<i64>, Instant),
}

impl Witness {
    pub fn open(master: &Master, options: &Options) -> Option<Witness> {
        let mut link = master.open(options).ok()?;
        link.client.set_timeout(Duration::from_secs(1));
        Witness { link, followers: 0, report: (None, Instant::now()) }.refreshed()
    }

    /// `None` if it no longer answers as a master.
    pub fn refreshed(mut self) -> Option<Witness> {
        let info = Info::parse(&text(&self.link.client.call_ok(&["INFO", "replication"]).ok()?));
        self.followers = info.number("backup_followers").unwrap_or(0);
        let point = info.int("backup_newest_time");
        if point != self.report.0 {
            self.report = (point, Instant::now());
        }
        info.is_master().then_some(self)
    }

    /// Whether the master's only follower has reported a new point within `period`.
    pub fn shows_progress(&self, period: Duration) -> bool {
        self.followers == 1 && self.report.1.elapsed() < period
    }
}
