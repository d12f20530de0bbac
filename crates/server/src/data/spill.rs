//! Bytes that wait in a file, because memory is at a limit: those of a snapshot, those of a master's stream.
//!
//! The file lies in the working directory, and has no name any more once it is open.

use os::fs::{File, OpenOptions};
use os::privacy::Holds;
use std::io::{self, Read, Seek, SeekFrom, Write};
use structures::crc64::crc64;

/// A queue of pieces, each with its database.
pub struct Spill {
    name: &'static str,
    /// Database, length and checksum, then the bytes; made when the first piece comes.
    file: Option<File>,
    /// What waits lies between these offsets.
    start: u64,
    end: u64,
}

const HEAD: usize = 24;

/// The file is never synced, so nothing else tells of a write that the disk has failed.
fn checksum(db: u64, bytes: &[u8]) -> u64 {
    // Zeros alone have the CRC zero.
    !(db ^ crc64(bytes))
}

fn create(name: &str) -> io::Result<File> {
    let path = format!("temp-{name}-{}.spill", os::process::id());
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(Holds::Secrets.mode())
        .open(&path)?;
    os::fs::remove_file(&path)?;
    Ok(file)
}

impl Spill {
    /// An empty one. Its file has `name` in its own for a moment, so no other thread may use the same.
    pub fn new(name: &'static str) -> Spill {
        Spill { name, file: None, start: 0, end: 0 }
    }

    /// Nothing waits.
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Puts a piece behind the others. After an error they are still there, and this one is not.
    pub fn push(&mut self, db: u64, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(create(self.name)?),
        };
        file.seek(SeekFrom::Start(self.end))?;
        let head = [db, bytes.len() as u64, checksum(db, bytes)].map(u64::to_le_bytes);
        let written = file.write_all(head.as_flattened()).and_then(|()| file.write_all(bytes));
        written.inspect_err(|_| self.take_back(self.end))?;
        self.end += (HEAD + bytes.len()) as u64;
        Ok(())
    }

    /// Where the next piece goes: the size of the file.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Forgets the pieces since [`Spill::end`] said this; none was taken meanwhile.
    pub fn take_back(&mut self, end: u64) {
        self.end = end;
        // The disk may be full, and the append-only file needs it, too. Bytes that stay are written over.
        if let Some(file) = &self.file {
            let _ = file.set_len(end);
        }
    }

    /// Takes the oldest piece.
    pub fn pop(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let Some(file) = self.file.as_mut().filter(|_| self.start < self.end) else {
            return Ok(None);
        };
        file.seek(SeekFrom::Start(self.start))?;
        let mut head = [[0; 8]; HEAD / 8];
        file.read_exact(head.as_flattened_mut())?;
        let [db, len, sum] = head.map(u64::from_le_bytes);
        let mut bytes = vec![0; len.min(self.end - self.start - HEAD as u64) as usize];
        file.read_exact(&mut bytes)?;
        if len != bytes.len() as u64 || sum != checksum(db, &bytes) {
            return Err(io::Error::other("checksum mismatch in the spill file"));
        }
        self.start += HEAD as u64 + len;
        if self.start == self.end {
            self.start = 0;
            self.take_back(0);
        }
        Ok(Some((db, bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    #[test]
    fn what_the_disk_has_lost_is_an_error() {
        for (at, bytes) in [(0, &[0; HEAD][..]), (0, &[1]), (15, &[1]), (HEAD, &[0])] {
            let mut spill = Spill::new("lost");
            spill.push(0, b"a piece").unwrap();
            let file = spill.file.as_mut().unwrap();
            file.seek(SeekFrom::Start(at as u64)).unwrap();
            file.write_all(bytes).unwrap();
            assert!(spill.pop().is_err(), "{at}");
        }
    }

    #[test]
    fn a_spill_gives_back_what_it_got() {
        let (mut spill, mut model) = (Spill::new("model"), VecDeque::new());
        let mut prng = stdx::Prng::new(1);
        for n in 0..2000 {
            if prng.chance(50) {
                let piece = (prng.below(3), vec![n as u8; prng.below(9000) as usize]);
                spill.push(piece.0, &piece.1).unwrap();
                model.push_back(piece);
            } else {
                assert!(spill.pop().unwrap() == model.pop_front());
            }
            assert_eq!(spill.is_empty(), model.is_empty());
            let end = spill.end();
            spill.push(0, b"taken back").unwrap();
            spill.take_back(end);
            let on_disk = spill.file.as_ref().unwrap().metadata().unwrap().len();
            assert_eq!(on_disk, if model.is_empty() { 0 } else { end });
        }
    }
}
