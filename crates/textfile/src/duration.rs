//! Durations as people write them: `500ms`, `5s`, `1h30m`.

use std::ops::RangeInclusive;

/// What a setting counts in. The value is the unit's length in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TimeUnit {
    Micros = 1,
    Millis = 1000,
    Seconds = 1_000_000,
    Minutes = 60_000_000,
}

impl TimeUnit {
    /// Its name in the plural.
    pub fn name(self) -> &'static str {
        match self {
            TimeUnit::Micros => "microseconds",
            TimeUnit::Millis => "milliseconds",
            TimeUnit::Seconds => "seconds",
            TimeUnit::Minutes => "minutes",
        }
    }

    /// Reads a duration that names its units. Nothing is rounded: `500ms` in seconds would be 0, which often means "never".
    pub fn convert(self, text: &str) -> Option<u64> {
        let micros = micros(text)?;
        micros.is_multiple_of(self as u64).then_some(micros / self as u64)
    }

    /// Reads a plain number of this unit, or a duration.
    pub fn parse(self, text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
        let count = text.parse().ok().or_else(|| self.convert(text));
        count.filter(|count| range.contains(count)).ok_or_else(|| {
            let end = match *range.end() {
                u64::MAX => String::new(),
                end => format!(" to {end}"),
            };
            format!(
                "expected whole {} from {}{end}, as a number or a duration such as 5s or 1h30m",
                self.name(),
                range.start()
            )
        })
    }
}

/// Fractions are refused, since `20.000ms` has two readings.
fn micros(text: &str) -> Option<u64> {
    let text = Some(text.trim().to_ascii_lowercase()).filter(|it| !it.contains(['.', ',', ':']))?;
    let span = jiff::fmt::friendly::SpanParser::new().parse_span(&text).ok()?;
    let nanos = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?.as_nanos();
    u64::try_from(nanos / 1000).ok().filter(|_| nanos % 1000 == 0)
}

#[cfg(test)]
mod tests {
    use super::TimeUnit::{Millis, Seconds};

    #[test]
    fn durations_are_converted_exactly_or_refused() {
        for (text, ms) in [
            ("7", 7),
            ("5s", 5000),
            ("1w 1d", 691_200_000),
            ("1h30m", 5_400_000),
            ("2 Min 5ms", 120_005),
        ] {
            assert_eq!(Millis.parse(text, 0..=u64::MAX), Ok(ms), "{text}");
        }
        for text in [
            "",
            "s",
            "500ms",
            "1.5s",
            "1m30",
            "1s1m",
            "1mo",
            "-5s",
            "2h",
            "1:00:00",
            "99999999999w",
        ] {
            assert!(Seconds.parse(text, 0..=3600).is_err(), "{text}");
        }
    }
}
