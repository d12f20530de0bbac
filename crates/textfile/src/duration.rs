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

/// Whole numbers with units, from the largest unit down. Fractions are refused, since `20.000ms` has two readings.
fn micros(text: &str) -> Option<u64> {
    const SECOND: u64 = TimeUnit::Seconds as u64;
    let (mut rest, mut total, mut previous) = (text.trim(), 0u64, u64::MAX);
    let mut take = |is_part: fn(&u8) -> bool| {
        let (part, after) = rest.split_at(rest.bytes().take_while(is_part).count());
        rest = after.trim_start();
        (part, rest.is_empty())
    };
    loop {
        let count: u64 = take(u8::is_ascii_digit).0.parse().ok()?;
        let (unit, is_last) = take(u8::is_ascii_alphabetic);
        let unit = match &*unit.to_ascii_lowercase() {
            "us" => 1,
            "ms" => 1000,
            "s" | "sec" | "second" | "seconds" => SECOND,
            "m" | "min" | "minute" | "minutes" => 60 * SECOND,
            "h" | "hour" | "hours" => 3600 * SECOND,
            "d" | "day" | "days" => 86_400 * SECOND,
            "w" | "week" | "weeks" => 7 * 86_400 * SECOND,
            _ => return None,
        };
        total = total.checked_add(count.checked_mul(unit)?).filter(|_| unit < previous)?;
        previous = unit;
        if is_last {
            return Some(total);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TimeUnit::{Millis, Seconds};

    #[test]
    fn durations_are_converted_exactly_or_refused() {
        for (text, ms) in [("7", 7), ("5s", 5000), ("1h30m", 5_400_000), ("2 Min 5ms", 120_005)] {
            assert_eq!(Millis.parse(text, 0..=u64::MAX), Ok(ms), "{text}");
        }
        for text in ["", "s", "500ms", "1.5s", "1m30", "1s1m", "1mo", "-5s", "2h", "99999999999w"] {
            assert!(Seconds.parse(text, 0..=3600).is_err(), "{text}");
        }
    }
}
