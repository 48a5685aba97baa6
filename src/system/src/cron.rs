//! Computes the occurrences of cron expressions, using this machine's time zone database. Reads no
//! clock.

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};

/// The longest expression, in bytes.
const EXPRESSION_BYTES_MAX: usize = 200;

/// Why an expression has no next time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    #[error(
        "the cron expression is longer than {EXPRESSION_BYTES_MAX} bytes, or not printable ASCII"
    )]
    Text,
    #[error("failed to parse the cron expression: {0}")]
    Syntax(String),
    #[error("the time zone is not in the server's time zone database (tzdata)")]
    TimeZone,
    #[error("the cron expression matches no date")]
    Never,
    #[error("the window ends before it begins, or is over")]
    Past,
}

/// The first occurrence of `expression` after `after_ms`, both in milliseconds since 1970. A time
/// of day that a clock change repeats occurs once. A time that a clock change skips occurs right
/// after the gap.
///
/// # Errors
/// When the expression or the time zone is invalid.
pub fn next_time(expression: &str, time_zone: &str, after_ms: u64) -> Result<u64, CronError> {
    let after =
        Timestamp::from_second((after_ms / 1000).cast_signed()).map_err(|_| CronError::Never)?;
    let next = parse(expression)?
        .find_next_occurrence(&after.to_zoned_datetime(zone(time_zone)?), false)
        .map_err(|_| CronError::Never)?;
    Ok(next.timestamp().as_millisecond().cast_unsigned())
}

/// Finds the mistake in a task's schedule, and returns its key in the pipeline file with a message.
/// A machine without a time zone database cannot tell, and accepts every zone.
pub fn schedule_mistake(expression: &str, time_zone: &str) -> Option<(&'static str, String)> {
    if zone(time_zone).is_err() && zone("Europe/Berlin").is_ok() {
        let message = format!("{time_zone:?} is not a time zone, such as \"Europe/Berlin\"");
        return Some(("time_zone", message));
    }
    next_time(expression, "UTC", 0).err().map(|error| ("cron", error.to_string()))
}

/// The start and end of the window's occurrence that contains `now_ms`, or else of the next
/// occurrence. `from` and `until` are both local times such as `2027-12-24T12:00`, or both cron
/// expressions. Start and end each follow the local clock, so a weekend with a clock change is an
/// hour shorter or longer.
///
/// # Errors
/// When an expression or the time zone is invalid, or the window is over.
pub fn window_at(
    from: &str,
    until: &str,
    time_zone: &str,
    now_ms: u64,
) -> Result<(u64, u64), CronError> {
    let zone = zone(time_zone)?;
    let millis = |at: Timestamp| u64::try_from(at.as_millisecond()).map_err(|_| CronError::Past);
    if let Ok(from) = from.parse::<DateTime>()
        && let Ok(until) = until.parse::<DateTime>()
    {
        let resolve = |local: DateTime| {
            zone.to_timestamp(local).map_err(|_| CronError::Never).and_then(millis)
        };
        let from = resolve(from)?;
        let until = resolve(until)?;
        return if until > now_ms.max(from) { Ok((from, until)) } else { Err(CronError::Past) };
    }

    let now =
        Timestamp::from_second((now_ms / 1000).cast_signed()).map_err(|_| CronError::Never)?;
    let last = parse(from)?
        .find_previous_occurrence(&now.to_zoned_datetime(zone), true)
        .map_err(|_| CronError::Never)?;
    let occurrence = |begins: u64| Ok((begins, next_time(until, time_zone, begins)?));
    match occurrence(millis(last.timestamp())?)? {
        (begins, ends) if ends > now_ms => Ok((begins, ends)),
        _ => occurrence(next_time(from, time_zone, now_ms)?),
    }
}

/// Formats milliseconds since 1970 to the minute, such as `2027-03-29 06:00 UTC`.
pub fn utc_text(at_ms: u64) -> String {
    Timestamp::from_millisecond(at_ms.cast_signed())
        .unwrap_or_default()
        .strftime("%Y-%m-%d %H:%M UTC")
        .to_string()
}

fn parse(expression: &str) -> Result<Cron, CronError> {
    if expression.len() > EXPRESSION_BYTES_MAX
        || !expression.bytes().all(|byte| matches!(byte, b' '..=b'~'))
    {
        return Err(CronError::Text);
    }
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser.parse(expression).map_err(|error| CronError::Syntax(error.to_string()))
}

fn zone(name: &str) -> Result<TimeZone, CronError> {
    if name == "UTC" {
        Ok(TimeZone::UTC)
    } else {
        TimeZone::get(name).map_err(|_| CronError::TimeZone)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn window_follows_the_local_clock_across_a_change_of_daylight_saving_time() {
        let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let weekend =
            |now: &str| window_at("0 18 * * FRI", "0 8 * * MON", "Europe/Berlin", ms(now));
        // Berlin moves from UTC+1 to UTC+2 on 28 March 2027, and back on 31 October.
        let spring = Ok((ms("2027-03-26T17:00Z"), ms("2027-03-29T06:00Z")));
        for now in
            ["2027-03-24T12:00Z", "2027-03-26T17:00Z", "2027-03-28T01:30Z", "2027-03-29T05:59Z"]
        {
            assert_eq!(weekend(now), spring, "{now}");
        }

        assert_eq!(
            weekend("2027-03-29T06:00Z"),
            Ok((ms("2027-04-02T16:00Z"), ms("2027-04-05T06:00Z")))
        );
        assert_eq!(
            weekend("2027-11-01T06:30Z"),
            Ok((ms("2027-10-29T16:00Z"), ms("2027-11-01T07:00Z")))
        );

        // 02:30 does not exist in the night of the spring change, and occurs twice in the night of
        // the autumn change.
        let night = |now: &str| window_at("30 2 * * *", "0 5 * * *", "Europe/Berlin", ms(now));
        assert_eq!(
            night("2027-03-28T02:00Z"),
            Ok((ms("2027-03-28T01:00Z"), ms("2027-03-28T03:00Z")))
        );
        assert_eq!(
            night("2027-10-31T01:10Z"),
            Ok((ms("2027-10-31T00:30Z"), ms("2027-10-31T04:00Z")))
        );

        let once =
            |now: &str| window_at("2027-03-27T12:00", "2027-03-28T12:00", "Europe/Berlin", ms(now));
        assert_eq!(
            once("2027-01-01T00:00Z"),
            Ok((ms("2027-03-27T11:00Z"), ms("2027-03-28T10:00Z")))
        );
        assert_eq!(once("2027-03-28T10:00Z"), Err(CronError::Past));
    }

    #[test]
    fn time_of_day_comes_once_a_day_also_when_the_clocks_change() {
        let ms = |text: &str| {
            format!("2027-{text}Z").parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
        };
        for (after, next) in [
            ("03-26T01:29:59.999", "03-26T01:30"),
            ("03-26T01:30:00.001", "03-27T01:30"),
            ("03-27T01:30", "03-28T01:00"),
            ("03-28T01:00", "03-29T00:30"),
            ("10-30T00:30", "10-31T00:30"),
            ("10-31T00:30", "11-01T01:30"),
            ("10-31T01:10", "11-01T01:30"),
        ] {
            assert_eq!(
                next_time("30 2 * * *", "Europe/Berlin", ms(after)),
                Ok(ms(next)),
                "after {after}"
            );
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
