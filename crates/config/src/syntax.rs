//! What a configuration file may contain beyond Redis's syntax: other encodings, lookalike
//! characters, trailing comments and a space before a unit.
//!
//! Invariant: a line that is valid as written keeps its meaning.

use textfile::{Comment, strip_comment};

use crate::directives::{Directive, Kind};
use crate::load::LoadError;
use crate::text::{split_words, trim_line};
use crate::value::parse_memory;

/// Decodes a file and repairs the lines that lookalike characters make invalid. Line numbers stay
/// the same, and each repair adds a warning.
pub fn normalize(file: &[u8], warnings: &mut Vec<String>) -> Result<Vec<u8>, LoadError> {
    let text = textfile::decode(file)
        .map_err(|error| LoadError::General(format!("Cannot read the configuration: {error}")))?;
    let lines = text.split(|&b| b == b'\n').zip(1..).map(|(line, number)| {
        let Some(found) = textfile::lookalike(line).filter(|_| !is_valid(line)) else {
            return line.to_vec();
        };
        let repaired = textfile::repair(line);
        if !is_valid(&repaired) {
            return line.to_vec();
        }
        warnings.push(format!(
            "Line {number} of the configuration contains {found} and is read as if typed in ASCII."
        ));
        repaired
    });
    Ok(lines.collect::<Vec<_>>().join(&b'\n'))
}

/// Whether a line makes sense, as far as that can be told without the other lines.
fn is_valid(line: &[u8]) -> bool {
    let line = trim_line(line);
    if line.is_empty() || line[0] == b'#' {
        return true;
    }
    let line = without_comment(line).unwrap_or(line);
    let Some(words) = words_of(line) else { return false };
    let [name, values @ ..] = words.as_slice() else { return true };
    match (name.to_ascii_lowercase().as_slice(), Directive::find(name)) {
        // Any text parses as a host name, but only ASCII resolves.
        (b"bind" | b"replicaof" | b"slaveof", _) => line.is_ascii(),
        (_, Some(row)) => row.accepts(&values_of(row, values)),
        // `rename-command KEYS “”` means to disable the command.
        (b"rename-command", _) => matches!(values, [old, new] if old.is_ascii()
            && !matches!(textfile::repair(new).as_slice(), b"\"\"" | b"''" if !new.is_ascii())),
        (b"sentinel", _) => values.first().is_none_or(|word| word.is_ascii()),
        (b"include", _) => values.len() == 1,
        (name, None) => name.is_ascii(),
    }
}

/// The part of a line before its trailing comment. `sentinel` lines have their own parser.
pub(crate) fn without_comment(line: &[u8]) -> Option<&[u8]> {
    let name = line.split(u8::is_ascii_whitespace).next()?;
    match split_words(name)?.first()?.to_ascii_lowercase().as_slice() {
        b"user" | b"announce-view" => strip_comment(line, 2, Comment::Word),
        b"rename-command" => strip_comment(line, 3, Comment::Prefix),
        b"sentinel" => None,
        _ => strip_comment(line, 2, Comment::Prefix),
    }
}

/// The words of a line that has a trailing comment.
pub(crate) fn words_before_comment(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    split_words(without_comment(line)?)
}

/// The words of any line; `None` for unbalanced quotes. The words of a `sentinel` line may include
/// its comment, unless the comment's quotes are unbalanced.
pub(crate) fn words_of(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    words_before_comment(line).or_else(|| split_words(line)).or_else(|| {
        let words = split_words(strip_comment(line, 3, Comment::Prefix)?)?;
        words.first()?.eq_ignore_ascii_case(b"sentinel").then_some(words)
    })
}

/// A directive's values, given the words after its name.
pub(crate) fn values_of(row: &Directive, words: &[Vec<u8>]) -> Vec<Vec<u8>> {
    // Several values may come as one quoted word. Redis takes one that cannot be split as empty.
    let mut values = match words {
        [one] if row.takes_words() && !one.is_empty() => split_words(one).unwrap_or_default(),
        _ => words.to_vec(),
    };
    if matches!(row.kind, Kind::Time(..))
        && textfile::TimeUnit::Micros
            .convert(&String::from_utf8_lossy(&values.join(&b' ')))
            .is_some()
    {
        return vec![values.concat()];
    }
    let has_sizes = matches!(
        row.kind,
        Kind::Memory(..)
            | Kind::MemoryRaised(..)
            | Kind::MemoryOrOff
            | Kind::MemoryOrPercent
            | Kind::MemoryOrShare
    ) || row.name == "client-output-buffer-limit";
    if has_sizes {
        values.dedup_by(|unit, number| {
            let is_unit = unit == b"%"
                || unit.first().is_some_and(u8::is_ascii_alphabetic)
                    && parse_memory(unit).is_some();
            let joins = is_unit && stdx::parse_u64(number).is_some();
            if joins {
                number.append(unit);
            }
            joins
        });
    }
    values
}

/// The likely cause of a refused line, where Redis's error text does not name it.
pub(crate) fn likely_cause(line: &[u8]) -> Option<String> {
    let line = without_comment(line).unwrap_or(line);
    if let Some(found) = textfile::lookalike(line) {
        return Some(format!("the line contains {found}; retype it in ASCII"));
    }
    let words = split_words(line)?;
    let (name, values) = words.split_first()?;
    let starts_comment = |word: &Vec<u8>| {
        word.starts_with(b"//")
            || word.starts_with(b";")
            || word.starts_with(b"#") && word.len() < 32
    };
    let cause = if line.contains(&b'\r') {
        "the line contains a carriage return; use one kind of line ending"
    } else if std::str::from_utf8(line).is_err() {
        "the line is not valid UTF-8; save the file as UTF-8"
    } else if name.contains(&b'=')
        || name.ends_with(b":")
        || values.first().is_some_and(|word| word == b"=")
    {
        "separate the name and the value with a space, without '=' or ':'"
    } else if words.iter().any(starts_comment) {
        "a comment starts with '# ' and follows all values"
    } else if values.len() > 1 && matches!(Directive::find(name)?.kind, Kind::Text { .. }) {
        "put a value that contains spaces in double quotes"
    } else {
        return None;
    };
    Some(cause.into())
}
