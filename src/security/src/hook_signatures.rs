//! Verifies the signatures of webhook deliveries from forges, in constant time. SHA-1 is never
//! accepted.

use aws_lc_rs::{constant_time, hmac};
use base64::{Engine as _, engine::general_purpose::STANDARD};

use swell_records::trigger::Provider;
use swell_values::{digest::Digest, units::Timestamp};

/// Maximum difference between a signed timestamp and this server's clock, as Standard Webhooks
/// suggests.
const TOLERANCE_SECS: u64 = 300;

/// Whether the sender of `body` knows `secret`. `header` returns the value of a header by its name
/// in lower case.
pub fn verify<'h>(
    provider: Provider,
    header: impl Fn(&str) -> Option<&'h str>,
    body: &[u8],
    secret: &[u8],
    now: Timestamp,
) -> bool {
    // Trim the secret: a file usually ends with a line break, but the forge's form field does not.
    let secret = secret.trim_ascii_end();
    let prefixed = |name: &str| header(name)?.strip_prefix("sha256=");
    let signature = match provider {
        _ if secret.is_empty() => return false,
        Provider::Gitlab
            if secret.starts_with(b"whsec_") && header("webhook-signature").is_some() =>
        {
            return verify_standard(&header, body, secret, now) == Some(true);
        }
        // Compare digests, so that the timing does not reveal the secret's length.
        Provider::Gitlab => {
            return header("x-gitlab-token").is_some_and(|token| {
                are_equal(&Digest::of(token.as_bytes()).0, &Digest::of(secret).0)
            });
        }
        Provider::Github => prefixed("x-hub-signature-256"),
        Provider::Gitea | Provider::Forgejo | Provider::Gogs => {
            let own = ["x-forgejo-signature", "x-gitea-signature", "x-gogs-signature"]
                .into_iter()
                .find_map(&header);
            own.or_else(|| prefixed("x-hub-signature-256"))
        }
        Provider::BitbucketCloud | Provider::BitbucketDc => prefixed("x-hub-signature"),
    };

    signature
        .and_then(|text| hex::decode(text).ok())
        .is_some_and(|given| are_equal(&given, hmac_sha256(secret, &[body]).as_ref()))
}

/// Verifies a Standard Webhooks signature. The header holds several signatures while a secret is
/// being rotated.
fn verify_standard<'h>(
    header: impl Fn(&str) -> Option<&'h str>,
    body: &[u8],
    secret: &[u8],
    now: Timestamp,
) -> Option<bool> {
    let key =
        STANDARD.decode(secret.strip_prefix(b"whsec_")?).ok().filter(|key| !key.is_empty())?;
    let id = header("webhook-id")?;
    let at = header("webhook-timestamp")?;
    let is_fresh = at.parse::<u64>().ok()?.abs_diff(now.0 / 1000) <= TOLERANCE_SECS;
    let expected = hmac_sha256(&key, &[format!("{id}.{at}.").as_bytes(), body]);
    let mut given = header("webhook-signature")?
        .split(' ')
        .filter_map(|text| STANDARD.decode(text.strip_prefix("v1,")?).ok());
    Some(is_fresh && given.any(|given| are_equal(&given, expected.as_ref())))
}

/// Computes the HMAC-SHA256 of the concatenated `parts`.
pub fn hmac_sha256(key: &[u8], parts: &[&[u8]]) -> impl AsRef<[u8]> + use<> {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    context.sign()
}

fn are_equal(one: &[u8], other: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(one, other).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(
        provider: Provider,
        headers: &[(&str, &str)],
        body: &str,
        secret: &str,
        now_secs: u64,
    ) -> bool {
        let header =
            |name: &str| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        verify(provider, header, body.as_bytes(), secret.as_bytes(), Timestamp(now_secs * 1000))
    }

    #[test]
    fn example_of_github_holds_for_its_body_and_an_empty_secret_never_does() {
        let headers = [(
            "x-hub-signature-256",
            "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17",
        )];
        assert!(holds(
            Provider::Github,
            &headers,
            "Hello, World!",
            "It's a Secret to Everybody\n",
            0
        ));

        assert!(!holds(
            Provider::Github,
            &headers,
            "Hello, World?",
            "It's a Secret to Everybody",
            0
        ));
        assert!(!holds(Provider::Gitlab, &[("x-gitlab-token", "")], "", "\n", 0));
        assert!(!Provider::ALL.into_iter().any(|provider| holds(
            provider,
            &[("x-gogs-signature", "")],
            "",
            "secret",
            0
        )));
    }

    #[test]
    fn example_of_standard_webhooks_holds_for_five_minutes() {
        let headers = [
            ("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek"),
            ("webhook-timestamp", "1614265330"),
            ("webhook-signature", "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="),
        ];
        let at = |now| {
            holds(
                Provider::Gitlab,
                &headers,
                r#"{"test": 2432232314}"#,
                "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
                now,
            )
        };
        assert_eq!([1_614_265_029, 1_614_265_630, 1_614_265_631].map(at), [false, true, false]);
    }
}
