//! What the controller asks of its driver.

/// The driver takes them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Write a log line.
    Log(Level, String),
    /// Show these fields of the verdict in the roles' replies.
    Show(Vec<(&'static str, String)>),
    /// Whether the data node lets others go first in an election.
    SetImpaired(bool),
    /// Whether it keeps more of its log, for a machine that is away.
    ExtendBacklog(bool),
    /// Whether the client port is closed.
    SetIsolated(bool),
    /// For the sentinel of a plain group.
    Sentinel(SentinelAction),
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// `-`
    Verbose = 1,
    /// `*`
    Notice,
    /// `#`
    Warning,
}

/// See [`Action::Sentinel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentinelAction {
    /// Have another machine take over from this master.
    HandOver,
}
