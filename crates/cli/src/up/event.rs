//! The time line: what has happened, when, and who said so.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use stdx::UnixMs;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it was seen here, in milliseconds since 1970, UTC.
    pub at: i64,
    /// Whose it is: a member's name, or `up`.
    pub source: String,
    /// What happened; of a sentinel, its event and payload as published.
    pub text: String,
}

impl Event {
    /// Something that happens now.
    pub fn now(source: &str, text: impl Into<String>) -> Event {
        Event { at: unix_now().0, source: source.into(), text: topology::printable(&text.into()) }
    }

    /// The event as a line of text, with the date.
    pub fn line(&self) -> String {
        format!("{} {} {}", date_and_time(self.at), self.source, self.text)
    }
}

/// The wall clock.
pub fn unix_now() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(since.as_millis() as i64)
}

/// `2026-01-31T23:59:59.123Z`
pub fn date_and_time(unix_ms: i64) -> String {
    format!("{:.3}", timestamp(unix_ms))
}

/// `23:59:59.123`, UTC.
pub fn time_of_day(unix_ms: i64) -> String {
    timestamp(unix_ms).strftime("%H:%M:%S%.3f").to_string()
}

fn timestamp(unix_ms: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(unix_ms).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        assert_eq!(date_and_time(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(date_and_time(951_782_400_000 - 1), "2000-02-28T23:59:59.999Z");
        assert_eq!(date_and_time(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(date_and_time(1_795_372_276_638), "2026-11-22T18:31:16.638Z");
        assert_eq!(date_and_time(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(date_and_time(4_102_444_799_000), "2099-12-31T23:59:59.000Z");
    }

    #[test]
    fn lines() {
        let event = Event { at: 1000, source: "sentinel-1".into(), text: "+sdown master".into() };
        assert_eq!(event.line(), "1970-01-01T00:00:01.000Z sentinel-1 +sdown master");
        assert!(Event::now("up", "x").at > 1_700_000_000_000);
    }
}
