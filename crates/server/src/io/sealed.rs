//! State files in JSON with a checksum, without which a changed digit would pass for a promise or an ID.
//!
//! The checksum is the first field, and covers the bytes after it. Older releases ignore it, and their files have none.

use runtime::state_file;
use std::io::ErrorKind;
use std::path::Path;
use structures::crc64::crc64;

const START: &str = "{\"checksum\":\"";

fn head(rest: &[u8]) -> String {
    format!("{START}{:016x}\",", crc64(rest))
}

/// Adds the checksum to an object that has fields.
pub fn seal(json: &str) -> Vec<u8> {
    let rest = json.strip_prefix('{').expect("state files are objects");
    (head(rest.as_bytes()) + rest).into_bytes()
}

/// False if the text has a checksum that does not fit.
pub fn is_intact(text: &[u8]) -> bool {
    let parts = text.trim_ascii_end().split_at_checked(head(b"").len());
    !text.starts_with(START.as_bytes())
        || parts.is_some_and(|(own, rest)| own == head(rest).as_bytes())
}

/// Reads a file, if it exists. An error continues the words "Cannot read the file".
pub fn read<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, String> {
    let text = match state_file::read_durably(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.map_err(|error| os::sys::reason(&error))?,
    };
    let value = parse(&text)?;
    if is_intact(&text) { Ok(Some(value)) } else { Err("its checksum is wrong".into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_byte_of_the_contents_is_noticed() {
        let json = r#"{"format":1,"promised":41}"#;
        let text = seal(json);
        assert!(
            is_intact(json.as_bytes())
                && is_intact(&text)
                && is_intact(&[&text[..], b"\r\n"].concat())
        );
        for at in START.len()..text.len() {
            let mut changed = text.clone();
            changed[at] ^= 1;
            assert!(!is_intact(&changed) && !is_intact(&text[..at]), "{at}");
        }
    }
}
