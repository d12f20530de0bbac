//! Binds the parts of an AOF to each other, so that an empty, shortened or older part is noticed.
//!
//! Each rewrite cuts the log, and draws an ID for that cut. Its base ends there, and a new incremental file begins there with
//! `#PART:<cut> <previous cut> <previous length>`. That file may follow only the base of the same cut or, until the rewrite has
//! ended, the incremental file that it describes. A base has the line too; an RDB has it as the auxiliary field [`AUX`].
//!
//! The line precedes the first checksum, where Redis and older releases skip any annotation. Their parts have the cut 0.

use super::padding::{data_len, read_range};
use super::{FileInfo, Manifest, Seal};
use crate::rdb::{DecodeOptions, Event, RdbReader, ReadOptions, begins_rdb};
use std::io::{self, Read, Seek};

/// The name of the auxiliary field. Its value is the line without its end.
pub const AUX: &[u8] = b"redoubt-part";
const PREFIX: &str = "#PART:";
/// Covers a timestamp and this line, or a checksum.
const EDGE_BYTES: u64 = 128;

/// What a part says of its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Where an incremental file begins, or a base ends.
    pub cut: u64,
    /// Where the preceding incremental file begins.
    pub previous: u64,
    /// That file's length.
    pub previous_len: u64,
}

impl Link {
    /// For a base, and for an incremental file that no other precedes.
    pub fn at(cut: u64) -> Link {
        Link { cut, ..Link::default() }
    }

    /// The line, with its end.
    pub fn line(self) -> String {
        format!("{PREFIX}{:016x} {:016x} {}\r\n", self.cut, self.previous, self.previous_len)
    }

    /// Reads [`Link::line`], with or without its end.
    pub fn parse(line: &[u8]) -> Option<Link> {
        let text = std::str::from_utf8(line).ok()?.trim_end();
        let mut words = text.strip_prefix(PREFIX)?.split(' ');
        let mut number = |radix| u64::from_str_radix(words.next()?, radix).ok();
        let link = Link { cut: number(16)?, previous: number(16)?, previous_len: number(10)? };
        (link.line().trim_end() == text).then_some(link)
    }
}

/// The beginning and end of a part.
#[derive(Clone, Copy)]
struct Edges {
    is_base: bool,
    link: Option<Link>,
    len: u64,
    /// It is a base of commands that has lost its final checksum.
    is_unfinished: bool,
}

impl Edges {
    fn read(mut file: impl Read + Seek, is_base: bool) -> io::Result<Edges> {
        let (is_rdb, len) = (begins_rdb(&mut file)?, data_len(&mut file)?);
        if is_rdb {
            file.rewind()?;
            return Ok(Edges { is_base, link: link_of_rdb(file), len, is_unfinished: false });
        }
        let head = read_range(&mut file, 0, len.min(EDGE_BYTES))?;
        let link = lines(&head).find(|line| !line.starts_with(b"#TS:")).and_then(Link::parse);
        let tail = read_range(&mut file, len.saturating_sub(EDGE_BYTES), len)?;
        let is_sealed = lines(&tail).next_back().and_then(Seal::parse).is_some();
        Ok(Edges { is_base, link, len, is_unfinished: is_base && link.is_some() && !is_sealed })
    }

    fn cut(&self) -> u64 {
        self.link.map_or(0, |link| link.cut)
    }

    fn precedes(&self, next: Link) -> bool {
        match self.is_base {
            true => self.cut() == next.cut && !self.is_unfinished,
            // An empty file has no line.
            false if next.previous_len == 0 => self.len == 0,
            false => self.cut() == next.previous && self.len >= next.previous_len,
        }
    }

    fn next(&self, new_cut: u64) -> Option<Link> {
        match self.is_base {
            true => (!self.is_unfinished).then(|| Link::at(self.cut())),
            false => Some(Link { cut: new_cut, previous: self.cut(), previous_len: self.len }),
        }
    }
}

fn lines(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

fn link_of_rdb(file: impl Read) -> Option<Link> {
    let decode = DecodeOptions { limits: structures::Limits::default() };
    let mut reader = RdbReader::new(file, ReadOptions { decode, checksum: false });
    loop {
        let Event::Aux { name, value } = reader.next_event().ok()? else { return None };
        if name == AUX {
            return Link::parse(value);
        }
    }
}

/// Parts that may be loaded together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    /// A part that a person has edited or replaced. The data then matches no replication offset.
    pub replaced: Option<String>,
    /// The line of the incremental file that grows, or the one that it needs if it is empty or missing.
    pub last: Option<Link>,
}

/// Checks that each part continues the one before it. `new_cut` is a random number for [`Chain::last`].
///
/// # Errors
/// Which part does not fit, and the remedy.
pub fn check<F: Read + Seek>(
    manifest: &Manifest,
    open: impl Fn(&FileInfo) -> io::Result<F>,
    new_cut: u64,
) -> Result<Chain, String> {
    let (mut chain, mut before) = (Chain::default(), None::<(String, Edges)>);
    for (index, info) in manifest.files().enumerate() {
        let name = info.name.escape_ascii().to_string();
        let part = open(info)
            .and_then(|file| Edges::read(file, index == 0 && manifest.base.is_some()))
            .map_err(|error| format!("Cannot read the AOF file {name}: {error}"))?;
        if part.len == 0 && name.ends_with(".base.rdb") {
            return Err(format!(
                "The AOF base {name} is empty, which no RDB is. Restore a good copy."
            ));
        }
        match (part.link.filter(|_| !part.is_base), &before) {
            (None, _) => {}
            (Some(link), Some((_, before))) if before.precedes(link) => {}
            (Some(_), Some((other, Edges { link: None, len: 1.., .. }))) => {
                chain.replaced = Some(other.clone());
            }
            (Some(_), _) => {
                let cause = before.map_or("the manifest lists no file before it".into(), |it| {
                    format!("{} is truncated or from another time", it.0)
                });
                return Err(format!(
                    "The data that precedes the AOF file {name} is missing: {cause}. Restore a good copy of the directory. To load \
                     it without that data, replace {name} with the output of `redoubt check-aof --plain`."
                ));
            }
        }
        chain.last = match part {
            Edges { is_base: true, .. } => part.next(new_cut),
            Edges { len: 0, .. } => before.and_then(|(_, before)| before.next(new_cut)),
            _ => part.link,
        };
        before = Some((name, part));
    }
    Ok(chain)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

    fn base(cut: u64) -> String {
        let mut text = format!("#TS:1\r\n{}{SET}", Link::at(cut).line()).into_bytes();
        Seal::of(&text).push_to(&mut text);
        String::from_utf8(text).unwrap()
    }

    fn incr(cut: u64, previous: u64, before: &str) -> String {
        Link { cut, previous, previous_len: before.len() as u64 }.line() + SET + SET
    }

    fn chain(has_base: bool, parts: &[&str]) -> Result<Chain, String> {
        let mut infos = (0..parts.len() as i64).map(|seq| FileInfo { name: b"part".into(), seq });
        let base = if has_base { infos.next() } else { None };
        let manifest = Manifest { base, incrs: infos.collect(), ..Manifest::default() };
        check(&manifest, |info| Ok(io::Cursor::new(parts[info.seq as usize])), 9)
    }

    #[test]
    fn only_the_parts_of_one_history_fit() {
        let (old, new, first) = (base(1), base(2), incr(1, 0, ""));
        let (second, after_empty) = (incr(2, 1, &first), incr(2, 1, ""));
        let good: [&[&str]; 5] = [
            &[&old, &first, &second],
            &[&new, &second],
            &[&old, "", &after_empty],
            &[SET, SET, &incr(2, 0, SET)],
            &[&old, SET],
        ];
        for parts in good {
            assert_eq!(chain(true, parts).unwrap().replaced, None, "{parts:?}");
        }
        let bad: [&[&str]; 6] = [
            &[&old, &second],
            &[&new, &first],
            &["", &first],
            &[&old[..old.find('*').unwrap()], &first],
            &[&old, "", &second],
            &[&old, first.strip_suffix(SET).unwrap(), &second],
        ];
        for parts in bad {
            assert!(chain(true, parts).unwrap_err().contains("from another time"), "{parts:?}");
        }
        assert!(chain(false, &[&first]).unwrap_err().contains("lists no file"));
        assert!(chain(true, &[SET, &first]).unwrap().replaced.is_some());
    }

    #[test]
    fn an_empty_last_part_gets_a_line_that_fits() {
        let (base, first) = (base(1), incr(1, 0, ""));
        for parts in [&[&base[..]][..], &[&base, &first], &[SET], &[SET, SET]] {
            let line = chain(true, &[parts, &[""]].concat()).unwrap().last.unwrap().line();
            assert_eq!(chain(true, &[parts, &[&line]].concat()).unwrap().replaced, None);
        }
    }
}
