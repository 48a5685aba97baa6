//! The encodings in which programs print a value. Encodings that only add white space, quotes or
//! backslashes, such as most shell quoting, are not listed, because matching skips those bytes.

use std::collections::BTreeSet;

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};

/// The punctuation that is left unescaped by RFC 3986, Python's `quote`, JavaScript's
/// `encodeURIComponent`, and HTML forms.
const URL_PLAIN: [&[u8]; 4] = [b"-_.~", b"-_.~/", b"-_.~!*'()", b"-_.*"];

/// The ways in which XML and HTML encoders write the double and the single quote.
const XML_QUOTES: [(&str, &str); 6] = [
    ("\"", "'"),
    ("&quot;", "'"),
    ("&quot;", "&apos;"),
    ("&quot;", "&#39;"),
    ("&quot;", "&#x27;"),
    ("&#34;", "&#39;"),
];

/// The value itself and each of its encodings.
pub(super) fn forms_of(value: &[u8]) -> BTreeSet<Vec<u8>> {
    let mut forms = vec![hex::encode(value), hex::encode_upper(value)];
    for before in 0..3_usize {
        let shifted = [&[0_u8; 2][..before], value].concat();
        // The base64 characters at both ends also depend on the neighboring bytes, so leave them
        // out.
        let own = (before * 8).div_ceil(6)..shifted.len() * 8 / 6;
        forms.extend(
            [STANDARD_NO_PAD, URL_SAFE_NO_PAD]
                .map(|alphabet| alphabet.encode(&shifted)[own.clone()].to_owned()),
        );
    }

    for form in URL_PLAIN.map(|plain| url(value, plain, b"0123456789ABCDEF")) {
        forms.extend([form.replace("%20", "+"), form]);
    }
    forms.push(url(value, URL_PLAIN[0], b"0123456789abcdef"));
    if let Ok(text) = str::from_utf8(value) {
        let json = serde_json::Value::from(text).to_string();
        // Add the JSON escapes that Python and Go produce.
        forms.extend([
            unicode_escaped(&json, |c| !c.is_ascii()),
            unicode_escaped(&json, |c| "<>&".contains(c)),
            json,
        ]);
        let xml = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        forms.extend(
            XML_QUOTES.map(|(double, single)| xml.replace('"', double).replace('\'', single)),
        );
    }
    forms.into_iter().map(String::into_bytes).chain([value.to_vec()]).collect()
}

fn url(value: &[u8], plain: &[u8], digits: &[u8; 16]) -> String {
    let mut text = String::new();
    for &byte in value {
        if byte.is_ascii_alphanumeric() || plain.contains(&byte) {
            text.push(char::from(byte));
        } else {
            text.extend(
                [b'%', digits[usize::from(byte >> 4)], digits[usize::from(byte & 15)]]
                    .map(char::from),
            );
        }
    }
    text
}

fn unicode_escaped(json: &str, is_escaped: fn(char) -> bool) -> String {
    let mut text = String::new();
    for c in json.chars() {
        if is_escaped(c) {
            text.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            text.push(c);
        }
    }
    text
}
