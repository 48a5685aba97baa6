//! Reads and restricts what a response allows caches to do (RFC 9111, and RFC 9213 for CDNs).
//! Nothing here makes a response more cacheable than it was.

use hyper::{
    HeaderMap,
    header::{CACHE_CONTROL, EXPIRES, HeaderName, HeaderValue},
};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};

/// The field in which nginx takes a lifetime, as a bare number.
const NGINX_EXPIRES: &str = "x-accel-expires";

/// Whether some shared caches honor this field instead of `Cache-Control`.
fn is_for_shared_caches(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.ends_with("-cache-control")
        || matches!(name, "surrogate-control" | "edge-control" | NGINX_EXPIRES)
}

fn fields_for_shared_caches(headers: &HeaderMap) -> Vec<HeaderName> {
    headers.keys().filter(|name| is_for_shared_caches(name)).cloned().collect()
}

/// The directives of a field, in lower case.
fn directives(headers: &HeaderMap, name: &HeaderName) -> Vec<String> {
    let mut all = Vec::new();
    for value in headers.get_all(name) {
        let text = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
        all.extend(text.split(',').map(|directive| directive.trim().to_owned()));
    }
    all
}

fn set_directives(headers: &mut HeaderMap, name: HeaderName, directives: &[String]) {
    if !directives.is_empty()
        && let Ok(value) = HeaderValue::try_from(directives.join(", "))
    {
        headers.insert(name, value);
    }
}

/// The name and the seconds of a directive such as `max-age=60`.
fn lifetime(directive: &str) -> Option<(&str, i64)> {
    let (name, seconds) = directive.split_once('=')?;
    Some((name, seconds.trim_matches('"').parse().ok()?))
}

/// The seconds until the date of `Expires`, or zero without a valid date.
fn seconds_until_expiry(headers: &HeaderMap) -> i64 {
    let Some(date) = headers.get(EXPIRES) else { return 0 };
    let Ok(date) = DateTimeParser::new().parse_timestamp(date.as_bytes()) else { return 0 };
    date.as_second() - Timestamp::now().as_second()
}

/// Whether `Cache-Control` has this directive, without an argument.
pub fn has_directive(headers: &HeaderMap, wanted: &str) -> bool {
    directives(headers, &CACHE_CONTROL).iter().any(|directive| directive == wanted)
}

/// Whether the response invites shared caches to store it.
pub fn is_public(headers: &HeaderMap) -> bool {
    for field in fields_for_shared_caches(headers) {
        if !forbid_sharing(&directives(headers, &field)) {
            return true;
        }
    }

    let all = directives(headers, &CACHE_CONTROL);
    if forbid_sharing(&all) {
        return false;
    }
    all.iter().any(|one| one == "public" || matches!(lifetime(one), Some((_, 1..))))
        || seconds_until_expiry(headers) > 0
}

/// Whether the directives keep a response out of shared caches. nginx writes this as `0`.
fn forbid_sharing(directives: &[String]) -> bool {
    directives.iter().any(|one| matches!(one.as_str(), "private" | "no-store" | "0"))
}

/// Keeps the response out of shared caches. A browser may keep it as before.
pub fn make_private(headers: &mut HeaderMap) {
    for name in fields_for_shared_caches(headers) {
        headers.remove(name);
    }

    let mut kept = directives(headers, &CACHE_CONTROL);
    kept.retain(|one| one != "public" && one != "private" && !one.starts_with("s-maxage"));
    kept.insert(0, "private".to_owned());
    set_directives(headers, CACHE_CONTROL, &kept);
}

/// Keeps the response out of all caches.
pub fn forbid_storing(headers: &mut HeaderMap) {
    for name in fields_for_shared_caches(headers) {
        headers.remove(name);
    }
    headers.remove(EXPIRES);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-store"));
}

/// Shortens every lifetime that the response states to at most `seconds_max`.
pub fn limit_lifetime(headers: &mut HeaderMap, seconds_max: i64) {
    if seconds_until_expiry(headers) > seconds_max {
        headers.remove(EXPIRES);
        let mut all = directives(headers, &CACHE_CONTROL);
        if !all.iter().any(|one| one.starts_with("max-age")) {
            all.push(format!("max-age={seconds_max}"));
            set_directives(headers, CACHE_CONTROL, &all);
        }
    }

    if let Some(value) = headers.get_mut(NGINX_EXPIRES)
        && let Ok(seconds) = value.to_str().unwrap_or_default().parse::<i64>()
    {
        *value = HeaderValue::from(seconds.min(seconds_max));
    }

    for field in fields_for_shared_caches(headers).into_iter().chain([CACHE_CONTROL]) {
        let mut all = directives(headers, &field);
        for directive in &mut all {
            if let Some((name, seconds)) = lifetime(directive) {
                *directive = format!("{name}={}", seconds.min(seconds_max));
            }
        }
        set_directives(headers, field, &all);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FUTURE: &str = "expires: Fri, 01 Jan 2100 00:00:00 GMT";
    const PAST: &str = "expires: Mon, 01 Jan 2024 00:00:00 GMT";

    fn fields(lines: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines.lines().filter_map(|line| line.split_once(": ")) {
            headers.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn response_is_public_if_any_shared_cache_is_asked_to_keep_it() {
        for lines in [
            "cache-control: Public",
            "cache-control: max-age=60",
            "cache-control: max-age=0\ncache-control: s-maxage=60",
            "cache-control: no-store\ncdn-cache-control: max-age=60",
            FUTURE,
        ] {
            let mut headers = fields(lines);
            assert!(is_public(&headers), "{lines}");
            make_private(&mut headers);
            assert!(!is_public(&headers), "{lines}");
        }

        for lines in [
            "",
            "cache-control: no-cache",
            "surrogate-control: no-store",
            "cache-control: private, max-age=60",
            PAST,
        ] {
            assert!(!is_public(&fields(lines)), "{lines}");
        }
    }

    #[test]
    fn lifetimes_are_shortened_and_never_extended() {
        for (before, after) in [
            ("cache-control: max-age=3, s-maxage=600", "cache-control: max-age=3, s-maxage=10"),
            ("surrogate-control: max-age=600", "surrogate-control: max-age=10"),
            ("x-accel-expires: 600", "x-accel-expires: 10"),
            (FUTURE, "cache-control: max-age=10"),
            (PAST, PAST),
            ("", ""),
        ] {
            let mut headers = fields(before);
            limit_lifetime(&mut headers, 10);
            assert_eq!(headers, fields(after));
        }
    }
}
