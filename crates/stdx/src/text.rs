//! Texts that several crates must write in the same way.

use std::borrow::Cow;
use std::collections::BTreeSet;

/// Whether a character may end a line for some reader, or steer a terminal. Python's `splitlines` ends lines at Unicode's separators too.
pub fn breaks_line(c: char) -> bool {
    (c.is_control() && c != '\t') || matches!(c, '\u{2028}' | '\u{2029}')
}

/// Text as a part of one line, which has these separators: they become `_`, as does whatever [`breaks_line`].
pub fn within_line<'a>(text: &'a str, separators: &[char]) -> Cow<'a, str> {
    let is_reserved = |c| breaks_line(c) || separators.contains(&c);
    // Most text has only these bytes, which are no separators.
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    match !is_plain && text.contains(is_reserved) {
        true => text.replace(is_reserved, "_").into(),
        false => text.into(),
    }
}

/// Text from a peer as one line that is safe for a terminal: control characters are escaped.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    shown
}

/// A number with the words that follow it, where [`plural`] cannot form them: "1 key has", "2 keys have".
pub fn counted(count: impl std::fmt::Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}

/// A number with its noun: "1 key", "0 keys", "2 copies". The noun's plural must be regular.
pub fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o'])) {
        _ if count == "1" => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ies"),
        None => format!("{count} {noun}s"),
    }
}

/// Bytes with a unit and two decimals, as `used_memory_human` shows them.
/// Source: redis 7.0 `util.c:bytesToHuman`.
pub fn human_bytes(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(5) {
        0 => format!("{bytes}B"),
        power => {
            let unit = ["K", "M", "G", "T", "P"][power as usize - 1];
            format!("{:.2}{unit}", bytes as f64 / (1u64 << (10 * power)) as f64)
        }
    }
}

/// An argument of a command that is printed for the user to paste into a shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:@+,=%".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// SHA-256 in hexadecimal digits, as ACL rules have it.
pub fn password_hash(password: &[u8]) -> String {
    use sha2::Digest;
    hex::encode(sha2::Sha256::digest(password))
}

/// Database numbers as `--spread` takes them: `0,2` or `none`.
pub fn show_spread(spread: &BTreeSet<u16>) -> String {
    let numbers: Vec<String> = spread.iter().map(u16::to_string).collect();
    if numbers.is_empty() { "none".into() } else { numbers.join(",") }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_one_is_singular() {
        let texts = [(0, "key"), (1, "key"), (11, "key"), (1, "copy"), (2, "copy"), (2, "day")];
        let texts = texts.map(|(count, noun)| super::plural(count, noun));
        assert_eq!(texts, ["0 keys", "1 key", "11 keys", "1 copy", "2 copies", "2 days"]);
    }

    #[test]
    fn sizes_look_as_in_redis() {
        let sizes = [0, 1023, 1024, 1536, 1 << 20, 25_276_063_744, 3 << 40, 5 << 50];
        let texts = ["0B", "1023B", "1.00K", "1.50K", "1.00M", "23.54G", "3.00T", "5.00P"];
        assert_eq!(sizes.map(super::human_bytes), texts);
    }

    #[test]
    fn a_word_is_quoted_if_a_shell_would_change_it() {
        let quoted = ["/a/b-1.rdb", "a b", "it's", "[::1]:1", "$x", "~", ""].map(super::shell_word);
        assert_eq!(quoted, ["/a/b-1.rdb", "'a b'", r"'it'\''s'", "'[::1]:1'", "'$x'", "'~'", "''"]);
    }
}
