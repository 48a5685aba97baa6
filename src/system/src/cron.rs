//! The times of a cron expression, by this machine's database of time zones. Reads no clock.

use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::{Timestamp, tz::TimeZone};

/// The longest expression, in bytes.
const EXPRESSION_BYTES_MAX: usize = 200;

/// Why an expression has no next time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    #[error("the cron expression is longer than {EXPRESSION_BYTES_MAX} bytes, or not printable ASCII")]
    Text,
    #[error("failed to parse the cron expression: {0}")]
    Syntax(String),
    #[error("the time zone is not among those of the server's package tzdata")]
    TimeZone,
    #[error("the cron expression matches no date")]
    Never,
}

/// The first time of `expression` after `after_ms`, both in milliseconds since 1970. A time of day that a change of the clocks repeats comes
/// once, and one that it skips comes right after the gap.
///
/// # Errors
/// When the expression or the zone is wrong.
pub fn next_time(expression: &str, time_zone: &str, after_ms: u64) -> Result<u64, CronError> {
    if expression.len() > EXPRESSION_BYTES_MAX || !expression.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(CronError::Text);
    }
    let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard).build();
    let cron = parser.parse(expression).map_err(|error| CronError::Syntax(error.to_string()))?;
    let zone = if time_zone == "UTC" { TimeZone::UTC } else { TimeZone::get(time_zone).map_err(|_| CronError::TimeZone)? };
    let after = Timestamp::from_second((after_ms / 1000).cast_signed()).map_err(|_| CronError::Never)?;
    let next = cron.find_next_occurrence(&after.to_zoned_datetime(zone), false).map_err(|_| CronError::Never)?;
    Ok(next.timestamp().as_millisecond().cast_unsigned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn time_of_day_comes_once_a_day_also_when_the_clocks_change() {
        let ms = |text: &str| format!("2027-{text}Z").parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        for (after, next) in [
            ("03-26T01:29:59.999", "03-26T01:30"),
            ("03-26T01:30:00.001", "03-27T01:30"),
            ("03-27T01:30", "03-28T01:00"),
            ("03-28T01:00", "03-29T00:30"),
            ("10-30T00:30", "10-31T00:30"),
            ("10-31T00:30", "11-01T01:30"),
            ("10-31T01:10", "11-01T01:30"),
        ] {
            assert_eq!(next_time("30 2 * * *", "Europe/Berlin", ms(after)), Ok(ms(next)), "after {after}");
        }
        assert_eq!(next_time("@daily", "Asia/Kolkata", ms("01-01T00:00")), Ok(ms("01-01T18:30")));
    }

    #[test]
    fn wrong_expression_or_zone_is_refused() {
        assert_eq!(next_time("0 0 30 2 *", "UTC", 0), Err(CronError::Never));
        assert_eq!(next_time("@daily", "../../etc/passwd", 0), Err(CronError::TimeZone));
        for wrong in ["", "* *", "61 * * * *", "*/0 * * * *", "é * * * *", "@reboot"] {
            assert!(next_time(wrong, "UTC", 0).is_err(), "{wrong}");
        }
    }
}
