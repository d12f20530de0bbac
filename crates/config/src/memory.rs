//! The values of `maxmemory` and `eviction-databases`.

use crate::directives::{Config, Directive};
use crate::value::{Origin, Value, format_memory, line, one, parse_memory};

/// `maxmemory`. CONFIG GET shows bytes, which tools expect, and CONFIG REWRITE keeps a percentage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Maxmemory {
    /// The limit; 0 = none. For a percentage it is 0 until [`Maxmemory::resolve`].
    pub bytes: u64,
    percent: Option<u8>,
}

impl Maxmemory {
    /// A fixed limit.
    pub fn bytes(bytes: u64) -> Maxmemory {
        Maxmemory { bytes, percent: None }
    }

    /// A share of the container's or machine's memory, from 1 to 100.
    pub fn percent(percent: u8) -> Maxmemory {
        Maxmemory { bytes: 0, percent: Some(percent) }
    }

    /// Applies a percentage to the memory that the process may have.
    pub fn resolve(&mut self, total: u64) {
        if let Some(percent) = self.percent {
            self.bytes = (u128::from(total) * u128::from(percent) / 100) as u64;
        }
    }
}

impl Value for Maxmemory {
    fn set(&mut self, _: &Directive, words: &[&[u8]], _: Origin) -> Result<(), String> {
        let bad = "argument must be a memory value";
        let whole = "a percentage must be a whole number";
        *self = match one(words)? {
            [digits @ .., b'%'] => match stdx::parse_u64(digits).ok_or(whole)? {
                0 => Maxmemory::default(),
                percent @ 1..=100 => Maxmemory::percent(percent as u8),
                _ => return Err("percentage argument must be less or equal to 100".into()),
            },
            word => Maxmemory::bytes(parse_memory(word).ok_or(bad)?),
        };
        Ok(())
    }

    fn show(&self, _: &Directive) -> Vec<u8> {
        match self.percent {
            Some(percent) if self.bytes == 0 => format!("{percent}%").into_bytes(),
            _ => self.bytes.to_string().into_bytes(),
        }
    }

    fn lines(&self, row: &Directive, _: &dyn Value) -> Vec<(Vec<u8>, bool)> {
        let text = self.percent.map_or_else(|| format_memory(self.bytes), |n| format!("{n}%"));
        vec![(line(row, text.as_bytes()), *self != Maxmemory::default())]
    }
}

/// `eviction-databases`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Databases(Option<Vec<u32>>);

impl Databases {
    /// The numbers in ascending order; `None` for all.
    pub fn listed(&self) -> Option<&[u32]> {
        self.0.as_deref()
    }
}

/// Refuses a database that does not exist, because the cache would then never be evicted. In a cluster the numbers are the router's.
pub(crate) fn check_eviction_databases(config: &Config) -> Result<(), String> {
    match config.eviction_databases.listed().and_then(<[u32]>::last) {
        Some(last) if *last >= config.databases && !config.cluster_enabled => Err(format!(
            "there is no database {last}: the numbers run from 0 to {}",
            config.databases - 1
        )),
        _ => Ok(()),
    }
}

impl Value for Databases {
    fn set(&mut self, _: &Directive, words: &[&[u8]], _: Origin) -> Result<(), String> {
        if matches!(words, [word] if word.eq_ignore_ascii_case(b"all")) {
            self.0 = None;
            return Ok(());
        }
        let number = |word: &&[u8]| u32::try_from(stdx::parse_u64(word)?).ok();
        let numbers: Option<Vec<u32>> = words.iter().map(number).collect();
        let mut numbers = numbers
            .filter(|numbers| !numbers.is_empty())
            .ok_or("argument must be 'all' or database numbers separated by spaces")?;
        numbers.sort_unstable();
        numbers.dedup();
        self.0 = Some(numbers);
        Ok(())
    }

    fn show(&self, _: &Directive) -> Vec<u8> {
        let Some(numbers) = &self.0 else { return b"all".to_vec() };
        numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(" ").into_bytes()
    }
}
