//! Text as the user wrote it: any bytes, and the two notations in which configuration files and
//! `CONFIG REWRITE` carry them.
//!
//! Passwords and paths need not be UTF-8, and a value that went through `String` would come back
//! changed from a rewrite; so a directive's text stays bytes until somebody shows it.
//!
//! Source: redis 7.0 `sds.c:sdssplitargs`, `sdscatrepr`, `sdssplitlen`, `util.c:string2ll`.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt;
use std::ops::Deref;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The value of a text directive. Reads as a byte slice.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text(Vec<u8>);

impl Text {
    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// As the name of a file or folder, byte for byte.
    pub fn as_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0))
    }

    /// The same; `None` if empty.
    pub fn non_empty_path(&self) -> Option<&Path> {
        (!self.0.is_empty()).then(|| self.as_path())
    }

    /// As text; bytes that are not UTF-8 become U+FFFD. Names of files go by [`Text::as_path`].
    pub fn to_str(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }

    /// `None` if empty, which for most directives means 'not set'.
    pub fn non_empty(&self) -> Option<&[u8]> {
        (!self.0.is_empty()).then_some(&self.0)
    }
}

impl Deref for Text {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Text {
        Text(text.as_bytes().to_vec())
    }
}

impl From<&[u8]> for Text {
    fn from(text: &[u8]) -> Text {
        Text(text.to_vec())
    }
}

impl From<Vec<u8>> for Text {
    fn from(text: Vec<u8>) -> Text {
        Text(text)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Text {
        Text(text.into_bytes())
    }
}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_str())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&resp::quote(&self.0))
    }
}

/// Whether C's `isspace` holds, the set that separates words.
pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

/// Cuts blanks as Redis does around a line: space, tab, CR, LF.
pub(crate) fn trim_line(mut line: &[u8]) -> &[u8] {
    let blank = |byte: u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
    while let [first, rest @ ..] = line {
        if !blank(*first) {
            break;
        }
        line = rest;
    }
    while let [rest @ .., last] = line {
        if !blank(*last) {
            break;
        }
        line = rest;
    }
    line
}

/// The words of a line, as [`resp::split_args`] reads them. `None` for unbalanced quotes.
pub fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    resp::split_args(line).ok()
}

/// Appends `text` in double quotes such that [`split_words`] gives it back.
pub fn push_quoted(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(resp::quote(text).as_bytes());
}

/// Joins words by one blank.
pub(crate) fn join(words: &[&[u8]]) -> Vec<u8> {
    words.join(&b' ')
}

/// Bytes for a message: not UTF-8 becomes U+FFFD.
pub(crate) fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}
