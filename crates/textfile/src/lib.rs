//! The reader for text that people write: configuration, ACL, secret and command files.
//!
//! [`decode`] undoes how a file was saved (UTF-8 or UTF-16 by its byte order mark, and line endings). Characters that
//! only look like syntax, such as a non-breaking space, may be part of a password or a file name,
//! so callers follow one rule: a line that is valid as written keeps its meaning and gets a warning
//! ([`lookalike`]), and only an invalid line is retried after [`repair`]. A line goes through
//! [`redact`] before it appears in a diagnostic.
//!
//! Bytes that are not UTF-8 pass through unchanged. This crate opens no files.

mod duration;
mod encoding;
mod lookalikes;
mod secrets;
mod words;

pub use duration::TimeUnit;
pub use encoding::{DecodeError, decode, decode_stream, lines};
pub use lookalikes::{Lookalike, lookalike, repair, suspicious_value};
pub use secrets::{redact, redact_message};
pub use words::{Comment, strip_comment};

#[cfg(test)]
mod tests;
