//! Puts the variables that a user gives to `swell launch` into a pipeline file. Each is used, or
//! listed with the reason why not. A value of an env file gets into the text only if it is known
//! to be harmless. For any other, the file names a new secret.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::{PipelineFile, Service, variables};

use crate::{
    file_edits,
    hazards::is_debug_variable,
    needs::Need,
    secrets::{Secrets, has_secrets, is_secret_name, is_switch},
    text::{captures, literal, matches, name_from},
};

/// Variables that describe the machine on which the env file was used, or configure Docker.
const OF_THE_MACHINE: &str =
    r"\A(PORT|HOST|HOSTNAME|HOME|PATH|USER|PWD|(SWELL|COMPOSE|DOCKER)_.*)\z";
/// The kinds of variables that hold no secret: patterns of the name's end, and of the value. A name
/// alone proves nothing, because a password may have slipped into the wrong line.
const HARMLESS: [(&str, &str); 7] = [
    ("HOST|DOMAIN", r"(\w+://)?(([a-z0-9-]+\.)+[a-z]{2,}|\d{1,3}(\.\d{1,3}){3})(:\d{1,5})?/?"),
    ("PORT", r"\d{1,5}"),
    ("ENV|ENVIRONMENT", "(?i)prod|production|staging|stage|preview|demo|live"),
    ("LEVEL", r"(?i)trace|debug|verbose|info|notice|warn|warning|error|critical|fatal|silent|\d"),
    ("REGION", r"auto|[a-z]{2}(-[a-z]+)+-\d"),
    ("LANG|LC_[A-Z]+|LOCALE|LANGUAGE", r"(C|[a-z]{2}([_-][A-Za-z]{2})?)(\.(?i:utf-?8))?"),
    ("TZ|TIME_?ZONE", "UTC|[A-Z][a-z]+(/[A-Z][A-Za-z_-]+){1,2}"),
];
/// Values in which no login and no passphrase fits: an origin or a host, an email address, a time
/// zone, a path, or up to three words.
const SIMPLE: &str = concat!(
    r"\A((\w+://)?[\w.-]+(:\d{1,5})?/?|[\w.+-]+@[\w.-]+|[A-Z][a-z]+(/[A-Z][A-Za-z_-]+){1,2}|",
    r"(/[\w.-]+)+/?|[^\s:@/=]+( [^\s:@/=]+){0,2})\z",
);
const NO_PLACE: &str = "swell.toml could not be edited to hold it";

/// A pipeline file with the variables that were given so far.
#[derive(Debug)]
pub struct GivenVariables {
    pub text: String,
    pub file: PipelineFile,
    environment: String,
    /// The names of the variables that the file now has with the given value.
    pub plain: Vec<String>,
    /// The secrets that the file now names, each with its variable.
    pub new_secrets: BTreeMap<String, String>,
    /// The service that was internal, and is now public.
    pub published: Option<String>,
}

impl GivenVariables {
    /// Begins with `file`, which was parsed from `text` and is deployed to `environment`.
    pub fn new(text: String, file: PipelineFile, environment: &str) -> Self {
        let environment = environment.to_owned();
        Self {
            text,
            file,
            environment,
            plain: Vec::new(),
            new_secrets: BTreeMap::new(),
            published: None,
        }
    }

    /// Sets a variable as the user has typed it, with its `${…}`. An error says why it is refused.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        if self.file.service.values().any(|service| service.secrets.contains_key(name)) {
            return Err("swell.toml takes it from a secret".to_owned());
        }
        if looks_secret(name, value) {
            return Err("it looks like a secret, and swell.toml is committed".to_owned());
        }
        self.set_plain(name, value)
    }

    /// Takes a variable of an env file that is the value of none of `needs`. An error says why it
    /// is not used.
    pub fn adopt(
        &mut self,
        name: &str,
        value: &str,
        needs: &BTreeMap<String, Need>,
    ) -> Result<(), String> {
        if let Some(why) = self.objection(name, value) {
            return Err(why.to_owned());
        }
        if self.is_harmless(name, value) {
            return self.set_plain(name, &literal(value));
        }
        self.add_secret(name, needs)
    }

    /// Lets anybody reach the service `name`. An error says why that is not possible.
    pub fn publish(&mut self, name: &str) -> Result<(), String> {
        let found = self.file.service.iter().find(|(other, _)| other.as_str() == name);
        let (_, service) = found.ok_or("swell.toml has no such service")?;
        if service.traffic_port().is_none() {
            return Err("it has no port for requests".to_owned());
        }
        if !service.proxy.internal {
            return Ok(());
        }
        let text = file_edits::remove(&self.text, &["service", name, "proxy", "internal"]);
        self.accept(Some(text.ok_or("its `proxy.internal` has to be removed by hand")?))?;
        self.published = Some(name.to_owned());
        Ok(())
    }

    /// Whether a value may be committed. A mode for development must be, so that a launch sees it.
    fn is_harmless(&self, name: &str, value: &str) -> bool {
        let is_plain_already = self.values_of(name).any(|present| present.is_some());
        // The path of a URL may be all that protects it.
        let is_origin = name.ends_with("URL") && matches(r"\A\w+://[\w.-]+(:\d+)?/?\z", value);
        let kind = HARMLESS.iter().find(|(end, _)| matches(&format!(r"(\A|_)({end})\z"), name));
        let is_known = match kind {
            Some((_, form)) => matches(&format!(r"\A({form})\z"), value),
            None => is_plain_already || is_origin,
        };
        let is_debug = is_debug_variable(&format!("{name}={value}")) && !is_secret_name(name);
        let is_committed = self.values_of(name).flatten().any(|present| present == literal(value));
        // Mail services make passwords of 16 small letters.
        let is_simple = matches(SIMPLE, value) && !matches(r"\A[a-z]{16}\z", value);
        is_switch(value)
            || (is_committed || is_simple) && is_debug
            || (is_committed || is_simple && is_known) && !looks_secret(name, value)
    }

    /// An env file was written for another place. Its values must not undo what ties the
    /// application to its address, its data and its accessories here.
    fn objection(&self, name: &str, value: &str) -> Option<&'static str> {
        let present: BTreeSet<String> = self.values_of(name).flatten().collect();
        if present.len() == 1 && present.contains(&literal(value)) {
            return None;
        }
        let is_computed = |text: &String| variables(text).is_ok_and(|all| !all.is_empty());
        let is_of_accessory = self.file.accessory.values().any(|it| it.env.contains_key(name));
        Some(if value.is_empty() {
            "it is empty"
        } else if matches(OF_THE_MACHINE, name) {
            "it describes another machine"
        } else if present.iter().any(is_computed) {
            "swell.toml computes it"
        } else if is_of_accessory || present.iter().any(|text| self.leads_inside(text)) {
            "it has to match another service or an accessory"
        } else if matches(r"\blocalhost\b|\b127\.0\.0\.1\b|host\.docker\.internal", value) {
            "its value names localhost"
        } else {
            return None;
        })
    }

    /// The value that each service has for a variable.
    fn values_of(&self, name: &str) -> impl Iterator<Item = Option<String>> {
        let mut environments = self.file.environment.iter();
        let settings =
            environments.find(|(environment, _)| environment.as_str() == self.environment);
        let shared = settings.and_then(|(_, settings)| settings.env.get(name));
        self.file.service.values().map(move |service| shared.or(service.env.get(name)).cloned())
    }

    /// Whether `text` names a program of the file as a host, or is an accessory's user or database.
    fn leads_inside(&self, text: &str) -> bool {
        let hosts = captures(r"(?:\A|//|@|,)([\w-]+)(?:\z|:\d|/|,)", text);
        let mut of_accessories = self.file.accessory.values().flat_map(|it| &it.env);
        self.file.named_programs().any(|(name, _)| hosts.iter().any(|host| host == name.as_str()))
            || of_accessories.any(|(name, it)| it == text && matches("USER|DB|DATABASE", name))
    }

    fn set_plain(&mut self, name: &str, value: &str) -> Result<(), String> {
        let present: Vec<String> = self.values_of(name).flatten().collect();
        if present.is_empty() || present.iter().any(|text| text != value) {
            let path = ["environment", &self.environment, "env", name];
            self.accept(file_edits::set(&self.text, &path, value))?;
        }
        self.plain.push(name.to_owned());
        Ok(())
    }

    fn add_secret(&mut self, variable: &str, needs: &BTreeMap<String, Need>) -> Result<(), String> {
        let secret = name_from(variable);
        if needs.contains_key(&secret) || self.new_secrets.contains_key(&secret) {
            return Err(format!("the secret {secret} holds another variable"));
        }
        let receivers = self.receivers(variable);
        if receivers.is_empty() {
            return Err("no service runs a program".to_owned());
        }

        let path = ["environment", &self.environment, "env", variable];
        let mut text = file_edits::remove(&self.text, &path);
        for service in &receivers {
            text = text
                .and_then(|text| file_edits::remove(&text, &["service", service, "env", variable]))
                .and_then(|text| {
                    file_edits::set(&text, &["service", service, "secrets", variable], &secret)
                });
        }
        self.accept(text)?;
        self.new_secrets.insert(secret, variable.to_owned());
        Ok(())
    }

    /// The services that get a new secret: those that have the variable, or else those that run the
    /// project's own code, or else all. A proxy from a published image needs no key of the project.
    fn receivers(&self, variable: &str) -> Vec<String> {
        let choices: [&dyn Fn(&Service) -> bool; 3] =
            [&|it| it.env.contains_key(variable), &|it| it.image.is_none(), &|_| true];
        let names = |is_chosen: &dyn Fn(&Service) -> bool| -> Vec<String> {
            let running = self.file.service.iter().filter(|(_, it)| it.files.is_none());
            running.filter(|(_, it)| is_chosen(it)).map(|(name, _)| name.to_string()).collect()
        };
        choices.into_iter().map(names).find(|names| !names.is_empty()).unwrap_or_default()
    }

    /// Keeps an edited text if it is a valid pipeline file.
    fn accept(&mut self, text: Option<String>) -> Result<(), String> {
        let text = text.ok_or(NO_PLACE)?;
        self.file = PipelineFile::parse(&text).map_err(|problems| {
            problems.first().map_or(NO_PLACE.to_owned(), |problem| problem.message.clone())
        })?;
        self.text = text;
        Ok(())
    }
}

/// Whether a value could be a secret. A false alarm costs little, since the value is used either
/// way, so this suspects more than `swell init` does of files that are committed already.
fn looks_secret(name: &str, value: &str) -> bool {
    if is_switch(value) {
        return false;
    }
    let is_token = |run: &String| {
        let kinds = ["[0-9]", "[a-z]", "[A-Z]"].into_iter().filter(|kind| matches(kind, run));
        run.len() >= 24 || matches("[0-9]", run) || kinds.count() > 1 && run.len() >= 16
    };
    has_secrets(&Secrets::default().conceal_variable(name, value))
        || matches(
            "(?i)WEBHOOK|PRIVATE|LICEN[CS]E|SIGNATURE|SIGNING|(^|_)(PIN|SEED|HASH|KEY|TOKEN)(_|$)",
            name,
        )
        || matches(r"\n|://[^/\s]*@|://\S*\?|[!#%^&]", value)
        || matches(r"(?i)\b[0-9a-f]{8}-[0-9a-f]{4}-", value)
        || captures("([A-Za-z0-9]{10,})", value).iter().any(is_token)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FILE: &str = r#"[accessory.db]
image = "postgres"
env.POSTGRES_USER = "app"

[service.proxy]
image = "nginx"

# The shop.
[service.web]
command = ["shop"]
env.BASE_URL = "${url}"
env.DB_HOST = "db"
env.DB_USER = "app"
env.MAIL_URL = "smtp://mail.example.com"
env.TITLE = "Shop"
secrets.API_KEY = "api_key"
"#;

    fn given() -> GivenVariables {
        GivenVariables::new(FILE.to_owned(), PipelineFile::parse(FILE).unwrap(), "production")
    }

    #[test]
    fn plain_values_go_into_the_environment_once() {
        let mut given = given();
        for _ in 0..2 {
            given.adopt("TITLE", "Ada's ${shop}", &BTreeMap::new()).unwrap();
            given.adopt("DB_USER", "app", &BTreeMap::new()).unwrap();
            given.set("CALLBACK", "${url}/done").unwrap();
        }
        let added = "\n[environment.production]\nenv.TITLE = \"Ada's $${shop}\"\n\
                     env.CALLBACK = \"${url}/done\"\n";
        assert_eq!(given.text, format!("{FILE}{added}"));
    }

    #[test]
    fn value_that_could_be_a_secret_stays_out_of_the_file() {
        let values = [
            ("STRIPE_SECRET", "word"),
            ("MAIL_URL", "smtp://ada:word@mail.example.com"),
            ("ERRORS", "https://word@errors.example.com/1"),
            ("CHAT_WEBHOOK", "https://chat.example.com/word"),
            ("FEED", "https://example.com/feed?sig=word"),
            ("MAPS", "word7Zq2Lm9x"),
            ("ACCOUNT", "{\n\"word\": 1}"),
            ("TENANT", "123e4567-e89b-12d3-a456-word"),
        ];
        let mut given = given();
        for (name, value) in values {
            assert!(given.set(name, value).unwrap_err().contains("secret"), "{name}");
            given.adopt(name, value, &BTreeMap::new()).unwrap();
        }
        assert!(!given.text.contains("word"), "{}", given.text);
        let secrets: Vec<_> = given.file.service.values().map(|it| it.secrets.len()).collect();
        assert_eq!(secrets, [0, 1 + values.len()], "the proxy gets none");
        assert_eq!(given.new_secrets["mail_url"], "MAIL_URL");
    }

    #[test]
    fn value_of_an_env_file_is_committed_only_if_it_is_known_to_be_harmless() {
        let mut given = given();
        let unknown = [("DOOR", "word"), ("BANK", "1234"), ("FEED_URL", "https://a.test/word")];
        let harmless = [
            ("SIGNUPS", "false"),
            ("TZ", "Europe/Oslo"),
            ("LOG_LEVEL", "info"),
            ("SMTP_HOST", "mail.test"),
            ("CDN_URL", "https://cdn.test"),
            ("APP_MODE", "development"),
            ("TITLE", "Store"),
        ];
        for (name, value) in unknown.into_iter().chain(harmless) {
            given.adopt(name, value, &BTreeMap::new()).unwrap();
        }
        assert!(unknown.iter().all(|(_, value)| !given.text.contains(value)), "{}", given.text);
        assert_eq!(given.new_secrets.len(), unknown.len());
        assert_eq!(given.plain, harmless.map(|(name, _)| name));
    }

    #[test]
    fn login_or_passphrase_is_not_committed_under_any_name() {
        let values = [
            "app:Summer24@tcp(db.corp:3306)/app",
            "app/Summer24@db.corp/orcl",
            "admin:Summer24",
            "one two three four five six seven eight nine ten eleven twelve",
            "abcd efgh ijkl mnop",
            "abcdefghijklmnop",
        ];
        for name in ["MYSQL_CONN", "ADMIN_LOGIN", "DB_URL", "ORACLE_HOST", "MAIL_URL", "TITLE"] {
            for value in values {
                let mut given = given();
                given.adopt(name, value, &BTreeMap::new()).unwrap();
                assert!(!given.text.contains(value), "{name}={value}");
            }
        }
    }

    #[test]
    fn password_of_one_word_is_not_committed_under_a_harmless_name() {
        for name in ["PG_HOST", "MAIL_HOST", "DB_PORT", "APP_ENV", "LOG_LEVEL", "S3_REGION", "TZ"] {
            for value in ["Summer24", "swordfish", "Summer.24"] {
                let text = format!("{FILE}env.MAIL_HOST = 'mail.test'\n");
                let file = PipelineFile::parse(&text).unwrap();
                let mut given = GivenVariables::new(text, file, "production");
                given.adopt(name, value, &BTreeMap::new()).unwrap();
                assert!(!given.text.contains(value), "{name}={value}");
            }
        }
    }

    #[test]
    fn only_the_named_service_is_published() {
        let section = |name| format!("[service.{name}]\nimage = 'a'\nports.http = 80\n");
        let internal = "proxy.internal = true\n";
        let text = format!("{FILE}{}{internal}{}{internal}", section("a"), section("b"));
        let file = PipelineFile::parse(&text).unwrap();
        let mut given = GivenVariables::new(text, file, "production");
        assert!(given.publish("c").is_err() && given.publish("web").is_err());
        for _ in 0..2 {
            given.publish("a").unwrap();
        }
        assert_eq!(given.text, format!("{FILE}{}{}{internal}", section("a"), section("b")));
    }

    #[test]
    fn value_for_another_place_is_not_used_and_has_a_reason() {
        let values = [
            ("BASE_URL", "https://old.example.com", "computes"),
            ("DB_HOST", "old.example.com", "accessory"),
            ("DB_USER", "old", "accessory"),
            ("POSTGRES_USER", "old", "accessory"),
            ("CACHE", "localhost:6379", "localhost"),
            ("PORT", "3000", "machine"),
            ("TITLE", "", "empty"),
            ("log.level", "info", "name"),
        ];
        let mut given = given();
        for (name, value, reason) in values {
            let why = given.adopt(name, value, &BTreeMap::new()).unwrap_err();
            assert!(why.contains(reason), "{name}: {why}");
        }
        assert!(given.set("API_KEY", "0").is_err());
        assert_eq!(given.text, FILE);
    }
}
