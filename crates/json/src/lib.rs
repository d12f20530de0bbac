//! JSON documents, and the paths that select their parts. This crate knows no keys, commands or replies.
//!
//! A value of up to 4 KiB is one packed buffer. A larger array or object is a tree of shared nodes, whose leaves are such
//! buffers. Invariants:
//!
//! 1. A clone costs a reference count, and never sees a later change.
//! 2. A change copies one buffer and the shared nodes above it, whatever the document's size.
//! 3. No value nests deeper than [`DEPTH_MAX`], so the functions here may recurse.
//! 4. A method of [`Document`] that fails has changed nothing.

mod budget;
mod build;
mod cbor;
mod document;
mod edit;
mod error;
mod index;
mod narrow;
mod number;
mod packed;
mod parse;
mod path;
mod print;
mod seq;
#[cfg(test)]
mod tests;
mod upkeep;
mod value;
mod view;

pub use budget::{Budget, DEPTH_MAX, SIZE_MAX};
pub use document::{Condition, Document, Growth, Merged, Target};
pub use error::Error;
pub use narrow::Width;
pub use number::{Number, Operation};
pub use path::{Path, Step};
pub use print::{Printer, Stopped, Style};
pub use value::{Size, Value};
pub use view::{Kind, View};
