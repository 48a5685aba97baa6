//! Parses JUnit reports, which come from a build and may be malicious. Entities that a document
//! declares are not expanded, nothing is fetched, and nesting uses no memory. Pure.

use quick_xml::{
    Reader,
    escape::unescape,
    events::{BytesStart, Event},
};

use swell_records::build::test_results::{FAILED_TESTS_MAX, FailedTest, TestSummary};
use swell_sandbox::scrub::Scrubber;

/// Maximum bytes that are kept of a name or a message.
const NAME_BYTES_MAX: usize = 1 << 10;
const DETAILS_BYTES_MAX: usize = 6 << 10;

const DEPTH_MAX: usize = 64;

/// Why a report could not be parsed completely. The message never quotes the report.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum JunitError {
    #[error("it is not well-formed XML near byte {0}")]
    Malformed(u64),
    #[error("it nests elements more than {DEPTH_MAX} deep")]
    TooDeep,
    #[error("it has no `testsuite` or `testsuites` element")]
    NoSuite,
}

/// The cases of all reports so far.
#[derive(Debug, Default)]
pub(super) struct Results {
    pub summary: TestSummary,
    pub failures: Vec<FailedTest>,
}

/// A `testcase` element that is still open.
#[derive(Default)]
struct Case {
    texts: FailedTest,
    has_failed: bool,
    is_skipped: bool,
    is_in_failure: bool,
}

impl Results {
    /// Adds the test cases of a report, including those before a parse error. The totals that the
    /// report states are ignored.
    pub fn read(&mut self, xml: &[u8], scrubber: &Scrubber) -> Result<(), JunitError> {
        let mut reader = Reader::from_reader(xml);
        reader.config_mut().expand_empty_elements = true;
        reader.config_mut().allow_dangling_amp = true;
        let mut case = Case::default();
        let mut depth = 0_usize;
        let mut has_suite = false;
        loop {
            match reader.read_event().map_err(|_| JunitError::Malformed(reader.error_position()))? {
                Event::Start(_) if depth == DEPTH_MAX => return Err(JunitError::TooDeep),
                Event::Start(element) => {
                    depth += 1;
                    has_suite |= element.local_name().as_ref().starts_with(b"testsuite");
                    case.enter(&element);
                }
                Event::End(element) => {
                    depth = depth.saturating_sub(1);
                    case.is_in_failure = false;
                    if element.local_name().as_ref() == b"testcase" {
                        self.add(std::mem::take(&mut case), scrubber);
                    }
                }
                Event::GeneralRef(name) if case.is_in_failure => {
                    case.texts
                        .details
                        .push_str(&unescaped(&format!("&{};", String::from_utf8_lossy(&name))));
                }
                text @ (Event::Text(_) | Event::CData(_)) if case.is_in_failure => {
                    case.texts.details.push_str(&String::from_utf8_lossy(&text));
                }
                Event::Eof if depth > 0 => return Err(JunitError::Malformed(xml.len() as u64)),
                Event::Eof => return if has_suite { Ok(()) } else { Err(JunitError::NoSuite) },
                _ => {}
            }
        }
    }

    fn add(&mut self, case: Case, scrubber: &Scrubber) {
        match (case.has_failed, case.is_skipped) {
            (true, _) => self.summary.failed += 1,
            (false, true) => self.summary.skipped += 1,
            (false, false) => self.summary.passed += 1,
        }

        if case.has_failed && self.failures.len() < FAILED_TESTS_MAX {
            let FailedTest { class, name, message, details } = case.texts;
            let [class, name, message] =
                [class, name, message].map(|text| masked(&text, NAME_BYTES_MAX, scrubber));
            self.failures.push(FailedTest {
                class,
                name,
                message,
                details: masked(&details, DETAILS_BYTES_MAX, scrubber),
            });
        }
    }
}

impl Case {
    fn enter(&mut self, element: &BytesStart<'_>) {
        let attribute = |name: &str| {
            let found = element.try_get_attribute(name).ok().flatten();
            found.map(|found| unescaped(&String::from_utf8_lossy(&found.value))).unwrap_or_default()
        };
        match element.local_name().as_ref() {
            b"testcase" => {
                let texts = FailedTest {
                    class: attribute("classname"),
                    name: attribute("name"),
                    ..FailedTest::default()
                };
                *self = Self { texts, ..Self::default() };
            }
            b"failure" | b"error" if !self.has_failed => {
                self.has_failed = true;
                self.is_in_failure = true;
                self.texts.message = attribute("message");
            }
            b"skipped" => self.is_skipped = true,
            _ => {}
        }
    }
}

/// Resolves XML's predefined references. A text that contains other references is returned
/// unchanged.
fn unescaped(text: &str) -> String {
    unescape(text).unwrap_or(text.into()).into_owned()
}

/// Masks secrets in a text and then truncates it. Masking comes first, because a truncated secret
/// would not be recognized.
fn masked(text: &str, bytes_max: usize, scrubber: &Scrubber) -> String {
    let mut scrubber = scrubber.clone();
    let mut out = Vec::new();
    for part in text.trim().as_bytes().chunks(bytes_max) {
        if out.len() < bytes_max {
            scrubber.push(part, &mut out);
        }
    }
    scrubber.flush(&mut out);
    let text = String::from_utf8_lossy(&out);
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::build::test_results::FAILED_TESTS_BYTES_MAX;

    fn read(xml: &str) -> (Results, Result<(), JunitError>) {
        let mut results = Results::default();
        let read = results.read(xml.as_bytes(), &Scrubber::new(["hunter&2000"]));
        (results, read)
    }

    #[test]
    fn cases_are_counted_and_failures_masked_however_they_are_escaped() {
        let (Results { summary, failures }, read) = read(
            r#"<?xml version="1.0"?><testsuites tests="99"><testsuite><testcase name="a"/><testcase><skipped/></testcase>
            <testcase><flakyFailure/></testcase><testcase><error/><error/></testcase><testcase classname="C" name="hunter&amp;2000">
            <failure message="1 &lt; 2">got h&#117;nter<![CDATA[&2000 <b>]]></failure><system-out>no</system-out></testcase>
            </testsuite></testsuites>"#,
        );
        assert_eq!(read, Ok(()));
        assert_eq!(summary.passed, 2);
        assert_eq!(summary.failed, 2);
        assert_eq!(summary.skipped, 1);
        let FailedTest { class, name, message, details } = &failures[1];
        assert_eq!(
            [class, name, message, details],
            ["C", "[masked secret]", "1 < 2", "got [masked secret] <b>"]
        );
    }

    #[test]
    fn hostile_report_expands_nothing_and_stays_within_bounds() {
        let entities = r#"<!DOCTYPE x [<!ENTITY a "aaaa"><!ENTITY b "&a;&a;"><!ENTITY c SYSTEM "file:///etc/passwd">]>"#;
        let (results, cut_off) = read(&format!(
            "{entities}<testsuite><testcase name='&b;'><error>&b;&c;</error></testcase>"
        ));
        assert_eq!([&results.failures[0].name, &results.failures[0].details], ["&b;", "&b;&c;"]);
        assert!(matches!(cut_off, Err(JunitError::Malformed(_))));
        assert_eq!(read(&"<a>".repeat(100_000)).1, Err(JunitError::TooDeep));
        assert_eq!(read("<project/>").1, Err(JunitError::NoSuite));

        let long = "x".repeat(DETAILS_BYTES_MAX - 8) + "hunter&amp;2000";
        let case = format!(
            "<testcase name='{long}' classname='{long}'><error message='{long}'>{long}</error></testcase>"
        );
        let (Results { summary, failures }, _) = read(&case.repeat(120));
        assert!(
            summary.failed == 120
                && failures.len() == FAILED_TESTS_MAX
                && failures[0].details.ends_with("x[masked ")
        );
        assert!(rmp_serde::to_vec_named(&failures).unwrap().len() as u64 <= FAILED_TESTS_BYTES_MAX);
    }
}
