//! RESP2, RESP3 and inline requests: the bytes between a client and a server, in both directions.
//!
//! [`Decoder`] cuts requests out of a read buffer without copying, a [`Batch`] at a time where they come so; [`Reply`] writes answers in the
//! protocol version that the connection chose; [`Value`] and [`ReplyParser`] are the client's side,
//! used by Sentinel, the tools and the tests. Command names, sockets and limits per user are not
//! known here: the limits that depend on them come in as [`Limits`].

mod args;
mod decode;
mod encode;
pub mod info;
mod inline;
mod quota;
mod reply;
mod value;

pub use args::{Args, ArgsIter, OwnedArgs};
pub use decode::{Batch, Decoded, Decoder, Limits, ProtocolError};
pub use encode::{encode_command, push_array_len, push_bulk};
pub use inline::{UnbalancedQuotes, quote, split_args};
pub use quota::{FreeMemory, NoMemory, Quota};
pub use reply::{Protocol, Reply, ReplyMark};
pub use value::{ReplyParser, Value};

/// In place of AUTH's password, it asks for the login that the connection's certificate gives. It is no secret.
pub const BY_CERTIFICATE: &[u8] = b"\0certificate";
