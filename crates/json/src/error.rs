//! Why a document or a path is refused.

use crate::budget::{DEPTH_MAX, SIZE_MAX};
use std::fmt;

/// Why a document or a path is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The text or the CBOR is malformed. The message names the place.
    Syntax(Box<str>),
    /// Text is not UTF-8.
    Encoding,
    /// A path is malformed.
    Path {
        /// The byte of the path at which parsing stopped.
        at: usize,
        /// What may stand there.
        expected: &'static str,
    },
    /// A path is too long, or nests too deeply.
    LargePath,
    /// The result would nest deeper than [`DEPTH_MAX`].
    TooDeep,
    /// The result would exceed [`SIZE_MAX`].
    TooLarge,
    /// The paths need more steps than the [`Budget`](crate::Budget) has.
    TooMuchWork,
    /// A regular expression is malformed.
    BadPattern,
    /// A regular expression exceeds its limits.
    LargePattern,
    /// The budget's owner has refused memory.
    NoMemory,
    /// Only a path of names and single indexes can add a member.
    IndefinitePath,
    /// A new value's path ends in an index that the array lacks.
    NoSuchElement,
    /// An insertion lies outside the array.
    OutOfBounds,
    /// The result of integers does not fit an integer.
    Overflow,
    /// The result is infinite or undefined.
    NotANumber,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Syntax(message) => f.write_str(message),
            Error::Encoding => f.write_str("Couldn't parse as UTF-8 string"),
            Error::Path { at, expected } => {
                write!(f, "Error occurred at position {at} of the path: expected {expected}")
            }
            Error::LargePath => f.write_str(
                "a path may have at most 64 KiB, and 16 filters and parentheses within each other",
            ),
            Error::TooDeep => {
                write!(f, "recursion limit exceeded: a document nests at most {DEPTH_MAX} levels")
            }
            Error::TooLarge => write!(f, "a JSON document may have at most {} MiB", SIZE_MAX >> 20),
            Error::TooMuchWork => f.write_str("the path needs too many steps for this document"),
            Error::BadPattern => f.write_str("the path's regular expression is invalid"),
            Error::LargePattern => f.write_str("the path's regular expression is too large"),
            Error::NoMemory => f.write_str("not enough memory"),
            Error::IndefinitePath => f.write_str("wrong static path"),
            Error::NoSuchElement => f.write_str("array index out of range"),
            Error::OutOfBounds => f.write_str("index out of bounds"),
            Error::Overflow => f.write_str("numeric overflow"),
            Error::NotANumber => f.write_str("result is not a number"),
        }
    }
}

impl std::error::Error for Error {}
