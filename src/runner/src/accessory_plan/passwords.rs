//! The throwaway values of the secrets that the accessories of the tests name.

use std::collections::{BTreeMap, BTreeSet};

use super::listed;
use swell_pipeline_file::{PipelineFile, SecretUse, Service};
use swell_sandbox::shim::SECRETS_FOLDER;

/// Begins each value. Some databases demand three kinds of characters, and these need no quoting in
/// a URL, a shell or SQL.
const PREFIX: &str = "Test_";
/// With the prefix, the value stays within the 32 characters of a MySQL user's name.
const RANDOM_BYTES: usize = 12;

/// A new value for each secret of the listed accessories, by the secret's name.
#[derive(Debug, Default)]
pub(crate) struct Passwords(BTreeMap<String, String>);

impl Passwords {
    /// Fails if the kernel gives no random bytes.
    pub fn generate(file: &PipelineFile) -> Result<Self, getrandom::Error> {
        let mut values = BTreeMap::new();
        for name in listed(file).into_iter().flat_map(|(_, accessory)| secret_names(accessory)) {
            let mut random = [0; RANDOM_BYTES];
            getrandom::fill(&mut random)?;
            values.insert(name.clone(), format!("{PREFIX}{}", hex::encode(random)));
        }
        Ok(Self(values))
    }

    /// The name and the content of each secret's file.
    pub fn files(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.0.iter().map(|(name, value)| (name.clone(), value.clone().into_bytes()))
    }

    /// What a variable with this use holds. None if no listed accessory names the secret.
    pub fn variable(&self, used: &SecretUse) -> Option<String> {
        let value = self.0.get(name_of(used))?;
        Some(match used {
            SecretUse::Value(_) => value.clone(),
            SecretUse::File(name) => format!("{SECRETS_FOLDER}/{name}"),
        })
    }

    /// Each variable that the script's services or the listed accessories set from a secret, unless
    /// `[test]` sets it. It has no value if the secret is not one of these, or if two services use
    /// the variable for different secrets. Services go before accessories.
    pub fn script_variables(&self, file: &PipelineFile) -> BTreeMap<String, Option<String>> {
        let Some(test) = &file.test else { return BTreeMap::new() };
        let is_tested = |name| test.service.as_ref().is_none_or(|tested| tested == name);
        let services = file.service.iter().filter(|(name, _)| is_tested(*name));

        let mut variables = self.agreed(listed(file).into_iter().map(|(_, accessory)| accessory));
        variables.extend(self.agreed(services.map(|(_, service)| service)));
        variables.retain(|name, _| !test.env.contains_key(name));
        variables
    }

    fn agreed<'s>(
        &self,
        services: impl Iterator<Item = &'s Service>,
    ) -> BTreeMap<String, Option<String>> {
        let mut values: BTreeMap<String, BTreeSet<Option<String>>> = BTreeMap::new();
        for (variable, used) in services.flat_map(|service| &service.secrets) {
            values.entry(variable.clone()).or_default().insert(self.variable(used));
        }
        let only = |mut all: BTreeSet<Option<String>>| {
            if all.len() == 1 { all.pop_first().flatten() } else { None }
        };
        values.into_iter().map(|(variable, all)| (variable, only(all))).collect()
    }
}

/// The names of the secrets that `service` uses. One may appear several times.
pub(crate) fn secret_names(service: &Service) -> impl Iterator<Item = &String> {
    service.secrets.values().map(name_of)
}

fn name_of(used: &SecretUse) -> &String {
    let (SecretUse::Value(name) | SecretUse::File(name)) = used;
    name
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        build.dockerfile = "Dockerfile"
        test = { run = "check", accessories = ["db"], env.OWN = "own" }
        [service.web.secrets]
        DB_PASSWORD = "db_password"
        DB_PASSWORD_FILE.file = "db_password"
        DATABASE_URL = "database_url"
        CACHE_PASSWORD = "cache_password"
        OWN = "db_password"
        PASSWORD = "db_password"
        [service.worker.secrets]
        PASSWORD = "root_password"
        [accessory.db]
        image = "postgres"
        secrets = { POSTGRES_PASSWORD = "db_password", ROOT = "root_password" }
        [accessory.cache]
        image = "redis"
        secrets.REDIS_PASSWORD = "cache_password"
    "#;

    #[test]
    fn script_gets_only_the_secrets_of_listed_accessories_under_the_names_that_services_use() {
        let file = PipelineFile::parse(FILE).unwrap();
        let passwords = Passwords::generate(&file).unwrap();
        let variables = passwords.script_variables(&file);

        let password = Some(passwords.0["db_password"].clone());
        assert_eq!(variables["DB_PASSWORD"], password);
        assert_eq!(variables["POSTGRES_PASSWORD"], password);
        assert_eq!(variables["DB_PASSWORD_FILE"].as_deref(), Some("/run/secrets/db_password"));
        for name in ["DATABASE_URL", "CACHE_PASSWORD", "PASSWORD"] {
            assert_eq!(variables[name], None, "{name}");
        }
        assert!(!variables.contains_key("OWN") && !variables.contains_key("REDIS_PASSWORD"));
        assert_ne!(Passwords::generate(&file).unwrap().0, passwords.0);
    }

    #[test]
    fn service_of_the_tests_decides_a_variable_on_which_services_differ() {
        let file = PipelineFile::parse(&FILE.replace("run =", "service = 'web', run =")).unwrap();
        let variables = Passwords::generate(&file).unwrap().script_variables(&file);
        assert_eq!(variables["PASSWORD"], variables["DB_PASSWORD"]);
    }
}
