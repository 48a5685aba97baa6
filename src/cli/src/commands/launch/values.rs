//! Reads the variables and secrets that the user gives to a launch, and sorts out those that belong
//! into the pipeline file. This module does not talk to the cluster.

use std::{collections::BTreeMap, fs, path::PathBuf};

use crate::{
    commands::{reconfigure, secret::read_value},
    context::Context,
    failure::{Failure, Result, file_error},
    human,
};
use swell_init::{GivenVariables, Need};

/// Where variables, and the values of missing secrets, come from.
#[derive(Debug, clap::Args)]
pub struct ValueArgs {
    /// File of VARIABLE=VALUE lines, such as .env.production, with variables and missing secrets
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Set a variable that is no secret, for all services in this environment; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = reconfigure::variable)]
    set: Vec<(String, String)>,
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
    /// The files that were read, which must not be committed.
    pub files: Vec<PathBuf>,
    /// The values of secrets, by name.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The env file. After [`Self::apply`], it has only values of secrets.
    pub env_file: BTreeMap<String, String>,
    set: Vec<(String, String)>,
}

impl ValueArgs {
    /// Reads the files.
    pub fn read(self) -> Result<Given> {
        let mut given = Given { set: self.set, ..Given::default() };
        for (name, file) in self.secret_files {
            given.secrets.insert(name, read_value(Some(&file))?);
            given.files.push(file);
        }
        if let Some(file) = self.env_file {
            let text =
                fs::read_to_string(&file).map_err(|error| file_error("read", &file, &error))?;
            let variables = swell_init::parse_env_file(&file.display().to_string(), &text)
                .map_err(|error| Failure::usage(error.to_string()))?;
            given.env_file.extend(variables);
            given.files.push(file);
        }
        Ok(given)
    }
}

impl Given {
    /// Gives `file` all variables that are not the value of one of `needs`. Returns those of the
    /// env file that are not used.
    pub fn apply(
        &mut self,
        file: &mut GivenVariables,
        needs: &BTreeMap<String, Need>,
    ) -> Result<Unused> {
        for (name, value) in &self.set {
            file.set(name, value).map_err(|why| {
                Failure::usage(format!("failed to set {name}: {why}"))
                    .hint("give a secret with --env-file or --secret-file")
            })?;
        }

        let mut unused = Unused::default();
        let keys: Vec<String> = needs.iter().flat_map(|(name, need)| need.keys(name)).collect();
        for (name, value) in self.env_file.iter().filter(|(name, _)| !keys.contains(name)) {
            if self.set.iter().any(|(other, _)| other == name) {
                unused.add(name, "--set replaces it");
            } else if let Err(why) = file.adopt(name, value, needs) {
                unused.add(name, &why);
            }
        }
        let is_new_secret = |name: &String| file.new_secrets.values().any(|it| it == name);
        self.env_file.retain(|name, _| keys.contains(name) || is_new_secret(name));
        Ok(unused)
    }
}

/// The variables of the env file that are not used, by reason.
#[derive(Default)]
pub struct Unused(BTreeMap<String, Vec<String>>);

impl Unused {
    /// `why` completes "because".
    pub fn add(&mut self, variable: &str, why: &str) {
        self.0.entry(why.to_owned()).or_default().push(variable.to_owned());
    }

    /// Prints one warning for each reason.
    pub fn report(self, context: &Context) {
        for (why, variables) in self.0 {
            let line = format!("not used from --env-file: {} ({why})", variables.join(", "));
            context.output.warn(human::printable(&line));
        }
    }
}
