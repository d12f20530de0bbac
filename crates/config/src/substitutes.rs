//! Values that Redis 8 and Valkey added to older directives, and what Redoubt uses instead.
//!
//! A file with such a value loads with a warning; CONFIG SET refuses it. None restricts access.

/// Directive, values and their substitute.
const SUBSTITUTES: &[(&str, &[&str], &str)] = &[
    ("repl-diskless-load", &["flushdb", "flush-before-load"], "on-empty-db"),
    ("cluster-slot-stats-enabled", &["cpu", "net", "mem"], "yes"),
    ("shutdown-on-sigint", &["safe", "failover"], "default"),
    ("shutdown-on-sigterm", &["safe", "failover"], "default"),
];

/// Replaces unsupported values of the directive `name`, and returns a warning if there were any.
pub(crate) fn apply(name: &str, values: &mut Vec<Vec<u8>>) -> Option<String> {
    let given = values.clone();
    for value in values.iter_mut() {
        for (_, newer, substitute) in SUBSTITUTES.iter().filter(|row| row.0 == name) {
            let text = String::from_utf8_lossy(value).to_ascii_lowercase();
            if text.split(' ').all(|word| newer.contains(&word)) {
                *value = substitute.as_bytes().to_vec();
            }
        }
    }
    if *values == given {
        return None;
    }
    values.dedup();
    let [given, used] = [&given, values].map(|words| crate::Text::from(words.join(&b' ')));
    Some(format!("'{name} {given}' is not supported; using '{used}'."))
}

/// The section of the reference page.
pub(crate) fn reference() -> String {
    let rows = SUBSTITUTES
        .iter()
        .map(|(name, newer, used)| format!("| `{name}` | `{}` | `{used}` |\n", newer.join("`, `")));
    format!(
        "\n## Substituted values\n\n\
         A file with one of these Redis 8 or Valkey values loads with a warning. CONFIG SET refuses them.\n\n\
         | directive | value | Redoubt uses |\n|---|---|---|\n{}",
        rows.collect::<String>()
    )
}
