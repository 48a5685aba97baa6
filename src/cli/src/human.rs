//! Formats numbers, times and sizes for people, and suggests corrections for mistyped names. The
//! functions are pure: the current time is an argument.

use jiff::{Timestamp as Moment, tz::TimeZone};

pub use swell_api::progress::words::{
    attribution, commit, count, duration, one_line, printable, short,
};
use swell_values::units::{ByteSize, Millis};

/// Minimum similarity for a name to be suggested (Jaro-Winkler, 0 to 1).
const SIMILARITY_MIN: f64 = 0.8;

/// The name most similar to `unknown`, if any is similar enough to be suggested.
pub fn closest(unknown: &str, names: impl IntoIterator<Item = String>) -> Option<String> {
    let scored = names.into_iter().map(|name| (strsim::jaro_winkler(unknown, &name), name));
    scored
        .filter(|(score, _)| *score >= SIMILARITY_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

/// The time from `at_ms` to `now_ms`, such as `3m20s ago` or `now`. A time in the future, which
/// another machine's clock can produce, is shown as `now`.
pub fn ago(at_ms: u64, now_ms: u64) -> String {
    let passed = now_ms.saturating_sub(at_ms);
    if passed < 1000 { "now".to_owned() } else { format!("{} ago", duration(passed)) }
}

/// The time of day in `zone`: `14:03:59`.
pub fn clock(at_ms: u64, zone: &TimeZone) -> String {
    let moment = Moment::from_millisecond(at_ms as i64).unwrap_or_default();
    moment.to_zoned_datetime(zone.clone()).strftime("%H:%M:%S").to_string()
}

/// The day and time in `zone`: `2026-05-01 14:03:59`.
pub fn date_time(at_ms: u64, zone: &TimeZone) -> String {
    let moment = Moment::from_millisecond(at_ms as i64).unwrap_or_default();
    moment.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// The day and time, followed by the offset of `zone`: `2026-05-01 14:03:59 +02:00`.
pub fn zoned_date_time(at_ms: u64, zone: &TimeZone) -> String {
    format!("{} {}", date_time(at_ms, zone), offset(at_ms, zone))
}

/// How far `zone` is from UTC at a time: `+02:00`, or `UTC`.
pub fn offset(at_ms: u64, zone: &TimeZone) -> String {
    let moment = Moment::from_millisecond(at_ms as i64).unwrap_or_default();
    let offset = moment.to_zoned_datetime(zone.clone()).strftime("%:z").to_string();
    if offset == "+00:00" { "UTC".to_owned() } else { offset }
}

/// A size: `1.2MiB`.
pub fn bytes(count: u64) -> String {
    ByteSize(count).to_string()
}

/// A duration as configuration files write it: `5m`.
pub fn setting(ms: u64) -> String {
    Millis(ms).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_shown_with_at_most_two_units() {
        let shown: Vec<_> = [850, 12_000, 200_000, 180_000, 7_500_000, 97_200_000]
            .into_iter()
            .map(duration)
            .collect();
        assert_eq!(shown, ["850ms", "12s", "3m20s", "3m", "2h05m", "1d03h"]);
        assert_eq!(
            (ago(1_000, 61_000).as_str(), ago(5, 6).as_str(), ago(9, 5).as_str()),
            ("1m ago", "now", "now")
        );
        assert_eq!(date_time(0, &TimeZone::UTC), "1970-01-01 00:00:00");
    }

    #[test]
    fn closest_name_is_suggested_only_when_similar() {
        let names = || ["production", "staging"].map(str::to_owned);
        assert_eq!(closest("prodution", names()).as_deref(), Some("production"));
        assert_eq!(closest("zzz", names()), None);
    }
}
