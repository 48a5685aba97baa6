//! Sets the secrets that a pipeline file needs and the cluster lacks. It never replaces a value.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::checks;
use crate::{
    commands::{choose, secret::read_value},
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    input::parse,
};
use swell_api::access::secret::{RevealSecret, SecretFilter, SecretScope, SecretView, SetSecret};
use swell_client::{Answer, Client, api};
use swell_init::{Need, Source, compose, variable_for};
use swell_values::digest::Digest;

/// Where the values of missing secrets come from.
#[derive(Debug, clap::Args)]
pub struct SecretArgs {
    /// File of VARIABLE=VALUE lines, such as .env.production, with the values of missing secrets
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// File with the value of one missing secret; can be repeated
    #[arg(long = "secret-file", value_name = "NAME=FILE", value_parser = named_file)]
    secret_files: Vec<(String, PathBuf)>,
}

fn named_file(text: &str) -> Result<(String, PathBuf), &'static str> {
    let (name, file) = text.split_once('=').ok_or("write NAME=FILE, such as api_key=key.txt")?;
    Ok((name.to_owned(), file.into()))
}

/// The values that the user has given on the command line.
#[derive(Default)]
pub struct Given {
    by_name: BTreeMap<String, Vec<u8>>,
    by_variable: BTreeMap<String, String>,
}

impl SecretArgs {
    /// Reads the files.
    pub fn read(&self) -> Result<Given> {
        let mut given = Given::default();
        for (name, file) in &self.secret_files {
            given.by_name.insert(name.clone(), read_value(Some(file))?);
        }
        if let Some(file) = &self.env_file {
            let text =
                fs::read_to_string(file).map_err(|error| file_error("read", file, &error))?;
            let variables = swell_init::parse_env_file(&file.display().to_string(), &text)
                .map_err(|error| Failure::usage(error.to_string()))?;
            given.by_variable.extend(variables);
        }
        Ok(given)
    }
}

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
        for name in self.given.by_name.keys().filter(|name| !is_missing(name)) {
            self.context.output.warn(format!("{name} keeps its value; see `swell secret rotate`"));
        }
        if missing.is_empty() {
            return Ok(());
        }
        if let Some(why) = checks::refusal(self.client, self.pipeline, "manage-secrets").await? {
            return Err(self.refused(&missing, &why));
        }

        let values = self.values(&missing, &existing).await?;
        // A part is stored first, so that a launch that is interrupted here can read it again.
        let (plain, composed): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|name| self.needs[*name].parts().is_empty());
        for name in plain.into_iter().chain(composed) {
            self.set(name, &values[name]).await?;
        }
        Ok(())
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
            if let Source::Composed(text) = &need.source {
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
        if let Some(bytes) = self.given.by_name.get(name) {
            return Some(Value::new(bytes.clone(), "from --secret-file"));
        }
        let variable = variable_for(name);
        if let Some(text) = (self.context.var)(&variable).filter(|text| !text.is_empty()) {
            return Some(Value::new(text, format!("from {variable}")));
        }

        // The file has the address of the former database, and not that of the new accessory.
        let is_generated = |part: &String| self.needs[part].source == Source::Random;
        if need.parts().iter().any(is_generated) {
            return None;
        }
        let keys = need.variables.iter().cloned().chain([name.to_ascii_uppercase(), variable]);
        let mut found = keys.filter_map(|key| self.given.by_variable.get(&key));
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
        self.context.output.progress(format!("set the secret {name} ({})", value.origin));
        Ok(())
    }

    fn unknown(&self, names: &[String]) -> Failure {
        let mut detail = "nothing was pushed, because these secrets have no value:".to_owned();
        for name in names {
            detail += &format!("\n  {name}: {}", describe(&self.needs[name].source));
        }
        let variables: Vec<String> = names.iter().map(|name| variable_for(name)).collect();
        let hint = format!(
            "run this again with --env-file FILE, with --secret-file NAME=FILE, or with {} set",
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
