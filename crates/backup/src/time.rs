//! Times and durations as people type and read them. Inside the crate a time is Unix milliseconds.

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, civil};

const FORMS: &str = "expected 2026-05-01T14:30:00Z, a local time such as \"2026-05-01 14:30\" or 14:30, the time of a log line, \"10m ago\", or @UNIX-SECONDS";

pub fn now() -> i64 {
    let since = os::time::SystemTime::now().duration_since(os::time::UNIX_EPOCH);
    since.map_or(0, |it| it.as_millis() as i64)
}

/// ISO 8601 in the local zone, as `--until` accepts it.
pub fn show(time: i64) -> String {
    Timestamp::from_millisecond(time).map_or_else(
        |_| format!("@{}", time / 1000),
        |at| at.to_zoned(TimeZone::system()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string(),
    )
}

/// A length of time, to the two largest units.
pub fn show_length(ms: i64) -> String {
    match ms / 1000 {
        ..1 => format!("{} ms", ms.max(0)),
        s @ ..120 => format!("{s} s"),
        s @ ..7200 => format!("{} min {} s", s / 60, s % 60),
        s @ ..172_800 => format!("{} h {} min", s / 3600, s % 3600 / 60),
        s => format!("{} d {} h", s / 86_400, s % 86_400 / 3600),
    }
}

/// A positive duration such as `7d`, `90m` or `1h30m`. A day has 24 hours.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let span = text.parse::<Span>().ok().filter(|span| span.is_positive());
    let length = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    length.map(|length| length.unsigned_abs()).ok_or_else(|| {
        "expected a positive duration in ms, s, m (minutes), h, d or w, such as 7d".into()
    })
}

/// Reads a time, as of now and in the system's zone.
pub fn parse(text: &str) -> Result<i64, String> {
    let zone = match TimeZone::try_system() {
        Err(_) if std::env::var_os("TZ").is_some() => None,
        zone => Some(zone.unwrap_or(TimeZone::UTC)),
    };
    parse_at(text, Timestamp::now(), zone)
}

/// The local time at the start of a server's log line, such as `812:M 01 May 2026 14:30:55.208 * Ready`.
fn of_log_line(text: &str) -> Option<civil::DateTime> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let words = &words[usize::from(words.first()?.contains(':'))..];
    // Anything but the mark of a log level could be a zone.
    let ([day, month, year, time] | [day, month, year, time, "." | "-" | "*" | "#", ..]) = words
    else {
        return None;
    };
    civil::DateTime::strptime("%d %b %Y %H:%M:%S%.f", format!("{day} {month} {year} {time}")).ok()
}

pub fn parse_at(text: &str, now: Timestamp, zone: Option<TimeZone>) -> Result<i64, String> {
    let logged = of_log_line(text).map(|local| local.to_string());
    let text = logged.as_deref().unwrap_or(text.trim());
    if let Some(length) = text.strip_suffix("ago") {
        return Ok(now.as_millisecond() - parse_duration(length.trim_end())?.as_millis() as i64);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let seconds = seconds.parse::<f64>().ok().filter(|seconds| (0.0..1e11).contains(seconds));
        return seconds.map(|seconds| (seconds * 1000.0).round() as i64).ok_or(FORMS.into());
    }
    if let Ok(at) = text.parse::<Timestamp>() {
        return Ok(at.as_millisecond());
    }
    if !text.contains(':') {
        let is_date = text.parse::<civil::Date>().is_ok();
        return Err(if is_date { "a date alone is ambiguous; add the time" } else { FORMS }.into());
    }
    // The parsers of local times would skip an offset or a zone.
    let time_of_day = text.rsplit([' ', 'T', 't']).next().unwrap_or(text);
    if !time_of_day.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte)) {
        return Err(FORMS.into());
    }
    let zone = zone.ok_or("TZ names no known time zone; give the time with an offset")?;
    let local = match (text.parse::<civil::DateTime>(), text.parse::<civil::Time>()) {
        (Ok(local), _) => local,
        (_, Ok(time)) => zone.to_datetime(now).date().to_datetime(time),
        _ => return Err(FORMS.into()),
    };
    let at = zone.to_ambiguous_timestamp(local).unambiguous();
    at.map(|at| at.as_millisecond()).map_err(|_| {
        "this local time is ambiguous, because the clocks changed then; add an offset such as +01:00".into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok();
        let time = parse_at(text, "2026-05-01T12:00:00Z".parse().unwrap(), berlin)?;
        Ok(Timestamp::from_millisecond(time).unwrap().to_string())
    }

    #[test]
    fn accepted_forms() {
        for (text, expected) in [
            ("2026-04-30T10:00:00.25Z", "2026-04-30T10:00:00.25Z"),
            ("2026-10-25T02:30+01:00", "2026-10-25T01:30:00Z"),
            ("2026-04-30 10:00", "2026-04-30T08:00:00Z"),
            ("13:30:05", "2026-05-01T11:30:05Z"),
            ("01 May 2026 13:30:55.208", "2026-05-01T11:30:55.208Z"),
            ("812:M 01 May 2026 13:30:55 * Ready", "2026-05-01T11:30:55Z"),
            ("10m ago", "2026-05-01T11:50:00Z"),
            ("1d 2h ago", "2026-04-30T10:00:00Z"),
            ("@1700000000.5", "2023-11-14T22:13:20.5Z"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_wrong_times_are_refused() {
        for text in ["2026-10-25 02:30", "2026-03-29 02:30", "2026-04-30"] {
            assert!(read(text).unwrap_err().contains("ambiguous"), "{text}");
        }
        for text in [
            "10m",
            "1700000000",
            "1mo ago",
            "-5m ago",
            "04/05/2026 10:00",
            "13:30+05:00",
            "01 May 2026 13:30:55 UTC",
            "@nan",
            "2026-04-30T10:00[Asia/Tokyo]",
            "",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
