//! Sign-ins that have begun. Anybody can begin one, so the servers store nothing about it. The
//! client keeps one secret, from which every server derives the same state, nonce or code with the
//! cluster's seal key. A changed secret only derives values that match nothing.

use super::connection::refused;
use crate::problem::Problem;
use swell_security::SealKey;
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};

const LIFETIME: Millis = Millis::from_secs(600);
/// The characters of a login code. They leave out 0, 1, I and O, which look alike.
const ALPHABET: &[u8; 32] = b"23456789ABCDEFGHJKLMNPQRSTUVWXYZ";
/// A login code has this many characters, or 50 bits, and then two that reveal typing mistakes.
const CODE_CHARS: usize = 10;

/// The secret of a sign-in that has begun: its expiry, a dot, and 256 random bits.
pub struct FlowSecret(String);

impl FlowSecret {
    /// Generates the secret of a sign-in that begins at `now`.
    pub fn generate(now: Timestamp) -> Result<Self, Problem> {
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(Problem::internal)?;
        Ok(Self(format!("{}.{}", now.plus(LIFETIME).0, Digest(random).hex())))
    }

    /// Accepts a client's secret unless it has expired.
    pub fn parse(text: String, now: Timestamp) -> Result<Self, Problem> {
        let expiry = text.split_once('.').and_then(|(expiry, _)| expiry.parse::<u64>().ok());
        if expiry.is_none_or(|expiry| Timestamp(expiry) <= now) {
            return Err(refused("the sign-in was not completed within ten minutes"));
        }
        Ok(Self(text))
    }

    /// The secret as the client keeps it.
    pub fn into_text(self) -> String {
        self.0
    }

    /// Derives the value for `purpose`. It reveals neither the secret nor any other value.
    pub fn derive(&self, key: &SealKey, purpose: &str) -> Digest {
        let secret = Digest::of(self.0.as_bytes());
        key.blind(Digest::of(format!("sign-in {secret} {purpose}").as_bytes()))
    }

    /// The code that a person confirms, such as `7KQM-X2RD-9WK4`.
    pub fn login_code(&self, key: &SealKey) -> String {
        let code = with_check(&spelled(&self.derive(key, "code").0[..CODE_CHARS]));
        format!("{}-{}-{}", &code[..4], &code[4..8], &code[8..])
    }
}

/// The hash of a login code, however it is spaced or capitalized.
pub fn code_hash(typed: &str) -> Result<Digest, Problem> {
    let code: String = typed.to_uppercase().chars().filter(char::is_ascii_alphanumeric).collect();
    if code.get(..CODE_CHARS).is_none_or(|start| with_check(start) != code) {
        return Err(Problem::unprocessable(
            "the code is mistyped",
            "enter the twelve characters that `swell login` shows",
        ));
    }
    Ok(Digest::of(code.as_bytes()))
}

fn with_check(start: &str) -> String {
    format!("{start}{}", spelled(&Digest::of(start.as_bytes()).0[..2]))
}

fn spelled(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flow_expires_and_a_later_expiry_derives_other_values() {
        let key = SealKey::from_hex(&"07".repeat(32)).unwrap();
        let flow = FlowSecret::generate(Timestamp(0)).unwrap();
        let end = Timestamp(LIFETIME.0);
        assert!(FlowSecret::parse(flow.0.clone(), end).is_err());

        let prolonged = FlowSecret::parse(format!("9{}", flow.0), end).unwrap();
        assert_ne!(prolonged.derive(&key, "state"), flow.derive(&key, "state"));
    }

    #[test]
    fn code_may_be_typed_loosely_but_not_wrongly() {
        let code = with_check("ABCDEFGHJK");
        let loose = format!(" {} ", code.to_lowercase());
        assert_eq!(code_hash(&loose).unwrap(), code_hash(&code).unwrap());
        assert!(code_hash(&code.replacen('A', "B", 1)).is_err());
        assert!(code_hash("é").is_err());
    }
}
