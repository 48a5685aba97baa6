//! Every case is scrubbed whole, cut in two at every byte, and byte by byte.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE},
};
use proptest::prelude::*;

use super::*;

const SECRET: &str = r#"p4ß/w0rd +?>~&<it's "$x">\(2f8K)*9zzQ7!k"#;
const MASK: &str = "[masked secret]";

fn streamed<'a>(scrubber: &Scrubber, writes: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut scrubber = scrubber.clone();
    let mut out = Vec::new();
    writes.into_iter().for_each(|bytes| scrubber.push(bytes, &mut out));
    scrubber.flush(&mut out);
    String::from_utf8_lossy(&out).into_owned()
}

#[track_caller]
fn scrubbed(values: &[&str], text: &str) -> String {
    let scrubber = Scrubber::new(values);
    let bytes = text.as_bytes();
    let whole = scrubber.scrub_text(text);
    for cut in 0..bytes.len() {
        assert_eq!(
            streamed(&scrubber, [&bytes[..cut], &bytes[cut..]]),
            whole,
            "{text:?} cut at {cut}"
        );
    }
    assert_eq!(streamed(&scrubber, bytes.chunks(1)), whole, "{text:?} byte by byte");
    whole
}

fn varied(len: usize) -> String {
    "Q7W2E9R4T6Y1U8I3O5P0A".chars().cycle().take(len).collect()
}

#[test]
fn value_is_masked_as_python_and_bash_encode_it() {
    let forms = [
        r#"p4ß/w0rd +?>~&<it's "$x">\(2f8K)*9zzQ7!k"#,
        "7034c39f2f77307264202b3f3e7e263c6974277320222478223e5c283266384b292a397a7a5137216b",
        "7034C39F2F77307264202B3F3E7E263C6974277320222478223E5C283266384B292A397A7A5137216B",
        "70 34 c3 9f 2f 77 30 72 64 20 2b 3f 3e 7e 26 3c 69 74 27 73 20 22 24 78 22 3e 5c 28 32 66 38 4b 29 2a 39 7a 7a 51 37 21 6b",
        "p4%C3%9F/w0rd%20%2B%3F%3E~%26%3Cit%27s%20%22%24x%22%3E%5C%282f8K%29%2A9zzQ7%21k",
        "p4%C3%9F%2Fw0rd%20%2B%3F%3E~%26%3Cit%27s%20%22%24x%22%3E%5C%282f8K%29%2A9zzQ7%21k",
        "p4%C3%9F%2Fw0rd+%2B%3F%3E~%26%3Cit%27s+%22%24x%22%3E%5C%282f8K%29%2A9zzQ7%21k",
        "p4%C3%9F%2Fw0rd%20%2B%3F%3E~%26%3Cit's%20%22%24x%22%3E%5C(2f8K)*9zzQ7!k",
        r#"p4\u00df/w0rd +?>~&<it's \"$x\">\\(2f8K)*9zzQ7!k"#,
        r#"p4ß\/w0rd +?>~&<it's \"$x\">\\(2f8K)*9zzQ7!k"#,
        r#"p4ß/w0rd +?&gt;~&amp;&lt;it's "$x"&gt;\(2f8K)*9zzQ7!k"#,
        r"p4ß/w0rd +?&gt;~&amp;&lt;it&#x27;s &quot;$x&quot;&gt;\(2f8K)*9zzQ7!k",
        r"p4ß/w0rd +?&gt;~&amp;&lt;it&apos;s &quot;$x&quot;&gt;\(2f8K)*9zzQ7!k",
        r#"p4ß/w0rd +?>~&<it'"'"'s "$x">\(2f8K)*9zzQ7!k"#,
        r#"p4ß/w0rd +?>~&<it'\''s "$x">\(2f8K)*9zzQ7!k"#,
        r#"p4ß/w0rd\ +\?\>~\&\<it\'s\ \"\$x\"\>\\\(2f8K\)\*9zzQ7\!k"#,
    ];

    for form in forms {
        assert_eq!(
            scrubbed(&[SECRET], &format!("is '{form}'.\n")),
            format!("is '{MASK}'.\n"),
            "{form}"
        );
    }
}

#[test]
fn base64_is_masked_at_each_alignment_wherever_it_is_wrapped() {
    for (before, alphabet) in
        ["", "a", "a:"].into_iter().flat_map(|before| [(before, STANDARD), (before, URL_SAFE)])
    {
        let form = alphabet.encode(format!("{before}{SECRET}\n"));
        for wrap in 0..form.len() {
            let out = scrubbed(&[SECRET], &format!("{}\n{}", &form[..wrap], &form[wrap..]));
            assert!(out.contains('\n') && out.replace(MASK, "").len() <= 8, "{out}");
        }
    }
}

#[test]
fn colors_within_a_value_stay_and_do_not_hide_it() {
    let code = "\x1b[01;31m\x1b[K\x1b(B";
    for (at, _) in SECRET.char_indices().skip(1) {
        assert_eq!(
            scrubbed(&[SECRET], &format!("{}{code}{}", &SECRET[..at], &SECRET[at..])),
            format!("{MASK}{code}")
        );
    }
    assert_eq!(scrubbed(&[SECRET], &format!("\x1b[{SECRET}\x1b[3")), format!("\x1b[{MASK}\x1b[3"));
}

#[test]
fn lines_of_a_value_are_masked_together_and_alone() {
    let value = ["first-line\n{\nsecond-line\n"];
    assert_eq!(
        scrubbed(&value, "first-line\r\n  {\r\n  second-line\n"),
        format!("{MASK}\n").repeat(3)
    );
    assert_eq!(scrubbed(&value, "> second-line\n> {\n"), format!("> {MASK}\n> {{\n"));
    assert_eq!(scrubbed(&value, r"$'first-line\n{\nsecond-line'"), format!("$'{MASK}'"));
    assert_eq!(
        scrubbed(&["first-line\nfalse"], "it is false"),
        "it is false",
        "a short line is ordinary text"
    );
}

#[test]
fn values_that_overlap_or_begin_alike_are_masked_whole() {
    let values = ["abcdef", "abcdefghij", "efgxyz12"];
    assert_eq!(
        scrubbed(&values, "abcdefghij,abcdefgz,abcdefgxyz12"),
        format!("{MASK},{MASK}gz,{MASK}")
    );
}

#[test]
fn short_values_hashes_uuids_and_placeholders_stay() {
    let text = format!(
        "abc 616263 YWJj 12345 a713f1f09aa98b76fb2a883e896f113d27f6c9bb 123e4567-e89b-12d3-a456-426614174000 npm_config_cache ghp_{} \
         EURASIA{1}\n-----BEGIN CERTIFICATE-----\n{1}\n-----END CERTIFICATE-----\nexpected -----BEGIN PRIVATE KEY----- here",
        "x".repeat(36),
        varied(64),
    );
    assert_eq!(scrubbed(&["", "abc", "12345\n", "        ", SECRET], &text), text);
}

#[test]
fn known_formats_are_masked_and_named() {
    for (keyword, len, kind) in [
        ("AKIA", 16, "aws-key"),
        ("AWS_SECRET_ACCESS_KEY=", 40, "aws-key"),
        ("https://ci:ghp_", 36, "github-token"),
        ("\x1b[31mgl\x1b[mpat-\x1b[K", 20, "gitlab-token"),
        ("_authToken=npm_", 36, "npm-token"),
        ("Bearer eyJhbGciOi", 200, "jwt"),
        ("swell_", 70, "swell-token"),
    ] {
        let text = format!("{keyword}A\x1b[1m{}\x1b[0m@", varied(len - 1));
        assert_eq!(scrubbed(&[], &text), format!("{keyword}[masked {kind}]\x1b[0m@"));
    }

    let key = |line: &str, last: &str| {
        format!(
            "-----BEGIN EC PRIVATE KEY-----\n{line}\n{line}\n{last}\n-----END EC PRIVATE KEY-----\n{}",
            varied(64)
        )
    };
    assert!(!scrubbed(&[], &key(&varied(64), "12:00 INFO ShortLastLine+Q==")).contains("Short"));
    assert_eq!(
        scrubbed(&[], &key(&varied(64), "x+/Q==")),
        key("[masked private-key]", "[masked private-key]")
    );
}

#[test]
fn key_without_an_end_is_cut_off_by_many_short_words() {
    let line = varied(64);
    let after = |words: usize| {
        scrubbed(&[], &format!("-----BEGIN PRIVATE KEY-----\n{line}\n{}{line}", "a ".repeat(words)))
    };
    assert!(after(32).ends_with("a a [masked private-key]"));
    assert!(after(33).ends_with(&format!("a a {line}")));
}

#[test]
fn line_of_a_key_that_is_longer_than_eight_kibibytes_is_masked_in_parts() {
    let key = |line: &str| format!("-----BEGIN PRIVATE KEY-----\n{line}\n");
    for (len, parts) in [(8192, 1), (8193, 2)] {
        assert_eq!(
            Scrubber::default().scrub_text(&key(&varied(len))),
            key(&"[masked private-key]".repeat(parts))
        );
    }
}

#[test]
fn token_that_is_longer_than_eight_kibibytes_is_masked_to_its_end() {
    for (len, parts) in [(8191, 1), (8192, 1), (8193, 2), (20_000, 3)] {
        let masked = format!("eyJhbGciOi{} and so on", "[masked jwt]".repeat(parts));
        assert_eq!(
            Scrubber::default().scrub_text(&format!("eyJhbGciOi{} and so on", varied(len))),
            masked,
            "{len}"
        );
    }
    let placeholder = format!("eyJhbGciOi{}", "x".repeat(9000));
    assert_eq!(Scrubber::default().scrub_text(&placeholder), placeholder);
}

#[test]
fn keyword_within_a_word_that_follows_a_value_is_none() {
    let word = format!("xAKIA{}", varied(16));
    assert_eq!(scrubbed(&["abcdef"], &format!("abcdef{word}")), format!("{MASK}{word}"));
}

#[test]
fn replacement_is_not_taken_for_a_part_of_a_credential() {
    let word = varied(15);
    assert_eq!(
        scrubbed(&["abcdef"], &format!("AKIA{word}\x1babcdef")),
        format!("AKIA{word}\x1b{MASK}")
    );

    let key = format!("-----BEGIN PRIVATE {} abcdef", varied(64));
    assert_eq!(
        scrubbed(&["abcdef"], &key),
        format!("-----BEGIN PRIVATE [masked private-key] {MASK}")
    );
    assert_eq!(
        scrubbed(&["abcdef"], &format!("xabcdefAKIA{word}0")),
        format!("x{MASK}AKIA[masked aws-key]")
    );
}

#[test]
fn value_does_not_hide_the_format_of_another_credential() {
    let ours = "Zz".repeat(32);
    let other = varied(64);
    for label in ["PRIVATE KEY", "OPENSSH PRIVATE KEY"] {
        let key = |line: &str| {
            format!(
                "-----BEGIN {label}-----\nMIIEvQIBADANBgkqhkiG9w0BAQEF{line}\n{line}\n-----END {label}-----\n"
            )
        };
        assert_eq!(scrubbed(&[&key(&ours)], &key(&ours)), format!("{MASK}\n").repeat(4));
        // Each length of the name splits the value into different pieces.
        for name in (0..32).map(|len| "n".repeat(len)) {
            let in_json = |line: &str| format!("{{\"{name}\": {:?}}}", key(line));
            let out = Scrubber::new([in_json(&ours)]).scrub_text(&in_json(&other));
            assert!(!out.contains("Q7W2"), "{out}");
        }
        assert!(!scrubbed(&[&key(&ours)], &key(&other)).contains("Q7W2"));
    }

    let token = |claims: &str| format!("eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.{claims}");
    assert_eq!(scrubbed(&[&token(&ours)], &token(&other)), format!("{MASK}[masked jwt]"));
    assert_eq!(scrubbed(&[&token(&ours)], &token(&ours)), MASK);
}

#[test]
fn credential_directly_after_a_value_of_its_format_is_masked() {
    let ours = format!("ghp_{}", "Zz".repeat(18));
    let other = format!("ghp_{}", varied(36));
    let out = scrubbed(&[&ours], &format!("{ours}{other}"));
    assert!(!out.contains("Q7W2") && out.ends_with("_[masked github-token]"), "{out}");
}

#[test]
fn value_is_masked_at_every_place_around_the_end_of_a_block() {
    let scrubber = Scrubber::new([SECRET, "'ab'cd"]);
    for before in (16 << 10) - 2 * SECRET.len()..(16 << 10) + 2 {
        let dots = ".".repeat(before);
        assert_eq!(
            scrubber.scrub_text(&format!("{dots}{SECRET}.abcd")),
            format!("{dots}{MASK}.{MASK}"),
            "{before}"
        );
    }
}

#[test]
fn only_a_possible_beginning_is_retained_and_never_much() {
    let mut scrubber = Scrubber::new([SECRET]);
    let mut out = Vec::new();
    assert!(!scrubber.retains_line());
    scrubber.push(b"waiting: p4", &mut out);
    assert!(out == b"waiting: " && !scrubber.retains_line());

    scrubber.push(b"\n\x1b[0m", &mut out);
    assert!(out == b"waiting: " && scrubber.retains_line());
    scrubber.push("ß".as_bytes(), &mut out);
    assert!(out == b"waiting: " && !scrubber.retains_line(), "the next line has begun");

    for (start, filler) in [("p4", b' '), ("\x1b[", b'0'), (" ghp_", b'x')] {
        out.clear();
        scrubber.push(start.as_bytes(), &mut out);
        (0..20).for_each(|_| scrubber.push(&[filler; 1000], &mut out));
        assert!(out.len() >= 20_000, "{start:?}");
    }
}

proptest! {
    #[test]
    fn no_surroundings_hide_a_value_or_make_cuts_matter(
        value in "[ab]{6,40}",
        around in proptest::array::uniform2(r"([ab \n'\x1b\[]|\x1b\[0m|AKIA|Q7W2E9R4T6|-----BEGIN |PRIVATE){0,12}"),
    ) {
        let out = scrubbed(&[value.as_str()], &around.join(value.as_str()));
        prop_assert!(out.contains(MASK) && !out.contains(&value), "{:?}", out);
    }
}
