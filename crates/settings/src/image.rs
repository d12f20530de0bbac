//! The group's users and directives as one value, and its text.
//!
//! ```text
//! redoubt-settings 1
//! stamp 1767225600 4 12 offset 88211
//! user "default" "on sanitize-payload #5e88… ~* &* +@all"
//! set "maxmemory" "104857600"
//! end
//! ```
//! A cluster adds `root "shard" "<shard ID>"`, and `library "<name>" "<code>"` for its functions.
//! The log, the handshake and the RDB have spaces in place of the line ends.

use cluster::NodeId;
use config::push_quoted;
use std::collections::BTreeMap;

const FORMAT: &str = "1";

/// Orders the changes of a group: the generation and epoch of the master's ballot, and a count.
pub type Stamp = [u64; 3];

/// Names an image in a cluster. Stamps compare only under one root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// See [`Image::root`].
    pub root: Option<NodeId>,
    /// See [`Image::stamp`].
    pub stamp: Stamp,
}

impl Version {
    /// Whether it is `other`, or a later one of the same root.
    pub fn covers(self, other: Version) -> bool {
        self.root == other.root && self.stamp >= other.stamp
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &[u8]) -> Option<Version> {
        let mut words = text.splitn(4, |byte| *byte == b'.');
        let mut number = || stdx::parse_u64(words.next()?);
        let stamp = [number()?, number()?, number()?];
        let root = match words.next()? {
            b"" => None,
            shard => Some(NodeId::parse(shard)?),
        };
        Some(Version { root, stamp })
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [generation, epoch, count] = self.stamp;
        write!(f, "{generation}.{epoch}.{count}.{}", self.root.as_ref().map_or("", NodeId::as_str))
    }
}

/// See the module's documentation.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// That of the last change.
    pub stamp: Stamp,
    /// The master's replication offset before that change.
    pub offset: u64,
    /// Every user's rules, as in ACL LIST. Passwords are hashes.
    pub users: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The shared directives that CONFIG SET has set.
    pub directives: BTreeMap<String, Vec<u8>>,
    /// In a cluster, the shard that changes the image.
    pub root: Option<NodeId>,
    /// In a cluster, the code of each function library.
    pub libraries: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Image {
    /// Its root and stamp.
    pub fn version(&self) -> Version {
        Version { root: self.root, stamp: self.stamp }
    }

    /// False while it is only a copy of some node's configuration.
    pub fn was_changed(&self) -> bool {
        self.stamp != Stamp::default()
    }

    /// The text of the file. Its checksum is a first entry for the default user, which older releases overwrite with the real one.
    pub fn to_file(&self) -> Vec<u8> {
        self.to_text(&format!("user default {}\n", self.checksum()))
    }

    fn checksum(&self) -> String {
        format!("checksum:{:016x}", structures::crc64::crc64(&self.to_line()))
    }

    fn to_text(&self, first_entry: &str) -> Vec<u8> {
        let ([generation, epoch, count], offset) = (self.stamp, self.offset);
        let head = format!(
            "redoubt-settings {FORMAT}\nstamp {generation} {epoch} {count} offset {offset}\n"
        );
        let mut text = (head + first_entry).into_bytes();
        let users = self.users.iter().map(|(name, rules)| ("user ", &name[..], rules));
        let directives =
            self.directives.iter().map(|(name, value)| ("set ", name.as_bytes(), value));
        let root = self.root.map(|shard| shard.bytes().to_vec());
        let root = root.iter().map(|shard| ("root ", &b"shard"[..], shard));
        let libraries = self.libraries.iter().map(|(name, code)| ("library ", &name[..], code));
        for (kind, name, value) in users.chain(directives).chain(root).chain(libraries) {
            text.extend_from_slice(kind.as_bytes());
            push_quoted(&mut text, name);
            text.push(b' ');
            push_quoted(&mut text, value);
            text.push(b'\n');
        }
        text.extend_from_slice(b"end\n");
        text
    }

    /// The text for the handshake, the RDB and the log.
    pub fn to_line(&self) -> Vec<u8> {
        self.to_text("").into_iter().map(|byte| if byte == b'\n' { b' ' } else { byte }).collect()
    }

    /// Reads either form.
    ///
    /// # Errors
    /// Why it cannot be used. The text is never quoted.
    pub fn parse(text: &[u8]) -> Result<Image, String> {
        const DAMAGED: &str = "it is damaged or truncated";
        let words = resp::split_args(text).map_err(|_| DAMAGED)?;
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        // Far enough below the maximum that counting on never overflows.
        let number = |word: &[u8]| stdx::parse_u64(word).filter(|n| *n < 1 << 62).ok_or(DAMAGED);
        let [b"redoubt-settings", format, rest @ ..] = &words[..] else {
            return Err(DAMAGED.into());
        };
        if *format != FORMAT.as_bytes() {
            return Err(format!(
                "it has format {}, and this release reads {FORMAT}",
                number(format)?
            ));
        }
        let [b"stamp", generation, epoch, count, b"offset", offset, entries @ .., b"end"] = rest
        else {
            return Err(DAMAGED.into());
        };
        let stamp = [number(generation)?, number(epoch)?, number(count)?];
        let mut image = Image { stamp, offset: number(offset)?, ..Image::default() };
        let (checksum, entries) = match entries {
            [b"user", b"default", sum, rest @ ..] if sum.starts_with(b"checksum:") => {
                (Some(*sum), rest)
            }
            _ => (None, entries),
        };
        for entry in entries.chunks(3) {
            match *entry {
                [b"user", name, rules] => image.users.insert(name.to_vec(), rules.to_vec()),
                [b"set", name, value] if name.iter().all(u8::is_ascii_graphic) => {
                    image.directives.insert(String::from_utf8_lossy(name).into(), value.to_vec())
                }
                [b"library", name, code] => image.libraries.insert(name.to_vec(), code.to_vec()),
                [b"root", b"shard", shard] => {
                    image.root = Some(NodeId::parse(shard).ok_or(DAMAGED)?);
                    None
                }
                _ => return Err(DAMAGED.into()),
            };
        }
        if checksum.is_some_and(|sum| sum != image.checksum().as_bytes()) {
            return Err(DAMAGED.into());
        }
        image.users.contains_key(&b"default"[..]).then_some(image).ok_or(DAMAGED.into())
    }
}

/// Reads arbitrary bytes as an image, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(data: &[u8]) {
    if let Some(version) = Version::parse(data) {
        assert_eq!(Version::parse(version.to_string().as_bytes()), Some(version));
    }
    let framed =
        [b"redoubt-settings 1 stamp 1 2 3 offset 4 user default on ", data, b" end"].concat();
    for image in [data, &framed].into_iter().filter_map(|text| Image::parse(text).ok()) {
        assert!(Image::parse(&image.to_file()) == Ok(image.clone()));
        assert!(Image::parse(&image.to_line()) == Ok(image));
    }
}
