//! The regular expressions of `=~`. Compiling and matching are charged to the budget by their worst case.

use crate::{Budget, Error};
use regex_automata::meta::{Config, Regex};
use regex_syntax::hir::{Hir, HirKind};

/// The longest pattern.
const BYTES_MAX: usize = 1024;
/// The most memory of a compiled pattern, and of its cache.
const MEMORY_MAX: usize = 2 << 20;
/// Patterns that one search keeps. They may come from the document.
const KEPT_MAX: usize = 8;

struct Compiled {
    regex: Regex,
    /// The places in the pattern that a match may have to follow at once.
    places: usize,
}

/// The patterns of one search. An invalid one is an error for a client. In a log it matches nothing, as it did where it was logged.
#[derive(Default)]
pub(super) struct Patterns(Vec<(Vec<u8>, Option<Compiled>)>);

impl Patterns {
    pub(super) fn is_match(
        &mut self,
        pattern: &[u8],
        text: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let at = match self.0.iter().position(|(known, _)| known == pattern) {
            Some(at) => at,
            None => {
                self.0.truncate(KEPT_MAX - 1);
                self.0.push((pattern.to_vec(), compile(pattern, budget)?));
                self.0.len() - 1
            }
        };
        budget.spend(4 + pattern.len() / 64)?;
        let Some(Compiled { regex, places }) = &self.0[at].1 else { return Ok(false) };
        budget.spend(text.len().saturating_mul(1 + places / 16))?;
        Ok(regex.is_match(text))
    }
}

fn compile(pattern: &[u8], budget: &mut Budget<'_>) -> Result<Option<Compiled>, Error> {
    if pattern.len() > BYTES_MAX {
        return Err(Error::LargePattern);
    }
    // A few characters can stand for a large Unicode class.
    budget.spend(10_000 + 2000 * pattern.len())?;
    budget.allocate(MEMORY_MAX)?;
    let mut parser = regex_syntax::ParserBuilder::new().nest_limit(32).build();
    let hir = match parser.parse(&String::from_utf8_lossy(pattern)) {
        Ok(hir) => hir,
        Err(regex_syntax::Error::Parse(error))
            if matches!(error.kind(), regex_syntax::ast::ErrorKind::NestLimitExceeded(_)) =>
        {
            return Err(Error::LargePattern);
        }
        Err(_) if budget.is_client() => return Err(Error::BadPattern),
        Err(_) => return Ok(None),
    };
    let config = Config::new().nfa_size_limit(Some(MEMORY_MAX)).hybrid_cache_capacity(MEMORY_MAX);
    let regex =
        Regex::builder().configure(config).build_from_hir(&hir).map_err(|_| Error::LargePattern)?;
    budget.spend(regex.memory_usage())?;
    Ok(Some(Compiled { regex, places: places(&hir) }))
}

fn places(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(it) => {
            places(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1) as usize)
        }
        HirKind::Capture(group) => places(&group.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(places).fold(0, usize::saturating_add)
        }
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
    }
}
