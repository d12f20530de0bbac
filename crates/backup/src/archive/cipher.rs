//! Encryption of an object: AES-256-GCM in chunks, under a key derived for that object.
//!
//! This is the STREAM construction: a chunk's nonce is its number and whether it is the last, so reordering and truncation
//! fail like any other change.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};

pub const MAGIC: [u8; 8] = *b"RDBTENC1";
const CHUNK: usize = 64 << 10;
const TAG: usize = 16;
const KEY_FILE_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;

/// The secret that an archive is encrypted with.
#[derive(Clone)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// Reads a key file. White space at its ends does not count, nor does the encoding of a key that is ASCII text.
    pub fn read(path: &Path) -> Result<Key> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(2 * *KEY_FILE_BYTES.end() as u64).read_to_end(&mut bytes))
            .with_context(|| format!("cannot read the key file {}", path.display()))?;
        Key::new(ascii_key(&bytes).unwrap_or(bytes).trim_ascii())
    }

    pub(crate) fn new(secret: &[u8]) -> Result<Key> {
        ensure!(
            KEY_FILE_BYTES.contains(&secret.len()),
            "a key file needs 32 to 4096 random bytes; `openssl rand -hex 32` makes one"
        );
        Ok(Key(secret.into()))
    }

    /// An object's cipher, and a value that tells a wrong key from damaged data.
    fn derive(&self, salt: &[u8]) -> (LessSafeKey, [u8; 32]) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let expand = |info: &[u8]| {
            let mut bytes = [0; 32];
            let filled = secret.expand(&[info], HKDF_SHA256).and_then(|okm| okm.fill(&mut bytes));
            filled.expect("that is the length of one hash");
            bytes
        };
        let key = UnboundKey::new(&AES_256_GCM, &expand(b"redoubt-backup data"));
        (LessSafeKey::new(key.expect("it has 256 bits")), expand(b"redoubt-backup check"))
    }
}

/// The one word of a key file that is ASCII text, however the file was saved.
///
/// This is part of the archive's format: a change would give some key file another key.
fn ascii_key(bytes: &[u8]) -> Option<Vec<u8>> {
    let from_utf16 = |order: fn([u8; 2]) -> u16| match bytes.as_chunks() {
        (units, []) => String::from_utf16(&Vec::from_iter(units.iter().copied().map(order))).ok(),
        _ => None,
    };
    let mut text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => from_utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => from_utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.into()).ok(),
    }?;
    // Padding, and the end-of-file mark that `copy` appends on Windows.
    while text.ends_with('\0') || text.ends_with("\n\x1a") {
        text.pop();
    }
    let lines = text.split(['\r', '\n']).map(|line| line.trim_start_matches('\u{feff}'));
    let word = Vec::from_iter(lines).join("\n").trim_ascii().as_bytes().to_vec();
    word.iter().all(u8::is_ascii_graphic).then_some(word)
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut bytes = [0; 12];
    bytes[3..11].copy_from_slice(&number.to_be_bytes());
    bytes[11] = is_last.into();
    Nonce::assume_unique_for_key(bytes)
}

/// Encrypts what is written, or passes it on if there is no key.
pub struct Encryptor<W> {
    output: W,
    cipher: Option<LessSafeKey>,
    chunk: Vec<u8>,
    number: u64,
}

impl<W: Write> Encryptor<W> {
    pub fn new(mut output: W, key: Option<&Key>) -> io::Result<Encryptor<W>> {
        let salt: [u8; 32] = crate::random_bytes();
        let derived = key.map(|key| key.derive(&salt));
        if let Some((_, check)) = &derived {
            output.write_all(&[&MAGIC[..], &salt, check].concat())?;
        }
        Ok(Encryptor { output, cipher: derived.map(|pair| pair.0), chunk: Vec::new(), number: 0 })
    }

    /// Only the last chunk is short, so it may be empty.
    fn seal(&mut self) -> io::Result<()> {
        let Some(cipher) = &self.cipher else { return Ok(()) };
        let nonce = nonce(self.number, self.chunk.len() < CHUNK);
        let sealed = cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.chunk);
        sealed.expect("a chunk is far below the cipher's limit");
        self.number += 1;
        self.output.write_all(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<W> {
        self.seal().map(|()| self.output)
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.cipher.is_none() {
            return self.output.write(bytes);
        }
        let count = bytes.len().min(CHUNK - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        if self.chunk.len() == CHUNK {
            self.seal()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decrypts what follows [`MAGIC`].
pub struct Decryptor<R> {
    input: R,
    cipher: LessSafeKey,
    chunk: io::Cursor<Vec<u8>>,
    number: u64,
    has_ended: bool,
}

impl<R: Read> Decryptor<R> {
    /// `None` if the object has another key.
    pub fn new(mut input: R, key: &Key) -> io::Result<Option<Decryptor<R>>> {
        let mut header = [0; 64];
        input.read_exact(&mut header)?;
        let (cipher, check) = key.derive(&header[..32]);
        let chunk = io::Cursor::default();
        let decryptor = Decryptor { input, cipher, chunk, number: 0, has_ended: false };
        Ok((check == header[32..]).then_some(decryptor))
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.position() == self.chunk.get_ref().len() as u64 && !self.has_ended {
            let mut chunk = std::mem::take(&mut self.chunk).into_inner();
            chunk.clear();
            self.input.by_ref().take((CHUNK + TAG) as u64).read_to_end(&mut chunk)?;
            let is_last = chunk.len() < CHUNK + TAG;
            let opened =
                self.cipher.open_in_place(nonce(self.number, is_last), Aad::empty(), &mut chunk);
            let length = opened.map_err(|_| io::Error::other("authentication failed"))?.len();
            chunk.truncate(length);
            (self.chunk, self.has_ended) = (io::Cursor::new(chunk), is_last);
            self.number += 1;
        }
        self.chunk.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::ascii_key;

    #[test]
    fn a_text_key_is_the_same_however_it_was_saved() {
        for text in [
            "key",
            " key\r\n",
            "\u{feff}key\r",
            "\u{feff}\n\u{feff}key\n\u{feff}",
            "key\r\n\x1a\0\0",
        ] {
            let wide = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
            for saved in [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                let saved: Vec<u8> = saved;
                assert_eq!(ascii_key(&saved).unwrap(), b"key", "{saved:?}");
            }
        }
        for binary in [&b"a\r\nb"[..], b"a\0b", b"key\x1a", b"\xff\xfek\0e", "cl\u{e9}".as_bytes()]
        {
            assert_eq!(ascii_key(binary), None, "{binary:?}");
        }
    }
}
