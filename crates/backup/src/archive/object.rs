//! What every object has around its contents: a label, LZ4 with a checksum, and optionally encryption.
//!
//! The label names the format, the archive and the object, so that one from elsewhere is recognized. It is a skippable
//! LZ4 frame, so `lz4 -d` unpacks an unencrypted object.

use std::io::{self, Read, Write};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::cipher::{Decryptor, Encryptor, Key, MAGIC};

pub const FORMAT: &str = "1";
/// That of an index with earlier series. Release 0.2.0 must refuse it, since it would delete their objects.
pub const FORMAT_WITH_SERIES: &str = "2";
const PROGRAM: &str = "redoubt-backup";
const SKIPPABLE_FRAME: [u8; 4] = 0x184D_2A5B_u32.to_le_bytes();
const LZ4_FRAME: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const LABEL_BYTES_MAX: u32 = 1024;

/// Takes an object's contents.
pub struct Packer<W: Write>(FrameEncoder<Encryptor<W>>);

impl<W: Write> Packer<W> {
    pub fn new(
        output: W,
        key: Option<&Key>,
        format: &str,
        archive: &str,
        name: &str,
    ) -> io::Result<Packer<W>> {
        let mut output = Encryptor::new(output, key)?;
        let label = format!("{PROGRAM} {format} {archive} {name}");
        let length = (label.len() as u32).to_le_bytes();
        output.write_all(&[&SKIPPABLE_FRAME, &length, label.as_bytes()].concat())?;
        let frame = FrameInfo::new().block_size(BlockSize::Max256KB).content_checksum(true);
        Ok(Packer(FrameEncoder::with_frame_info(frame, output)))
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    pub fn finish(self) -> io::Result<W> {
        self.0.finish()?.finish()
    }
}

/// A whole object.
pub fn pack(
    contents: &[u8],
    key: Option<&Key>,
    format: &str,
    archive: &str,
    name: &str,
) -> io::Result<Bytes> {
    let mut packer = Packer::new(Vec::new(), key, format, archive, name)?;
    packer.write(contents)?;
    Ok(packer.finish()?.into_boxed_slice().into())
}

/// Returns the archive ID in an object's label, and its contents. The checksum is compared when they are read to the end.
pub fn unpack<'a, R: Read + 'a>(
    mut input: R,
    key: Option<&Key>,
    name: &str,
) -> Result<(String, impl Read + use<'a, R>)> {
    let mut head = [0; 8];
    input.read_exact(&mut head).context("it is truncated")?;
    let mut input: Box<dyn Read + 'a> = match (head == MAGIC, key) {
        (true, Some(key)) => {
            let decryptor = Decryptor::new(input, key)?;
            let mut decryptor = decryptor.context("it was encrypted with another key")?;
            decryptor.read_exact(&mut head)?;
            Box::new(decryptor)
        }
        (true, None) => bail!("it is encrypted; give --key-file"),
        (false, Some(_)) => bail!("it is not encrypted, but --key-file was given"),
        (false, None) => Box::new(input),
    };
    let length = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
    ensure!(head[..4] == SKIPPABLE_FRAME && length <= LABEL_BYTES_MAX, "it has no backup label");
    let mut label = vec![0; length as usize];
    input.read_exact(&mut label).context("it is truncated")?;
    let label = String::from_utf8_lossy(&label).replace(char::is_control, "?");
    let archive = match label.split(' ').collect::<Vec<_>>()[..] {
        [PROGRAM, FORMAT | FORMAT_WITH_SERIES, archive, own_name] => {
            ensure!(own_name == name, "its label names it {own_name}");
            archive.to_owned()
        }
        [PROGRAM, format, ..] if format != FORMAT => {
            bail!(
                "it has format {format}, and this version of Redoubt reads up to format {FORMAT_WITH_SERIES}"
            )
        }
        _ => bail!("it has no backup label"),
    };
    // The decoder would take a missing frame for empty contents.
    let mut magic = [0; 4];
    input.read_exact(&mut magic).context("it is truncated")?;
    ensure!(magic == LZ4_FRAME, "it is damaged");
    Ok((archive, FrameDecoder::new(io::Cursor::new(magic).chain(input))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], key: Option<&Key>) -> Result<Vec<u8>> {
        let (archive, mut contents) = unpack(bytes, key, "name")?;
        ensure!(archive == "id");
        let mut all = Vec::new();
        contents.read_to_end(&mut all)?;
        Ok(all)
    }

    fn noise(length: usize) -> Vec<u8> {
        let mut prng = stdx::Prng::new(length as u64);
        (0..length).map(|_| prng.next_u64() as u8).collect()
    }

    #[test]
    fn any_changed_or_missing_byte_gives_an_error_or_the_same_contents() {
        let (key, contents) = (Key::new(&[7; 32]).unwrap(), noise(100));
        for key in [None, Some(&key)] {
            let packed = pack(&contents, key, FORMAT, "id", "name").unwrap();
            assert_eq!(read(&packed, key).unwrap(), contents);
            for at in 0..packed.len() {
                assert!(read(&packed[..at], key).is_err(), "cut at {at}");
                let mut changed = packed.to_vec();
                changed[at] ^= 1;
                // The checksum is that of the contents, which may have several encodings.
                let is_harmless = |found: Vec<u8>| key.is_none() && found == contents;
                assert!(read(&changed, key).map_or(true, is_harmless), "changed at {at}");
            }
        }
    }

    #[test]
    fn encrypted_objects_may_end_anywhere_in_a_chunk() {
        let key = Key::new(&[7; 32]).unwrap();
        for length in (65_470..65_520).chain([0, 200_000]) {
            let contents = noise(length);
            let packed = pack(&contents, Some(&key), FORMAT, "id", "name").unwrap();
            assert_eq!(read(&packed, Some(&key)).unwrap(), contents);
        }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let [key, other] = [7, 8].map(|byte| Key::new(&[byte; 32]).unwrap());
        let error = |bytes: &[u8], key| read(bytes, key).unwrap_err().to_string();
        let secret = pack(b"x", Some(&key), FORMAT, "id", "name").unwrap();
        assert!(error(&secret, None).contains("give --key-file"));
        assert!(error(&secret, Some(&other)).contains("another key"));
        let mut plain = pack(b"x", None, FORMAT, "id", "name").unwrap().to_vec();
        assert!(error(&plain, Some(&key)).contains("not encrypted"));
        assert!(
            error(&pack(b"x", None, FORMAT, "id", "other").unwrap(), None)
                .contains("names it other")
        );
        plain[8 + PROGRAM.len() + 1] = b'3';
        assert!(error(&plain, None).contains("format 3"));
    }
}
