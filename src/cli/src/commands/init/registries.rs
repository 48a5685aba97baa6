//! Finds the hosts that a project's packages come from. Many sites use mirrors, so no host is
//! assumed. Each host comes from a lock file or from the package manager itself. A build does not
//! see this machine's settings, so the relevant ones are written into the build's environment.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
};

use super::guess::{Guess, Project};
use swell_client::Url;

/// Python code that prints pip's configured index, its default index, and the host that serves the
/// default index's files.
const ASK_PIP: &str = "from pip._internal.commands import create_command as c; from pip._internal.models.index import PyPI as p; \
                       o = c('install').parse_args([])[0]; print(o.index_url, p.simple_url, p.file_storage_domain, o.cert or '-', *o.extra_index_urls)";

/// Runs a package manager, and returns its output if it succeeds. It runs outside the repository,
/// because the repository's settings could make it send the user's environment variables to any
/// host.
pub fn ask(line: &[&str]) -> Option<String> {
    let output = Command::new(line.first()?)
        .args(&line[1..])
        .current_dir("/")
        .stdin(Stdio::null())
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Guess {
    /// Allows the build to reach `url`. Returns the URL without its credentials, which must not be
    /// committed.
    fn reach(&mut self, url: &str) -> Option<String> {
        let mut url = Url::parse(url.trim_start_matches("git+").trim_start_matches("sparse+"))
            .ok()
            .filter(|url| url.scheme().starts_with("http"))?;
        self.network.insert(format!("{}:{}", url.host_str()?, url.port_or_known_default()?));
        if !url.username().is_empty() && self.edits.iter().all(|(line, _)| line != "network") {
            self.edit(
                "network",
                format!(
                    "{} needs a login, which is left out; pass it with `secrets` under [build]",
                    url.host_str()?
                ),
            );
        }

        url.set_query(None);
        url.set_password(None).and(url.set_username("")).ok()?;
        Some(url.into())
    }

    /// Sets `variable` to `url` for the build. Some mirrors have a token in their path, so a long
    /// path segment makes this ask the user to check the URL.
    fn set_url(&mut self, variable: &str, url: String) {
        if url.split('/').skip(3).any(|part| part.len() >= 16 && !part.contains(['-', '.', ' '])) {
            self.edit(
                &format!("env.{variable}"),
                "if this address contains a token, do not commit it",
            );
        }
        self.set_for_build(variable, url);
    }

    /// Lets the build reach each URL of `text` that follows one of `markers`.
    fn reach_all(&mut self, text: &str, markers: &[&str]) {
        for rest in markers.iter().flat_map(|marker| text.split(marker).skip(1)) {
            self.reach(
                rest.trim_start_matches([' ', '='])
                    .split(|c: char| c.is_whitespace() || "\"'<".contains(c))
                    .next()
                    .unwrap_or_default(),
            );
        }
    }

    fn ask_for_network(&mut self, tool: &str) {
        self.edit(
            "network",
            format!("list the hosts from which {tool} downloads, each as HOST:PORT; this machine does not know them"),
        );
    }

    /// Passes a CA bundle on to the build if the file is below `/etc/ssl/`, which builds can also
    /// read.
    fn trust(&mut self, variable: &str, file: Option<&str>) {
        if let Some(file) = file.filter(|file| file.starts_with("/etc/ssl/")) {
            self.set_for_build(variable, file);
        }
    }
}

impl Project<'_> {
    pub(super) fn add_python_index(&self, guess: &mut Guess) {
        let listed = self.read("requirements.txt");
        guess.reach_all(&listed, &["index-url", "-i ", "--find-links", " @ "]);
        let answer = ["python3", "/usr/bin/python3"]
            .into_iter()
            .find_map(|python| (self.ask)(&[python, "-I", "-c", ASK_PIP]))
            .unwrap_or_default();
        let [index, default, files, authorities, ref others @ ..] =
            answer.split(' ').collect::<Vec<_>>()[..]
        else {
            return guess.ask_for_network("pip");
        };
        if index == default {
            guess.reach(index);
            guess.reach(&format!("https://{files}"));
        } else if let Some(index) = guess.reach(index) {
            guess.set_url("PIP_INDEX_URL", index);
        }

        let others: Vec<String> = others.iter().filter_map(|other| guess.reach(other)).collect();
        if !others.is_empty() {
            guess.set_url("PIP_EXTRA_INDEX_URL", others.join(" "));
        }
        guess.trust("PIP_CERT", Some(authorities));
    }

    pub(super) fn add_npm_registry(&self, guess: &mut Guess) {
        guess.reach_all(&self.read("package-lock.json"), &["\"resolved\": \""]);
        guess.reach_all(&self.read(".npmrc"), &["registry"]);
        let is_own = self.read(".npmrc").lines().any(|line| line.starts_with("registry"));
        let configured =
            if is_own { None } else { (self.ask)(&["npm", "config", "get", "registry"]) };
        match configured.and_then(|registry| guess.reach(&registry)) {
            Some(registry) => guess.set_url("npm_config_registry", registry),
            None if guess.network.is_empty() => guess.ask_for_network("npm"),
            None => {}
        }

        guess.trust(
            "NODE_EXTRA_CA_CERTS",
            (self.ask)(&["printenv", "NODE_EXTRA_CA_CERTS"]).as_deref(),
        );
    }

    pub(super) fn add_go_proxy(&self, guess: &mut Guess) {
        let proxies = (self.ask)(&["go", "env", "GOPROXY"]).unwrap_or_default();
        match proxies.split([',', '|']).find_map(|proxy| guess.reach(proxy)) {
            Some(proxy) => guess.set_url("GOPROXY", proxy),
            None => guess.ask_for_network("Go"),
        }
    }

    /// Adds Cargo's registry hosts. Cargo keeps a directory `HOST-HASH` for each index that it has
    /// used, and that directory has the download URL.
    pub(super) fn add_cargo_registry(&self, guess: &mut Guess) {
        let home = (self.ask)(&["printenv", "CARGO_HOME"])
            .map_or_else(|| self.home().join(".cargo"), PathBuf::from);
        for index in fs::read_dir(home.join("registry/index")).into_iter().flatten().flatten() {
            if let Ok(config) = fs::read_to_string(index.path().join("config.json"))
                && let Some((host, _)) = index.file_name().to_string_lossy().rsplit_once('-')
            {
                guess.reach(&format!("https://{host}"));
                guess.reach_all(&config.replace(' ', ""), &["\"dl\":\""]);
            }
        }

        guess.reach_all(&self.read("Cargo.lock"), &["\"git+", "\"sparse+"]);
        guess.reach_all(&self.read(".cargo/config.toml"), &["\"sparse+"]);
        if fs::read_to_string(home.join("config.toml"))
            .is_ok_and(|own| own.contains("replace-with"))
            && !self.has(".cargo/config.toml")
        {
            guess.edit(
                "network",
                "your Cargo uses a mirror; copy its [source] settings into .cargo/config.toml of the repository",
            );
        } else if guess.network.is_empty() {
            guess.ask_for_network("Cargo");
        }
    }

    pub(super) fn add_maven_repositories(&self, guess: &mut Guess) {
        let settings = fs::read_to_string(self.home().join(".m2/settings.xml")).unwrap_or_default();
        let within = |text: &str, name: &str| {
            text.split(&format!("<{name}>"))
                .skip(1)
                .filter_map(|rest| rest.split(&format!("</{name}>")).next())
                .collect::<String>()
        };
        guess.reach_all(
            &(within(&self.read("pom.xml"), "repositories") + &within(&settings, "mirrors")),
            &["<url>"],
        );
        if settings.contains("<mirror>") && !self.has(".mvn/maven.config") {
            guess.edit("run", "your Maven uses a mirror; copy its settings into the repository, and add --settings FILE");
        } else if guess.network.is_empty() {
            guess.ask_for_network("Maven");
        }
    }

    fn home(&self) -> PathBuf {
        (self.ask)(&["printenv", "HOME"]).unwrap_or_default().into()
    }
}
