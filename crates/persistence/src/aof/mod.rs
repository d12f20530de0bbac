//! The append-only file: the manifest that names its parts, the commands in them, and checksums
//! of our own on the lines that Redis skips.
//!
//! A part is a run of commands in multibulk form, with lines between them that begin with `#`:
//! `#TS:<Unix seconds>` (Redis 7.0, `aof-timestamp-enabled`) and ours, see [`seal`],
//! [`history`], [`link`], [`padding`], [`stream_end`] and [`unsynced`]. The base part may be an RDB instead.

pub mod history;
pub mod link;
pub mod manifest;
pub mod padding;
pub mod reader;
pub mod rewrite;
pub mod seal;
pub mod stream_end;
pub mod unsynced;

pub use history::{Difference, History, stream_command, stream_messages};
pub use link::Link;
pub use manifest::{FileInfo, Manifest, ManifestError, is_name_of_part};
pub use reader::{AofError, AofErrorKind, AofEvent, AofReader};
pub use rewrite::{commands_frame, draft_commands, draft_commands_of_parts, encode_commands};
pub use seal::Seal;
