//! `swell init`: writes a commented `swell.toml` for the current repository.
//!
//! - `guess`: guesses from the project's files how it is built and started
//! - `registries`: finds the hosts that the project's packages come from

mod guess;
mod registries;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

use serde_json::json;

use self::guess::{Guess, Project};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
};

/// Options of `swell init`
#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// File to write [default: swell.toml in the root of the repository]
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Overwrite an existing file
    #[arg(long)]
    pub force: bool,
}

/// Runs `swell init`.
pub fn run(context: &Context, args: InitArgs) -> Result<Exit> {
    let folder =
        std::env::current_dir().map_err(|error| file_error("find", Path::new("."), &error))?;
    let root = folder.ancestors().find(|folder| folder.join(".git").exists()).unwrap_or(&folder);
    let path = args.file.unwrap_or_else(|| root.join("swell.toml"));
    let guess = Project { root, ask: &registries::ask }.guess();
    let text = text(&guess, &branch(root));
    let mut options = fs::File::options();
    options.write(true);
    if args.force {
        options.create(true).truncate(true)
    } else {
        options.create_new(true)
    };

    let written = options.open(&path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("`{}` already exists", path.display()))
                .hint("edit it, or overwrite it with --force")
        }
        _ => file_error("write", &path, &error),
    })?;

    let line_of = |key: &str| {
        text.lines().position(|line| line.starts_with(key)).map_or(1, |index| index + 1)
    };
    let edits: Vec<(usize, &String)> =
        guess.edits.iter().map(|(key, advice)| (line_of(key), advice)).collect();
    let listed: Vec<_> =
        edits.iter().map(|(line, advice)| json!({ "line": line, "advice": advice })).collect();
    context.output.result(
        &json!({ "file": path, "kind": guess.kind, "guesses": guess.summary(), "edits": listed }),
        || {
            let guesses: String =
                guess.summary().iter().map(|line| format!("  {line}\n")).collect();
            let edits: String = edits
                .iter()
                .map(|(line, advice)| format!("check line {line}: {advice}\n"))
                .collect();
            format!("wrote {} ({})\n{guesses}{edits}", path.display(), guess.kind)
        },
    )?;

    context
        .output
        .progress("next: commit it, run `swell repo create NAME` and `swell pipeline create NAME --repo NAME`, and push");
    Ok(Exit::Done)
}

/// The branch that is checked out.
fn branch(root: &Path) -> String {
    let head = fs::read_to_string(root.join(".git/HEAD")).unwrap_or_default();
    head.trim().strip_prefix("ref: refs/heads/").unwrap_or("main").to_owned()
}

/// Formats a string or a list of strings as TOML. For these types, TOML has the same syntax as
/// JSON.
fn value(value: impl serde::Serialize) -> String {
    json!(value).to_string().replace("\",\"", "\", \"")
}

fn text(guess: &Guess, branch: &str) -> String {
    let variables = |env: &[(String, String)]| {
        env.iter().map(|(name, text)| format!("env.{name} = {}\n", value(text))).collect::<String>()
    };
    let mut text = "# How Groundswell builds, runs and deploys this repository. `swell validate` checks this file.\n".to_owned();
    if let Some(build) = &guess.build {
        text += "\n# Each phase is a shell script. It runs in a container, in a clean checkout of the commit, and reaches only the hosts of `network`.\n";
        text += &format!(
            "[build]\nrun = {}\nnetwork = {}\n{}",
            value(build),
            value(&guess.network),
            variables(&guess.build_env)
        );
    }

    if let Some(key) = &guess.cache_key {
        text += &format!(
            "\n# Downloads are kept from one build to the next.\n[[cache]]\nkey = {}\npaths = [\".cache\"]\n",
            value([key])
        );
    }
    if let Some(test) = &guess.test {
        text += &format!("\n# A failing test fails the build.\n[test]\nrun = {}\n", value(test));
    }

    text += &format!(
        "\n# The files that this phase leaves in $OUT are deployed.\n[package]\nrun = {}\n",
        value(&guess.package)
    );
    text += "\n# Each target chooses the port, and passes it as PORT and as ${port.http}.\n";
    text += &format!(
        "[service.web]\ncommand = {}\nports = {{ http = \"auto\" }}\n{}",
        value(&guess.command),
        variables(&guess.env)
    );
    text += "network = \"private\"  # \"host\" also reaches the target's own ports, such as a database on localhost\n";
    text += &match &guess.health_path {
        Some(path) => format!("health.http = {}\n", value(path)),
        None => "health.port = \"http\"  # only connects; better is a page that shows that it works: health.http = \"/PATH\"\n"
            .to_owned(),
    };
    text.extend(guess.health_host.iter().map(|host| format!("health.host = {}\n", value(host))));
    text += "\n# Each push to this branch is deployed, first to a canary. A release that fails is rolled back.\n";
    text + &format!("[deploy.production]\nauto = {}\n", value([branch]))
}
