//! Numbers in `sentinel` lines. Redis reads them with `atoi`, which turns `5s` into 5 ms.

/// Rewrites a time with a unit as milliseconds, and returns a warning for any number that is not
/// plain digits. `args` are the words after `sentinel`.
///
/// # Errors
/// A time whose meaning is unclear, such as `20,000`.
pub(super) fn normalize(args: &mut [String]) -> Result<Option<String>, String> {
    let [directive, values @ ..] = args else { return Ok(None) };
    let is_plain = |text: &str| text.parse::<i64>().is_ok();
    let counts: &[String] = match (directive.as_str(), values) {
        (
            "down-after-milliseconds"
            | "failover-timeout"
            | "crash-grace"
            | "error-grace"
            | "master-reboot-down-after-period"
            | "forget-after",
            [_, time, extra @ ..],
        ) if !is_plain(time) || !extra.is_empty() => {
            let ms = milliseconds(time).filter(|_| extra.is_empty()).ok_or(
                "A time must be a whole number of milliseconds, or one with a unit attached (ms, s, min, h).",
            )?;
            *time = ms.to_string();
            return Ok(Some(format!(
                "the time is read as {ms} ms; redis-sentinel accepts no unit."
            )));
        }
        ("monitor", [_, _, counts @ ..])
        | ("parallel-syncs", [_, counts @ ..])
        | ("announce-port", counts) => counts,
        _ => &[],
    };
    let odd = counts.iter().find(|count| !is_plain(count));
    Ok(odd.map(|count| {
        format!("{count:?} is not a whole number and is read as {}.", super::atoi(count))
    }))
}

fn milliseconds(text: &str) -> Option<i64> {
    let text =
        text.split('#').next()?.trim_start().trim_end_matches(|c: char| !c.is_alphanumeric());
    let digits = text.strip_suffix(".0").unwrap_or(text).trim_end();
    let plain = digits.parse().ok().filter(|_| !digits.starts_with('+'));
    plain.or_else(|| textfile::TimeUnit::Millis.convert(text))?.try_into().ok()
}
