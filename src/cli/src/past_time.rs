//! Parses the past times that people type: a time of day, a date, or an age. The functions are
//! pure: the current time and zone are arguments.

use std::str::FromStr;

use jiff::{
    Timestamp,
    civil::{DateTime, Time},
    tz::TimeZone,
};

use super::failure::{Failure, Result};
use swell_values::units::Millis;

/// A time as it was typed.
#[derive(Debug, Clone, Copy)]
pub enum PastTime {
    /// `2h`: this long ago.
    Age(Millis),
    /// `02:14`: the most recent moment at which the local clock showed this time.
    Clock(Time),
    /// `2027-01-01 02:14`, in local time. A date alone means midnight at its start.
    Local(DateTime),
    /// RFC 3339, such as `2027-01-01T02:14:00Z`, or `2027-01-01 02:14:00.123 UTC`.
    Exact(Timestamp),
}

impl FromStr for PastTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let clock =
            || Time::strptime("%H:%M", text).or_else(|_| Time::strptime("%H:%M:%S%.f", text));
        // A text with an offset also parses as a local time, so the order matters.
        let parsed = text.parse().map(Self::Age).ok();
        parsed
            .or_else(|| clock().map(Self::Clock).ok())
            .or_else(|| text.parse().map(Self::Exact).ok())
            .or_else(|| with_zone(text).map(Self::Exact))
            .or_else(|| text.parse().map(Self::Local).ok())
            .ok_or_else(|| {
                "write a time such as 02:14, '2027-01-01 02:14', '2027-01-01 02:14:00 UTC' or 2027-01-01T02:14:00Z, or an age such as 2h".to_owned()
            })
    }
}

/// Parses a time whose last word is its zone, as in the logs of PostgreSQL. Other abbreviations
/// than these are refused, because several zones share them.
fn with_zone(text: &str) -> Option<Timestamp> {
    let (time, zone) = text.rsplit_once(' ')?;
    let offset = match zone {
        "UTC" | "GMT" => "Z",
        _ if zone.starts_with(['+', '-']) => zone,
        _ => return None,
    };
    format!("{time}{offset}").parse().ok()
}

impl PastTime {
    /// The time in milliseconds since 1970. A time before 1970 becomes 0.
    pub fn resolve(self, now_ms: u64, zone: &TimeZone) -> Result<u64> {
        let at = self
            .signed_ms(now_ms, zone)
            .map_err(|error| Failure::usage(format!("the time is out of range: {error}")))?;
        Ok(u64::try_from(at).unwrap_or(0))
    }

    fn signed_ms(self, now_ms: u64, zone: &TimeZone) -> Result<i64, jiff::Error> {
        let local = |time: DateTime| {
            time.to_zoned_datetime(zone.clone()).map(|zoned| zoned.timestamp().as_millisecond())
        };
        match self {
            Self::Age(age) => Ok(now_ms.saturating_sub(age.0) as i64),
            Self::Exact(time) => Ok(time.as_millisecond()),
            Self::Local(time) => local(time),
            Self::Clock(time) => {
                let today = Timestamp::from_millisecond(now_ms as i64)?
                    .to_zoned_datetime(zone.clone())
                    .date();
                match local(today.to_datetime(time))? {
                    at if at <= now_ms as i64 => Ok(at),
                    _ => local(today.yesterday()?.to_datetime(time)),
                }
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::human;

    #[test]
    fn time_is_local_and_in_the_past_unless_it_says_otherwise() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let now = "2027-01-02T10:00:00+02:00".parse::<Timestamp>().unwrap().as_millisecond() as u64;
        let cases = [
            ("02:14", "2027-01-02 02:14:00"),
            ("2:14:30", "2027-01-02 02:14:30"),
            ("10:00", "2027-01-02 10:00:00"),
            ("10:01", "2027-01-01 10:01:00"),
            ("2026-12-24 18:30", "2026-12-24 18:30:00"),
            ("2026-12-24", "2026-12-24 00:00:00"),
            ("2026-12-24T18:30:00Z", "2026-12-24 20:30:00"),
            ("2026-12-24T18:30:00-01:00", "2026-12-24 21:30:00"),
            ("2026-12-24 18:30:20.123 UTC", "2026-12-24 20:30:20"),
            ("2026-12-24 18:30:20.123 -03", "2026-12-24 23:30:20"),
            ("1h30m", "2027-01-02 08:30:00"),
            ("99999d", "1970-01-01 02:00:00"),
        ];

        for (typed, meant) in cases {
            let at = typed.parse::<PastTime>().unwrap().resolve(now, &zone).unwrap();
            assert_eq!(human::date_time(at, &zone), meant, "{typed}");
        }
    }

    #[test]
    fn time_of_a_plan_means_the_same_in_any_zone() {
        let shown = human::zoned_date_time(9000, &TimeZone::fixed(jiff::tz::offset(2)));
        assert_eq!(shown, "1970-01-01 02:00:09 +02:00");
        assert_eq!(shown.parse::<PastTime>().unwrap().resolve(0, &TimeZone::UTC).unwrap(), 9000);
    }

    #[test]
    fn fractions_of_seconds_are_kept() {
        for typed in ["00:00:01.250", "1970-01-01 00:00:01.250", "1970-01-01 00:00:01.250999+00"] {
            let at = typed.parse::<PastTime>().unwrap().resolve(9000, &TimeZone::UTC).unwrap();
            assert_eq!(at, 1250, "{typed}");
        }
    }

    #[test]
    fn other_text_is_refused_with_what_to_write() {
        for wrong in ["", "2", "0214", "25:00", "yesterday", "2027-02-30", "2027-01-01 02:14 JST"] {
            assert!(
                wrong.parse::<PastTime>().unwrap_err().starts_with("write a time such as 02:14"),
                "{wrong}"
            );
        }
    }
}
