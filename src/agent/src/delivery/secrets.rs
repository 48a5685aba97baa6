//! The secrets of one deployment on this target. They are fetched for each assignment and stored
//! sealed, so that instances can start without servers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::deliver::{DeliverError, Origin, UNREACHABLE};
use crate::{config::refusal::Refusal, state::journal::Instance};
use swell_pipeline_file::SecretUse;
use swell_records::fleet::observation::AssignedBy;
use swell_sandbox::scrub::Scrubber;
use swell_sandbox::shim::ShimSecrets;
use swell_security::{IdentityError, SealKey};
use swell_system::{
    error_chain::chain,
    files::{self, Survives, failed},
};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, ReleaseId, SecretName},
    secret::{AttemptSecrets, SET_AT_HEADER, VALUE_BYTES_MAX},
    units::Timestamp,
};
use swell_wire::desired::{DesiredRelease, DesiredService};

/// The name of the file in the deployment's directory. It also serves as the seal's purpose label.
const FILE: &str = "secrets";
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// Maximum response size for each secret, in bytes. MessagePack needs up to two bytes to encode
/// one.
const ANSWER_BYTES_EACH: usize = 2 * VALUE_BYTES_MAX + 128;

/// The secret values of one release.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Delivery {
    release: ReleaseId,
    environment: EnvironmentName,
    artifact: Digest,
    /// The rollout step for which the values were fetched. A new step fetches them again, because a
    /// version may have been revoked since.
    assigned_by: Option<AssignedBy>,
    values: AttemptSecrets,
    /// When the version of each value was set. Empty if version 0.1.0 fetched the values.
    #[serde(default)]
    set_at: BTreeMap<SecretName, Timestamp>,
}

impl Delivery {
    fn is_of(&self, desired: &DesiredRelease) -> bool {
        (&self.release, &self.environment, self.artifact)
            == (&desired.release, &desired.environment, desired.artifact)
    }

    fn is_for(&self, instance: &Instance) -> bool {
        (&self.release, &self.environment, self.artifact)
            == (&instance.release, &instance.environment, instance.artifact)
    }
}

/// The values of the releases that are desired or have instances.
#[derive(Debug, Clone, Default)]
pub(crate) struct Secrets {
    deliveries: Vec<Delivery>,
    /// Whether `deliveries` changed since the file was written.
    pub is_unsaved: bool,
}

impl Secrets {
    /// Loads the secrets file from a deployment's `folder`. Unreadable secrets are fetched again
    /// later. Blocking.
    pub fn load(data: &Path, folder: &Path) -> Self {
        let path = folder.join(FILE);
        let open =
            || SealKey::of_host(data)?.open(FILE, &fs::read(&path).map_err(failed("read", &path))?);
        if !path.exists() {
            return Self::default();
        }
        let deliveries: Option<Vec<Delivery>> =
            open().ok().and_then(|bytes| rmp_serde::from_slice(&bytes).ok());
        if deliveries.is_none() {
            tracing::error!(file = %path.display(), "failed to open secrets with `identity/host.key`, fetching them again");
        }
        Self { deliveries: deliveries.unwrap_or_default(), is_unsaved: false }
    }

    /// Replaces the file in a deployment's `folder`. Blocking.
    pub fn save(&self, data: &Path, folder: &Path) -> Result<(), IdentityError> {
        // Plain fields always serialize.
        let path = folder.join(FILE);
        let bytes = rmp_serde::to_vec_named(&self.deliveries).unwrap_or_default();
        Ok(files::replace(&path, &SealKey::of_host(data)?.seal(FILE, &bytes)?, Survives::PowerCuts)
            .map_err(failed("write", &path))?)
    }

    /// Whether values must be fetched before `desired` gets a new instance.
    pub fn lacks(&self, desired: &DesiredRelease, assigned_by: Option<AssignedBy>) -> bool {
        let is_fresh = |delivery: &Delivery| {
            !assigned_by.is_some_and(|step| step.is_new_attempt(delivery.assigned_by))
        };
        count(desired) > 0
            && !self.deliveries.iter().any(|delivery| {
                delivery.is_of(desired) && is_fresh(delivery) && has_all(&delivery.values, desired)
            })
    }

    /// Whether `delivery` changes a value that `instance` was started with, which means that a
    /// version was revoked since.
    pub fn is_changed_by(&self, delivery: &Delivery, instance: &Instance) -> bool {
        let known = self.deliveries.iter().find(|known| known.is_for(instance));
        let differs = |used: &SecretUse| {
            known.and_then(|known| known.values.get(used.name()))
                != delivery.values.get(used.name())
        };
        delivery.is_for(instance) && instance.settings.settings.secrets.values().any(differs)
    }

    pub fn insert(&mut self, desired: &DesiredRelease, mut delivery: Delivery) {
        // An instance that is leaving may still need values that the servers no longer deliver.
        for older in self.deliveries.iter().filter(|older| older.is_of(desired)) {
            for (name, value) in &older.values {
                delivery.values.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        self.deliveries.retain(|older| !older.is_of(desired));
        self.deliveries.push(delivery);
        self.is_unsaved = true;
    }

    /// Forgets the values that neither a desired service nor an instance uses.
    pub fn retain(&mut self, desired: &[&DesiredRelease], instances: &[Instance]) {
        for delivery in &mut self.deliveries {
            let desired = desired.iter().filter(|desired| delivery.is_of(desired));
            let placed = desired.flat_map(|desired| desired.services.values());
            let running = instances.iter().filter(|instance| delivery.is_for(instance));
            let used = names(placed.chain(running.map(|instance| &instance.settings)));

            let before = delivery.values.len();
            delivery.values.retain(|name, _| used.contains(name.as_str()));
            self.is_unsaved |= delivery.values.len() != before;
        }
        self.deliveries.retain(|delivery| !delivery.values.is_empty());
    }

    /// When the version of each secret of `release` was set.
    pub fn set_at(&self, release: &ReleaseId) -> BTreeMap<SecretName, Timestamp> {
        let delivery = self.deliveries.iter().rfind(|delivery| delivery.release == *release);
        delivery.map(|delivery| delivery.set_at.clone()).unwrap_or_default()
    }

    /// The values that the service of `instance` names.
    pub fn of(&self, instance: &Instance) -> Result<ShimSecrets, Refusal> {
        for_shim(
            instance,
            self.deliveries
                .iter()
                .find(|delivery| delivery.is_for(instance))
                .map(|delivery| &delivery.values),
        )
    }

    /// Masks secret values in a probe's result. The result is reported without passing through a
    /// shim, which would mask them.
    pub fn mask(&self, answer: String) -> String {
        if self.deliveries.is_empty() {
            return answer;
        }
        let values = || {
            self.deliveries
                .iter()
                .flat_map(|delivery| delivery.values.values())
                .map(|value| value.0.as_slice())
        };

        // The result may have been truncated in the middle of a value, or even of a character.
        let answer = answer.trim_end_matches(char::REPLACEMENT_CHARACTER);
        let is_beginning =
            |place: &usize| values().any(|value| value.starts_with(&answer.as_bytes()[*place..]));
        let cut = answer
            .char_indices()
            .map(|(place, _)| place)
            .find(is_beginning)
            .map(|place| &answer.as_bytes()[place..]);
        Scrubber::new(values().chain(cut)).scrub_text(answer)
    }
}

/// Selects the secrets in `values` that the service of `instance` uses.
pub(crate) fn for_shim(
    instance: &Instance,
    values: Option<&AttemptSecrets>,
) -> Result<ShimSecrets, Refusal> {
    let mut secrets = ShimSecrets::default();
    for (variable, used) in &instance.settings.settings.secrets {
        let missing = || {
            let reason = format!(
                "service {} needs the secret `{}`, which this target lacks",
                instance.service,
                used.name()
            );
            Refusal::new(reason, UNREACHABLE)
        };
        let value = values.and_then(|values| values.get(used.name())).ok_or_else(missing)?;
        match used {
            SecretUse::Value(_) => drop(
                secrets
                    .env
                    .insert(variable.clone(), value.as_text().ok_or_else(missing)?.to_owned()),
            ),
            SecretUse::File(name) => drop(secrets.files.insert(name.clone(), value.0.clone())),
        }
    }
    Ok(secrets)
}

fn names<'s>(services: impl Iterator<Item = &'s DesiredService>) -> BTreeSet<&'s str> {
    services.flat_map(|service| service.settings.secrets.values()).map(SecretUse::name).collect()
}

fn has_all(values: &AttemptSecrets, desired: &DesiredRelease) -> bool {
    names(desired.services.values()).into_iter().all(|name| values.contains_key(name))
}

fn count(desired: &DesiredRelease) -> usize {
    desired.services.values().map(|service| service.settings.secrets.len()).sum()
}

/// Asks the servers in turn, until one returns the values or refuses them permanently.
pub(crate) async fn fetch(
    origin: &Origin,
    desired: &DesiredRelease,
    assigned_by: Option<AssignedBy>,
) -> Result<Delivery, DeliverError> {
    let mut first = None;
    for server in &origin.servers {
        match ask(origin, server, desired).await {
            Ok(delivery) => return Ok(Delivery { assigned_by, ..delivery }),
            Err(error) if error.retryable => first = first.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    Err(first.unwrap_or_else(|| DeliverError::new("no server is known", UNREACHABLE, true)))
}

#[derive(Deserialize)]
struct Problem {
    detail: String,
    hint: String,
}

async fn ask(
    origin: &Origin,
    server: &str,
    desired: &DesiredRelease,
) -> Result<Delivery, DeliverError> {
    let away = |why: String| {
        DeliverError::new(
            format!("failed to fetch secrets from {server}: {why}"),
            UNREACHABLE,
            true,
        )
    };
    let broken = |error: reqwest::Error| away(chain(&error.without_url()));
    let url = format!("{server}/v1/agents/secrets/{}/{}", desired.environment, desired.release);
    let response = origin.client.get(url).timeout(ANSWER_WITHIN).send().await.map_err(broken)?;
    let status = response.status();
    if response
        .content_length()
        .is_none_or(|bytes| bytes > (count(desired) * ANSWER_BYTES_EACH) as u64)
    {
        return Err(away(format!("the response ({status}) is too large")));
    }

    if !status.is_success() {
        let Problem { detail, hint } =
            response.json().await.map_err(|_| away(status.to_string()))?;
        return Err(DeliverError {
            reason: detail,
            hint,
            retryable: status != reqwest::StatusCode::CONFLICT,
        });
    }

    let times = response.headers().get(SET_AT_HEADER).and_then(|times| times.to_str().ok());
    let times = times.unwrap_or_default().to_owned();
    // Drop the parser's message, because it may quote a secret.
    let values = rmp_serde::from_slice(&response.bytes().await.map_err(broken)?)
        .map_err(|_| away("the response is malformed".to_owned()))?;
    if !has_all(&values, desired) {
        return Err(away(
            "the server assigns different services to this target than the agent expects"
                .to_owned(),
        ));
    }
    Ok(Delivery {
        release: desired.release.clone(),
        environment: desired.environment.clone(),
        artifact: desired.artifact,
        assigned_by: None,
        set_at: parse_set_at(&values, &times),
        values,
    })
}

fn parse_set_at(values: &AttemptSecrets, header: &str) -> BTreeMap<SecretName, Timestamp> {
    let mut set_at = BTreeMap::new();
    for (name, time) in values.keys().zip(header.split(',')) {
        if let Ok(name) = name.parse()
            && let Ok(time) = time.parse()
        {
            set_at.insert(name, Timestamp(time));
        }
    }
    set_at
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_pipeline_file::{SecretUse, Service};
    use swell_values::{ids::RolloutId, secret::SecretValue, testing::name, units::ByteSize};

    fn secrets() -> Secrets {
        let values = [("db".to_owned(), SecretValue(b"correct-horse-battery".to_vec()))].into();
        let artifact = Digest::default();
        let delivery = Delivery {
            release: name("shop@1"),
            environment: name("live"),
            artifact,
            assigned_by: None,
            values,
            set_at: BTreeMap::new(),
        };
        Secrets { deliveries: vec![delivery], is_unsaved: false }
    }

    fn desired() -> DesiredRelease {
        let secrets_used = [("DB".to_owned(), SecretUse::Value("db".to_owned()))].into();
        let service =
            DesiredService::new(Service { secrets: secrets_used, ..Service::default() }, [].into());
        DesiredRelease {
            release: name("shop@1"),
            environment: name("live"),
            artifact: Digest::default(),
            artifact_size: ByteSize(1),
            unpacked_size: ByteSize(1),
            manifest: Digest::default(),
            services: [(name("api"), service)].into(),
            beside: None,
            healing: None,
            switch: None,
        }
    }

    #[test]
    fn values_are_fetched_again_for_a_new_step_but_not_for_a_takeover() {
        let desired = desired();
        let steps = [
            None,
            Some(AssignedBy::TakeOver(RolloutId(2))),
            Some(AssignedBy::Change(RolloutId(2))),
        ];
        assert_eq!(steps.map(|step| secrets().lacks(&desired, step)), [false, false, true]);
        assert_eq!(steps.map(|step| Secrets::default().lacks(&desired, step)), [true; 3]);
    }

    #[test]
    fn delivery_changes_only_instances_that_use_a_changed_value() {
        let mut journal = crate::state::journal::Journal::default();
        let desired = desired();
        journal.add(&desired, &name("api"), desired.services.values().next().unwrap(), [].into());
        let is_changed = |secret: &str| {
            let mut delivery = secrets().deliveries.remove(0);
            delivery.values.insert(secret.to_owned(), SecretValue(b"rotated".to_vec()));
            secrets().is_changed_by(&delivery, &journal.instances[0])
        };
        assert_eq!(["db", "mail"].map(is_changed), [true, false]);
    }

    #[test]
    fn values_follow_the_services_that_are_placed_here() {
        let mut desired = desired();
        let used = [("KEY".to_owned(), SecretUse::Value("mail".to_owned()))].into();
        let mailer = Service { secrets: used, ..Service::default() };
        desired.services.insert(name("mailer"), DesiredService::new(mailer, [].into()));
        let mut secrets = secrets();
        assert!(secrets.lacks(&desired, None));

        desired.services.remove(&name("api"));
        secrets.retain(&[&desired], &[]);
        assert!(secrets.deliveries.is_empty() && secrets.is_unsaved);
    }

    #[test]
    fn file_opens_only_on_its_target() {
        let own = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        secrets().save(own.path(), own.path()).unwrap();
        assert_eq!(
            Secrets::load(own.path(), own.path()).deliveries[0].values,
            secrets().deliveries[0].values
        );
        assert!(Secrets::load(other.path(), own.path()).deliveries.is_empty());
    }

    #[test]
    fn answer_to_a_probe_is_masked_also_where_it_was_cut() {
        let masked =
            secrets().mask("denied: correct-horse-battery, then correct-horse-b".to_owned());
        assert!(
            masked.starts_with("denied: ")
                && !masked.contains("horse")
                && !masked.contains("ttery"),
            "{masked}"
        );
    }

    #[test]
    fn answer_to_a_probe_is_masked_also_where_it_was_cut_within_a_character() {
        let mut secrets = secrets();
        let value = "correct-horse-battery-€".as_bytes();
        secrets.deliveries[0].values.insert("db".to_owned(), SecretValue(value.to_vec()));
        let masked =
            secrets.mask(format!("denied: {}", String::from_utf8_lossy(&value[..value.len() - 1])));
        assert!(masked.starts_with("denied: ") && !masked.contains("horse"), "{masked}");
    }
}
