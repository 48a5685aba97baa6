//! Finds the passwords of accessories in the values of other secrets, such as URLs. The rules need
//! to know that, and never see a value.

use std::{collections::BTreeSet, ops::Range};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use swell_records::secret::{SecretAction, VersionId};
use swell_rules::workload::secret::{
    access::{self, Granted},
    contents::comparison,
};
use swell_values::{ids::PipelineName, principal::Principal, secret::SecretId};
use swell_wire::interfaces::Proposal;

use crate::{app::App, problem::Problem};

/// A longer value is a key or a certificate, and is not searched for.
const PASSWORD_BYTES_MAX: usize = 256;
/// The total length of the values that are searched at one time.
const SEARCHED_BYTES_MAX: usize = 1 << 20;
/// A shorter password may be a usual word, like `postgres`, which a URL has in several places. It
/// counts only where a URL or a connection string has its password.
const DISTINCT_BYTES_MIN: usize = 16;
/// What a URL cannot have in a password as it is.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A version with its value.
pub(super) struct Opened {
    pub granted: Granted,
    pub text: String,
}

/// Searches the secrets of each pipeline that may use the secret `id`. The secret is already set,
/// so a failure is only logged. The search is repeated before an accessory changes.
pub(super) async fn run_for_users(app: &App, id: &SecretId) {
    let secret = app.read_here(|view| Ok(access::existing(view, id)?));
    let scopes = secret.into_iter().flat_map(|secret| secret.entries).map(|entry| entry.scope);
    let users = scopes.filter(|scope| scope.services).flat_map(|scope| scope.pipelines);
    for pipeline in BTreeSet::from_iter(users) {
        if let Err(problem) = run(app, &pipeline).await {
            tracing::warn!(%pipeline, ?problem, "failed to search secrets for passwords");
        }
    }
}

/// Searches the secrets of `pipeline`, and records what is new.
pub(super) async fn run(app: &App, pipeline: &PipelineName) -> Result<(), Problem> {
    let owner = pipeline.clone();
    let listed = app.read_latest(move |view| Ok(comparison(view, &owner)?)).await?;
    let opened = open_available(app, listed.versions).await;

    let search = move || {
        let is_password = |it: &&Opened| listed.passwords.contains(&it.granted.id.name);
        new_findings(&Vec::from_iter(opened.iter().filter(is_password)), &opened)
    };
    let found = tokio::task::spawn_blocking(search).await.map_err(Problem::internal)?;
    if !found.is_empty() {
        let action = SecretAction::RecordContents { pipeline: pipeline.clone(), found };
        app.proposer.propose(Proposal::new(action, Principal::system("server"))).await?;
    }
    Ok(())
}

/// Opens the versions that can be read now. After one failure of Vault, it is not asked again.
pub(super) async fn open_available(app: &App, versions: Vec<Granted>) -> Vec<Opened> {
    let mut opened = Vec::new();
    let mut room = SEARCHED_BYTES_MAX;
    let mut has_vault_failed = false;
    for granted in versions {
        let is_in_vault = granted.version.vault.is_some();
        if is_in_vault && has_vault_failed {
            continue;
        }
        let Ok(value) = app.secrets.value(&granted).await else {
            has_vault_failed |= is_in_vault;
            continue;
        };
        if let Some(text) = value.as_text().filter(|text| text.len() <= room) {
            room -= text.len();
            opened.push(Opened { granted, text: text.to_owned() });
        }
    }
    opened
}

/// The pairs of a version and a password in it that are not recorded yet.
fn new_findings(passwords: &[&Opened], all: &[Opened]) -> Vec<(VersionId, VersionId)> {
    let mut found = Vec::new();
    for secret_name in BTreeSet::from_iter(passwords.iter().map(|it| &it.granted.id.name)) {
        let versions = passwords.iter().filter(|it| it.granted.id.name == *secret_name);
        let values = Vec::from_iter(versions.clone().map(|it| it.text.as_str()));

        for whole in all.iter().filter(|it| it.granted.id.name != *secret_name) {
            let Some(value) = longest_in(&whole.text, &values) else { continue };
            let equal = versions.clone().filter(|it| it.text == value);
            let ids = equal.map(|it| it.granted.version_id());
            let new = ids.filter(|id| !whole.granted.version.contains.contains(id));
            found.extend(new.map(|id| (whole.granted.version_id(), id)));
        }
    }
    found
}

/// The longest of `passwords` that `text` contains. A new password is often the old one with an
/// ending, so a text may seem to contain both.
pub(super) fn longest_in<'p>(text: &str, passwords: &[&'p str]) -> Option<&'p str> {
    let contained = passwords.iter().filter(|password| !places(text, password).is_empty());
    contained.copied().max_by_key(|password| password.len())
}

/// Where `text` has `password`, as it is or encoded for a URL.
fn places(text: &str, password: &str) -> Vec<Range<usize>> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Vec::new();
    }
    let encoded = utf8_percent_encode(password, RESERVED).to_string();
    for form in BTreeSet::from([password, encoded.as_str()]) {
        let all = text.match_indices(form).map(|(start, _)| start..start + form.len());
        let found = Vec::from_iter(all.filter(|place| is_password_at(text, place)));
        if !found.is_empty() {
            return found;
        }
    }
    Vec::new()
}

fn is_password_at(text: &str, place: &Range<usize>) -> bool {
    let before = &text[..place.start];
    let after = &text[place.end..];
    if place.len() >= DISTINCT_BYTES_MIN {
        return !before.ends_with(char::is_alphanumeric)
            && !after.starts_with(char::is_alphanumeric);
    }

    let is_whole = before.is_empty() && after.is_empty();
    let is_in_url = before.ends_with(':') && after.starts_with('@');
    let key = before.trim_end_matches(['\'', '"']).as_bytes();
    let follows_key = ["password=", "pwd="].iter().any(|word| {
        let start = key.len().saturating_sub(word.len());
        key[start..].eq_ignore_ascii_case(word.as_bytes())
    });
    let ends_value = after.is_empty() || after.starts_with(['&', ';', ' ', '\n', '\'', '"']);
    is_whole || is_in_url || follows_key && ends_value
}

/// `text` with the password `new` in place of `old`. None if `new` has characters that would need
/// quoting, and `text` is not a URL, because its rules for that are unknown.
pub(super) fn replaced(text: &str, old: &str, new: &str) -> Option<String> {
    if text == old {
        return Some(new.to_owned());
    }
    let encoded = utf8_percent_encode(new, RESERVED).to_string();
    if encoded != new && !text.contains("://") {
        return None;
    }
    let mut changed = text.to_owned();
    for place in places(text, old).into_iter().rev() {
        changed.replace_range(place, &encoded);
    }
    Some(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_word_counts_only_in_the_place_of_a_password() {
        let url = "postgres://postgres:postgres@db/postgres";
        let changed = replaced(url, "postgres", "new");
        assert_eq!(changed.as_deref(), Some("postgres://postgres:new@db/postgres"));
        assert_eq!(longest_in("postgres://postgres:other@db/postgres", &["postgres"]), None);
        assert_eq!(longest_in("Host=db;Password=app;User=app", &["ap", "app"]), Some("app"));
    }

    #[test]
    fn long_password_is_found_anywhere_and_not_as_a_part_of_its_successor() {
        let old = "0123456789abcdef";
        let new = "0123456789abcdef-2";
        assert_eq!(longest_in(&format!(r#"{{"key":"{old}"}}"#), &[new, old]), Some(old));
        assert_eq!(longest_in(&format!("mysql://app:{new}@db"), &[new, old]), Some(new));
        assert_eq!(longest_in(&format!("mysql://app:{old}2@db"), &[old]), None);
    }

    #[test]
    fn reserved_characters_are_encoded_in_a_url_and_refused_elsewhere() {
        let changed = replaced("redis://:a%2Fb@cache", "a/b", "c@d");
        assert_eq!(changed.as_deref(), Some("redis://:c%40d@cache"));
        assert_eq!(replaced("a/b", "a/b", "c@d").as_deref(), Some("c@d"));
        assert_eq!(replaced("host=db password=old", "old", "c d"), None);
    }
}
