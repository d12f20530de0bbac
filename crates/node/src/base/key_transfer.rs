//! What MIGRATE sends to another server, and that server's answers.

use replication::commit::Copies;

/// What another server is to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Time for connecting, for sending, and for each answer.
    pub timeout_ms: u64,
    /// The command that comes first, if a password was given.
    pub auth: Option<Vec<u8>>,
    /// The database there.
    pub db: i64,
    /// One command for each key.
    pub commands: Vec<Vec<u8>>,
    /// In sync mode it leaves, like a reply, only when the members have these values.
    pub copies: Copies,
}

/// What has become of one command of a [`Parcel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Done.
    Taken,
    /// Refused, with this text.
    Refused(Vec<u8>),
    /// Nobody knows.
    Lost,
}

/// Why not all commands of a [`Parcel`] were answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// The name has no address, or nobody answered there in time.
    Connect,
    /// No connection, or it ended while the commands were sent.
    Write,
    /// The connection ended, or the time, before the answers had come.
    Read,
}

/// What has become of a [`Parcel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The answers in the order of the commands; those that are missing at the end are lost.
    pub answers: Vec<Answer>,
    /// Why some are.
    pub broken: Option<Broken>,
}
