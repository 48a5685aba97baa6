//! Sets the secrets that a pipeline file needs and the cluster lacks. It never replaces a value.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    checks,
    values::{Given, Unused},
};
use crate::{
    commands::{choose, secret::read_value},
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    input::parse,
};
use swell_api::access::secret::{RevealSecret, SecretFilter, SecretScope, SecretView, SetSecret};
use swell_client::{Answer, Client, api};
use swell_init::{Need, Source, compose, variable_for};
use swell_values::digest::Digest;

/// The origin of the value that an optional secret gets if the user gives none.
const LEFT_EMPTY: &str = "left empty";

/// The value of a secret, and a phrase that says where it came from.
struct Value {
    bytes: Vec<u8>,
    origin: String,
}

impl Value {
    fn new(bytes: impl Into<Vec<u8>>, origin: impl Into<String>) -> Self {
        Self { bytes: bytes.into(), origin: origin.into() }
    }
}

/// The secrets of one pipeline in one environment.
pub struct Secrets<'a> {
    pub context: &'a Context,
    pub client: &'a Client,
    pub pipeline: &'a str,
    pub environment: &'a str,
    /// The top directory of the repository.
    pub root: &'a Path,
    pub needs: BTreeMap<String, Need>,
    /// The secrets that the application runs without.
    pub optional: BTreeSet<String>,
    pub given: Given,
    pub may_ask: bool,
}

impl Secrets<'_> {
    /// Sets all missing secrets. Sets none if a value is unknown.
    pub async fn set_missing(&self) -> Result<()> {
        let existing = self.existing().await?;
        let is_missing = |name: &String| !existing.iter().any(|secret| secret.name == *name);
        let named = self.needs.iter().filter(|(_, need)| need.is_named()).map(|(name, _)| name);
        let missing: Vec<&String> = named.filter(|name| is_missing(name)).collect();
        if missing.is_empty() {
            self.report_unused(&existing, &BTreeMap::new());
            return Ok(());
        }
        if let Some(why) = checks::refusal(self.client, self.pipeline, "manage-secrets").await? {
            return Err(self.refused(&missing, &why));
        }

        let values = self.values(&missing, &existing).await?;
        self.report_unused(&existing, &values);
        let mut empty = missing.clone();
        empty.retain(|name| values[*name].origin == LEFT_EMPTY);

        // A part is stored first, so that a launch that is interrupted here can read it again.
        let (plain, composed): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|name| self.needs[*name].parts().is_empty());
        for name in plain.into_iter().chain(composed) {
            self.set(name, &values[name]).await?;
        }
        if !empty.is_empty() {
            let count = human::count(empty.len() as u64, "optional secret");
            let names = Vec::from_iter(empty.into_iter().cloned()).join(", ");
            self.context.output.progress(format!("left {count} empty: {names}"));
        }
        Ok(())
    }

    /// Names each given value that is not among the new `values`.
    fn report_unused(&self, existing: &[SecretView], values: &BTreeMap<String, Value>) {
        const KEPT: &str = "the secret keeps its value; see `swell secret rotate`";
        let exists = |name: &str| existing.iter().any(|secret| secret.name == name);
        for name in self.given.secrets.keys().filter(|it| exists(it) || !values.contains_key(*it)) {
            let why = if exists(name) { KEPT } else { "swell.toml needs no such secret" };
            self.context.output.warn(format!("not used from --secret-file: {name} ({why})"));
        }

        let mut unused = Unused::default();
        for (variable, text) in &self.given.env_file {
            let mut needs: Vec<_> = self.needs.iter().collect();
            needs.retain(|(name, need)| need.keys(name).contains(variable));
            let has_value =
                |name: &str| values.get(name).is_some_and(|it| it.bytes == text.as_bytes());
            if needs.iter().any(|(name, _)| has_value(name) && !exists(name)) {
                continue;
            }
            let why = if text.is_empty() {
                "it is empty"
            } else if needs.iter().any(|(_, need)| self.has_generated_part(need)) {
                "the secret leads to an accessory"
            } else if needs.iter().any(|(name, _)| exists(name) || !values.contains_key(*name)) {
                KEPT
            } else {
                "the secret has another source"
            };
            unused.add(variable, why);
        }
        unused.report(self.context);
    }

    fn has_generated_part(&self, need: &Need) -> bool {
        need.parts().iter().any(|part| self.needs[part].source == Source::Random)
    }

    /// Whether a secret is optional, and only a question would lead to its value.
    fn stays_empty(&self, name: &str) -> bool {
        let is_unknown = |name: &str| {
            let need = &self.needs[name];
            let is_in_no_file = match &need.source {
                Source::File(path) => !self.root.join(path).exists(),
                source => matches!(source, Source::User(_)),
            };
            is_in_no_file && self.given_value(name, need).is_none()
        };
        let need = &self.needs[name];
        let lacks_part = need.parts().iter().any(|part| {
            is_unknown(part) && (self.optional.contains(part) || !self.needs[part].is_named())
        });
        self.optional.contains(name)
            && (is_unknown(name) || lacks_part && self.given_value(name, need).is_none())
    }

    /// The pipeline's secrets that have a value for the environment.
    async fn existing(&self) -> Result<Vec<SecretView>> {
        let filter = SecretFilter { pipeline: Some(parse(self.pipeline)?), ..Default::default() };
        let (mut secrets, _) =
            Answer::unzip(self.client.list_all(api::list_secrets(&filter)).await?);
        secrets.retain(|secret| {
            let mut environments = secret.entries.iter().map(|it| it.environment.as_deref());
            environments.any(|name| name.is_none_or(|name| name == self.environment))
        });
        Ok(secrets)
    }

    /// The values of the `missing` secrets and of their parts, by name.
    async fn values(
        &self,
        missing: &[&String],
        existing: &[SecretView],
    ) -> Result<BTreeMap<String, Value>> {
        let mut values = BTreeMap::new();
        let mut plain = Vec::new();
        let mut composed = Vec::new();
        for &name in missing {
            let need = &self.needs[name];
            if self.stays_empty(name) {
                values.insert(name.clone(), Value::new("", LEFT_EMPTY));
            } else if let Source::Composed(text) = &need.source {
                if let Some(value) = self.given_value(name, need) {
                    values.insert(name.clone(), value);
                    continue;
                }
                plain.extend(need.parts());
                composed.push((name, text));
            } else {
                plain.push(name.clone());
            }
        }
        plain.sort();
        plain.dedup();

        let mut unknown = Vec::new();
        for name in plain {
            let value = match existing.iter().find(|secret| secret.name == name) {
                Some(secret) => Some(self.reveal(secret).await?),
                None => self.new_value(&name)?,
            };
            match value {
                Some(value) => drop(values.insert(name, value)),
                None => unknown.push(name),
            }
        }
        if !unknown.is_empty() {
            return Err(self.unknown(&unknown));
        }

        for (name, text) in composed {
            let text = compose(text, |part| String::from_utf8_lossy(&values[part].bytes).into());
            let origin = format!("made from {}", self.needs[name].parts().join(" and "));
            values.insert(name.clone(), Value::new(text, origin));
        }
        Ok(values)
    }

    /// The value that a flag, a variable or the file of variables has for a secret.
    ///
    /// Of this process's variables, only `SECRET_NAME` counts. Otherwise a pipeline file could ask
    /// for any token in the user's shell.
    fn given_value(&self, name: &str, need: &Need) -> Option<Value> {
        if let Some(bytes) = self.given.secrets.get(name) {
            return Some(Value::new(bytes.clone(), "from --secret-file"));
        }
        let variable = variable_for(name);
        if let Some(text) = (self.context.var)(&variable).filter(|text| !text.is_empty()) {
            return Some(Value::new(text, format!("from {variable}")));
        }

        // The file has the address of the former database, and not that of the new accessory.
        if self.has_generated_part(need) {
            return None;
        }
        let mut found = need.keys(name).into_iter().filter_map(|key| self.given.env_file.get(&key));
        found.find(|text| !text.is_empty()).map(|text| Value::new(text.clone(), "from --env-file"))
    }

    /// A value for a secret that has no parts. None if only the user knows it, and does not tell.
    fn new_value(&self, name: &str) -> Result<Option<Value>> {
        let need = &self.needs[name];
        if let Some(value) = self.given_value(name, need) {
            return Ok(Some(value));
        }
        Ok(match &need.source {
            Source::Random => Some(Value::new(Digest(random()?).hex(), "generated")),
            Source::LaravelKey => {
                Some(Value::new(format!("base64:{}", STANDARD.encode(random()?)), "generated"))
            }
            Source::File(path) => {
                Some(Value::new(read_value(Some(&self.root.join(path)))?, format!("from {path}")))
            }
            Source::User(what) if self.may_ask => {
                let text = choose::ask_hidden(&format!("secret {name}, {what} (hidden): "))?;
                (!text.is_empty()).then(|| Value::new(text, "as you typed it"))
            }
            Source::User(_) | Source::Composed(_) => None,
        })
    }

    async fn reveal(&self, secret: &SecretView) -> Result<Value> {
        let request = RevealSecret {
            pipeline: secret.pipeline.as_deref().map(parse).transpose()?,
            environment: Some(parse(self.environment)?),
            version: None,
            why: Some("part of another secret, for `swell launch`".to_owned()),
        };
        let answer = self.client.send(api::reveal_secret(&secret.name, &request)).await?;
        let bytes = STANDARD.decode(answer.view.value_base64).map_err(std::io::Error::other)?;
        Ok(Value::new(bytes, "stored"))
    }

    async fn set(&self, name: &str, value: &Value) -> Result<()> {
        let need = &self.needs[name];
        let scope = SecretScope {
            pipelines: vec![parse(self.pipeline)?],
            services: !need.variables.is_empty(),
            builds: need.is_for_builds,
            ..Default::default()
        };
        let request = SetSecret {
            name: parse(name)?,
            pipeline: Some(parse(self.pipeline)?),
            environment: None,
            value: None,
            value_base64: Some(STANDARD.encode(&value.bytes)),
            vault: None,
            scope: Some(scope),
            why: None,
        };
        self.client.send(api::set_secret(&request)).await?;
        if value.origin != LEFT_EMPTY {
            self.context.output.progress(format!("set the secret {name} ({})", value.origin));
        }
        Ok(())
    }

    fn unknown(&self, names: &[String]) -> Failure {
        let mut detail = "nothing was pushed, because these secrets have no value:".to_owned();
        for name in names {
            detail += &format!("\n  {name}: {}", describe(&self.needs[name].source));
        }
        let variables: Vec<String> = names.iter().map(|name| variable_for(name)).collect();
        let hint = format!(
            "run this again with --env-file FILE, with --secret-file NAME=FILE, or with {} set; \
             if the application runs without one, end its line in swell.toml with `# optional`",
            variables.join(" and ")
        );
        Failure::new(Exit::Usage, "secrets_missing", detail)
            .hint(hint)
            .with_field("secrets", names.into())
    }

    fn refused(&self, missing: &[&String], why: &str) -> Failure {
        let mut detail = format!("nothing was pushed, because secrets are missing; {why}");
        for &name in missing {
            let need = &self.needs[name];
            let services = if need.variables.is_empty() { "" } else { " --services" };
            let builds = if need.is_for_builds { " --builds" } else { "" };
            let set = format!("swell secret set {name} --pipeline {}", self.pipeline);
            detail += &format!("\n  {set}{services}{builds}  # {}", describe(&need.source));
        }
        checks::not_allowed(detail).hint(
            "ask an owner of the pipeline or an administrator to set them, then run this again",
        )
    }
}

/// Says what the value of a secret should be.
fn describe(source: &Source) -> String {
    human::printable(&match source {
        Source::Random => "any random text".to_owned(),
        Source::LaravelKey => "the output of `php artisan key:generate --show`".to_owned(),
        Source::User(what) => what.clone(),
        Source::File(path) => format!("the content of {path}"),
        Source::Composed(text) => compose(text, |part| format!("<{part}>")),
    })
}

fn random() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| Failure::new(Exit::Failed, "random", error.to_string()))?;
    Ok(bytes)
}
