//! Which lines of the grammar and of the exceptions count for which version of redis-server.
//!
//! A line `@ FROM..BELOW` says so for the lines behind it: `@ 7.4..` from 7.4 on, `@ ..7.2` before 7.2, `@ ..` for all.

use anyhow::{Context, Result};

use crate::server::Program;

/// Major and minor number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32);

impl Version {
    /// What a program says of itself.
    pub fn of(program: &Program) -> Result<Version> {
        let line = program.version()?;
        let (_, number) = line.split_once("v=").with_context(|| format!("no version: {line}"))?;
        Version::parse(number)
    }

    fn parse(text: &str) -> Result<Version> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten().with_context(|| format!("no version: {text}"));
        Ok(Version(next()?, next()?))
    }

    /// The text with empty lines for those that do not count, so that all keep their numbers.
    pub fn select(self, text: &str) -> Result<String> {
        let (mut selected, mut counts) = (String::new(), true);
        for line in text.lines() {
            match line.strip_prefix("@ ") {
                Some(range) => counts = self.is_in(range)?,
                None if counts => selected.push_str(line),
                None => {}
            }
            selected.push('\n');
        }
        Ok(selected)
    }

    fn is_in(self, range: &str) -> Result<bool> {
        let (from, below) = range.split_once("..").with_context(|| format!("no range: {range}"))?;
        Ok((from.is_empty() || Version::parse(from)? <= self)
            && (below.is_empty() || self < Version::parse(below)?))
    }
}

#[cfg(test)]
mod tests {
    use super::Version;

    #[test]
    fn lines_count_within_their_range_and_keep_their_place() {
        let text = "all\n@ ..7.2\nold\n@ 7.2..8.0\nnew\n@ ..\nend\n";
        assert_eq!(Version(7, 0).select(text).unwrap(), "all\n\nold\n\n\n\nend\n");
        assert_eq!(Version(7, 2).select(text).unwrap(), "all\n\n\n\nnew\n\nend\n");
        assert_eq!(Version(8, 0).select(text).unwrap(), "all\n\n\n\n\n\nend\n");
        assert!(Version(7, 0).select("@ 7").is_err() && Version(7, 0).select("@ x..").is_err());
    }
}
