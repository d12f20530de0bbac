//! A group's users and shared directives, as its master sends them. `docs/internals/group-settings.md` describes the image.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use resp::Args;

/// The RDB field that has the image, and the image's first word.
pub const NAME: &[u8] = b"redoubt-settings";
/// What precedes an image in a segment. Release 0.2.0 skips this command, and would fail at a new one.
const RECORD: [&[u8]; 3] = [b"CLUSTER", b"SYNCSLOTS", NAME];

/// The command to store for one of the stream, if that carries an image.
pub fn to_record<'a>(args: &Args<'a>) -> Option<[&'a [u8]; 4]> {
    let image = args.get(1).filter(|_| args.is(0, "ping"))?.strip_prefix(b"\xffs")?;
    image.starts_with(NAME).then(|| record(image))
}

/// The command that stores an image.
pub fn record(image: &[u8]) -> [&[u8]; 4] {
    [RECORD[0], RECORD[1], RECORD[2], image]
}

/// The image in a stored command.
pub fn from_record<'a>(args: &Args<'a>) -> Option<&'a [u8]> {
    args.get(3).filter(|_| args.iter().take(3).eq(RECORD))
}

#[derive(Clone, Default)]
pub struct Settings {
    /// Their rules, as in ACL LIST.
    pub users: BTreeMap<Vec<u8>, Vec<u8>>,
    pub directives: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Settings {
    pub fn parse(image: &[u8]) -> Result<Settings> {
        const UNKNOWN: &str = "this release cannot read the format of the users and settings";
        let words = resp::split_args(image).unwrap_or_default();
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let [NAME, b"1", b"stamp", _, _, _, b"offset", _, entries @ .., b"end"] = &words[..] else {
            bail!(UNKNOWN)
        };
        let mut settings = Settings::default();
        for entry in entries.chunks(3) {
            match *entry {
                [b"user", name, rules] => settings.users.insert(name.into(), rules.into()),
                [b"set", name, value] => settings.directives.insert(name.into(), value.into()),
                // A cluster's. Its functions are restored with the data.
                [b"root" | b"library", _, _] => None,
                _ => bail!(UNKNOWN),
            };
        }
        Ok(settings)
    }
}
