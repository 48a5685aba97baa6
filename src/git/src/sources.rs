//! The sources that this machine's operator allows, and their credentials. They come from the
//! `[git]` table in a server's or runner's configuration file.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use serde::Deserialize;

use crate::{
    command::{Git, Invocation},
    error::GitError,
    files,
};
use swell_records::pipeline::{Address, AllowedSources, OpenLogins, Transport};
use swell_values::{ids::PipelineName, units::ByteSize};

/// The ssh command. It ignores the settings, keys and agent of the user who runs this process.
/// Git's shell expands the variables.
const SSH: &str = "ssh -F none -oBatchMode=yes -oConnectTimeout=15 -oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oIdentitiesOnly=yes \
                   -oIdentityFile=\"'${SWELL_KEY:-none}'\" -oUserKnownHostsFile=\"'${SWELL_KNOWN_HOSTS:-/dev/null}'\"";

/// Lets git read the one named local repository even if another user owns it. The setting goes here
/// because git does not pass `-c` options on to `upload-pack`.
const UPLOAD_PACK: &str = "--upload-pack=git -c safe.directory=\"$SWELL_SOURCE\" -c safe.directory=\"$SWELL_SOURCE/.git\" upload-pack";

/// A credential helper that gives `git-lfs` the user and password from its environment.
const CREDENTIAL_HELPER: &str =
    r#"!f() { printf 'username=%s\npassword=%s\n' "$SWELL_USER" "$SWELL_PASSWORD"; }; f"#;

/// Locations of the system's CA certificates on different distributions.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The user name that goes with a token; the common forges accept it.
const TOKEN_USER: &str = "oauth2";

/// The `[git]` table. By default, https and ssh sources are allowed, without credentials.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GitSettings {
    /// Directories under which local paths are allowed as sources.
    pub local_roots: Vec<String>,
    /// Address prefixes under which plain http sources are allowed.
    pub http_roots: Vec<String>,
    /// PEM file with the site's own certificate authorities, which are trusted in addition to the
    /// system's.
    pub ca_file: Option<PathBuf>,
    /// Maximum disk space of one mirror.
    pub mirror_size_max: ByteSize,
    #[serde(rename = "credential")]
    pub credentials: Vec<CredentialSettings>,
}

impl Default for GitSettings {
    fn default() -> Self {
        Self {
            local_roots: Vec::new(),
            http_roots: Vec::new(),
            ca_file: None,
            mirror_size_max: ByteSize(10 << 30),
            credentials: Vec::new(),
        }
    }
}

/// One `[[git.credential]]` table. It applies to the sources under `prefix`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialSettings {
    pub prefix: String,
    /// The file with the token or password, or for ssh with the private key.
    pub file: PathBuf,
    /// The user name that goes with a token or password.
    pub user: Option<String>,
    /// A file with ssh host keys to trust in addition to those in `/etc/ssh/ssh_known_hosts`.
    pub known_hosts: Option<PathBuf>,
}

/// How git gets access to a source.
#[derive(Clone)]
enum Access {
    Anonymous,
    /// The local root that contains the source. The whole root is granted, so that a link inside it
    /// cannot influence which paths are granted.
    Root(PathBuf),
    Password {
        user: String,
        password: String,
    },
    /// The password for a server of this cluster, which is reached without a proxy.
    Cluster(String),
    /// The contents of the private key and `known_hosts` files for ssh.
    Key {
        key: Vec<u8>,
        known_hosts: Vec<u8>,
    },
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// An address, or a prefix of addresses, with the means to fetch from it.
#[derive(Debug, Clone)]
pub(crate) struct Remote {
    pub address: Address,
    /// Identifies the credential, and is not secret. It keeps data that was fetched with one
    /// credential from being read with another.
    pub identity: String,
    access: Access,
    /// The file of trusted CA certificates, if the site has its own authorities.
    authorities: Option<PathBuf>,
}

/// The validated settings, with their secrets loaded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sources {
    roots: Vec<Address>,
    credentials: Vec<Remote>,
    /// The addresses to which `roots` and `credentials` apply.
    allowed: AllowedSources,
    /// Credentials of one pipeline.
    logins: Vec<Remote>,
    authorities: Option<PathBuf>,
}

impl Sources {
    /// Checks `settings` and reads the files that they name. Blocks.
    pub fn new(settings: &GitSettings, git: &Git) -> Result<Self, GitError> {
        let wrong = |key| move |why| GitError::Settings { key, why };
        let mut sources = Self::default();
        for root in &settings.local_roots {
            sources.roots.push(local_root(root, git).map_err(wrong("local_roots"))?);
        }
        for root in &settings.http_roots {
            sources.roots.push(
                prefix(root, &[Transport::Http], "http://git.internal")
                    .map_err(wrong("http_roots"))?,
            );
        }

        for given in &settings.credentials {
            sources.credentials.push(credential(given).map_err(wrong("credential"))?);
        }
        sources.authorities = settings
            .ca_file
            .as_deref()
            .map(|site| authorities(site, git))
            .transpose()
            .map_err(wrong("ca_file"))?;
        Ok(sources)
    }

    pub fn with_logins(
        &self,
        pipeline: &PipelineName,
        opened: OpenLogins,
    ) -> Result<Self, GitError> {
        let mut logins = Vec::new();
        for (login, value) in opened {
            let known_hosts: String =
                login.host_keys.iter().map(|key| format!("* {key}\n")).collect();
            // Another pipeline can have a different secret of the same name.
            let origin = format!("secret {pipeline}/{}", login.secret);
            logins.push(Remote::private(
                login.address.parse()?,
                &origin,
                login.user.as_deref(),
                value.0,
                known_hosts.into_bytes(),
            ));
        }
        Ok(Self { logins, ..self.clone() })
    }

    pub fn anonymous(&self) -> Self {
        Self { credentials: Vec::new(), logins: Vec::new(), ..self.clone() }
    }

    pub fn limited_to(&self, allowed: AllowedSources) -> Self {
        Self { allowed, ..self.clone() }
    }

    /// Checks that `url` is allowed, and finds its credential. Only the text of `url` is examined,
    /// so a refusal does not reveal what exists. The credential with the longest matching prefix
    /// applies.
    pub fn remote(&self, url: &str) -> Result<Remote, GitError> {
        let address: Address = url.parse()?;
        let root = self.roots.iter().find(|root| address.is_below(root));
        let mut credential = closest(&self.logins, &address);
        if self.allowed.contains(address.as_str()) {
            credential = credential.or_else(|| closest(&self.credentials, &address));
        } else if root.is_some() && credential.is_none() {
            let why = format!("`{address}` is not among the sources of the pipeline's team");
            return Err(GitError::Unusable(why));
        }
        let authorities = self.authorities.clone();

        let access = match (address.transport(), root, credential) {
            (Transport::File, None, _) => {
                return Err(GitError::NotAllowed { url: url.to_owned(), key: "local_roots" });
            }
            (Transport::Http, None, _) => {
                return Err(GitError::NotAllowed { url: url.to_owned(), key: "http_roots" });
            }
            (Transport::File, Some(root), _) => Access::Root(root.as_str().into()),
            (.., Some(credential)) => {
                return Ok(Remote { address, authorities, ..credential.clone() });
            }
            (.., None) => Access::Anonymous,
        };
        Ok(Remote { address, identity: String::new(), access, authorities })
    }
}

/// The credential whose address is the longest prefix of `address`.
fn closest<'c>(credentials: &'c [Remote], address: &Address) -> Option<&'c Remote> {
    let above = credentials.iter().filter(|credential| address.is_below(&credential.address));
    above.max_by_key(|credential| credential.address.as_str().len())
}

fn prefix(text: &str, transports: &[Transport], example: &str) -> Result<Address, String> {
    let address =
        text.parse().ok().filter(|address: &Address| transports.contains(&address.transport()));
    address.ok_or_else(|| format!("write a URL prefix without credentials, such as `{example}`"))
}

fn local_root(text: &str, git: &Git) -> Result<Address, String> {
    let root = prefix(text, &[Transport::File], "/srv/git")?;
    let real = std::fs::canonicalize(root.as_str())
        .map_err(|error| format!("failed to find {root}: {error}"))?;
    if git.folder().starts_with(real) {
        return Err(format!(
            "{root} contains the data directory, which every developer could read then; name a directory beside it"
        ));
    }
    if !git.is_confined() {
        return Err("git cannot be confined on this machine, so a symbolic link could expose any file; remove this setting".to_owned());
    }
    Ok(root)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("failed to read {}: {error}", path.display()))
}

/// Writes the site's and the system's CA certificates into one file, since git accepts only one.
fn authorities(site: &Path, git: &Git) -> Result<PathBuf, String> {
    let own = read(site)?;
    let text = String::from_utf8_lossy(&own).into_owned();
    if !text.contains("-----BEGIN CERTIFICATE-----") || text.contains("PRIVATE KEY") {
        return Err(format!("{} must hold certificates in PEM, and no key", site.display()));
    }
    let named = ["GIT_SSL_CAINFO", "SSL_CERT_FILE"].into_iter().filter_map(std::env::var_os);
    let system = named
        .chain(SYSTEM_AUTHORITIES.map(std::ffi::OsString::from))
        .find_map(|path| std::fs::read(path).ok());
    let path = git.folder().join("authorities.pem");
    let written = files::publish(&path, &[own, system.unwrap_or_default()].join(&b'\n'), 0o644);
    written.map_err(|error| format!("failed to write {}: {error}", path.display()))?;
    Ok(path)
}

fn credential(given: &CredentialSettings) -> Result<Remote, String> {
    let address = prefix(
        &given.prefix,
        &[Transport::Https, Transport::Ssh, Transport::Http],
        "https://host/team",
    )?;
    let is_ssh = address.transport() == Transport::Ssh;
    if is_ssh && given.user.is_some() {
        return Err(format!("{address} takes no `user`; write `USER@HOST` in addresses"));
    }
    if !is_ssh && given.known_hosts.is_some() {
        return Err(format!("{address} is not ssh; remove `known_hosts`"));
    }

    let known_hosts = given.known_hosts.as_deref().map(read).transpose()?.unwrap_or_default();
    let origin = format!("file {}", given.file.display());
    Ok(Remote::private(address, &origin, given.user.as_deref(), read(&given.file)?, known_hosts))
}

impl Remote {
    /// A repository that a server of this cluster hosts. Its address comes from the operator, not
    /// from a developer.
    pub fn of_cluster(url: &str, token: &str) -> Result<Self, GitError> {
        Ok(Self {
            address: url.parse()?,
            identity: "cluster".to_owned(),
            access: Access::Cluster(token.to_owned()),
            authorities: None,
        })
    }

    /// Access to the sources under `address` with `secret`. `origin` names where the secret came
    /// from.
    fn private(
        address: Address,
        origin: &str,
        user: Option<&str>,
        secret: Vec<u8>,
        known_hosts: Vec<u8>,
    ) -> Self {
        let user = user.unwrap_or(TOKEN_USER);
        let access = match address.transport() {
            Transport::Ssh => Access::Key { key: secret, known_hosts },
            _ => Access::Password {
                user: user.to_owned(),
                password: String::from_utf8_lossy(&secret).trim().to_owned(),
            },
        };
        Self { address, identity: format!("{user} {origin}"), access, authorities: None }
    }

    /// Appends the address to a `fetch` or `ls-remote`, which ends its options, and grants the
    /// access needed to reach that address. Secrets go into the command's environment, which other
    /// users cannot read.
    pub fn reach(&self, mut command: Invocation) -> Invocation {
        let header = |user: &str, password: &str| {
            (
                "http.extraHeader",
                format!("Authorization: Basic {}", BASE64.encode(format!("{user}:{password}"))),
            )
        };
        let mut config = Vec::new();
        match &self.access {
            Access::Anonymous | Access::Key { .. } => {}
            Access::Root(_) => {
                command = command
                    .args([UPLOAD_PACK])
                    .envs([("SWELL_SOURCE", self.address.as_str().trim_end_matches('/'))])
            }
            Access::Password { user, password } => config.push(header(user, password)),
            Access::Cluster(password) => {
                config.extend([header(TOKEN_USER, password), ("http.proxy", String::new())])
            }
        }

        // A redirect could send the password, or a plain http request, outside its allowed prefix.
        if !config.is_empty() || self.address.transport() == Transport::Http {
            config.push(("http.followRedirects", "false".to_owned()));
        }
        self.grant(command, &config).args(["--", self.address.as_str()])
    }

    /// Makes this remote the `origin` of `git-lfs`, overriding the commit's `.lfsconfig`.
    pub fn reach_lfs(&self, mut command: Invocation, is_lfs_url: bool) -> Invocation {
        let address = self.address.as_str().trim_end_matches('/');
        let transport = self.address.transport();
        let url = match transport {
            Transport::File => format!("file://{address}"),
            Transport::Https | Transport::Http if !is_lfs_url => {
                format!("{}.git/info/lfs", address.trim_end_matches(".git"))
            }
            _ => address.to_owned(),
        };

        // Use a credential helper instead of a header. The server can name other hosts to download
        // from, and those must not get the password.
        let helper = format!("credential.{}://{}.helper", transport.name(), self.address.host());
        let access = format!("lfs.{url}.access");
        let mut config = vec![
            ("remote.origin.url", url.clone()),
            ("lfs.url", url),
            ("lfs.ssh.automultiplex", "false".to_owned()),
        ];

        match &self.access {
            Access::Password { user, password } => {
                config.extend([
                    (helper.as_str(), CREDENTIAL_HELPER.to_owned()),
                    (access.as_str(), "basic".to_owned()),
                ]);
                command = command.envs([("SWELL_USER", user), ("SWELL_PASSWORD", password)]);
            }
            // git-lfs copies objects from next to the alternate object directories. Its file
            // transport would refuse a repository that another user owns.
            Access::Root(_) => {
                command = command.envs([(
                    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
                    format!("{address}/objects:{address}/.git/objects"),
                )]);
            }
            Access::Anonymous | Access::Cluster(_) | Access::Key { .. } => {}
        }
        self.grant(command, &config)
    }

    fn grant(&self, command: Invocation, config: &[(&str, String)]) -> Invocation {
        let command = command.over(self.address.transport()).envs([("GIT_SSH_COMMAND", SSH)]);
        let mut command = match &self.access {
            Access::Root(root) => command.reading(root),
            Access::Key { key, known_hosts } => {
                command.key("SWELL_KEY", key).key("SWELL_KNOWN_HOSTS", known_hosts)
            }
            _ => command,
        };

        if let Some(authorities) = &self.authorities {
            command = command.reading(authorities).envs([("GIT_SSL_CAINFO", authorities)]);
        }
        for (number, (key, value)) in config.iter().enumerate() {
            command = command.envs([
                (format!("GIT_CONFIG_KEY_{number}"), *key),
                (format!("GIT_CONFIG_VALUE_{number}"), value),
            ]);
        }
        command.envs([("GIT_CONFIG_COUNT", config.len().to_string())])
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn credentials_and_roots_of_the_site_apply_only_to_allowed_addresses() {
        let host = "https://h".parse().unwrap();
        let site = Sources {
            roots: vec!["/srv".parse().unwrap(), "http://h".parse().unwrap()],
            credentials: vec![Remote::private(host, "file", None, Vec::new(), Vec::new())],
            ..Sources::default()
        };
        let own = ["https://h/pay", "file:///srv/pay"].map(str::to_owned);
        let limited = site.limited_to(AllowedSources::Below(own.into()));
        let access = |url| limited.remote(url).unwrap().access;

        assert!(matches!(access("https://h/pay/lib"), Access::Password { .. }));
        assert!(matches!(access("https://h/payroll"), Access::Anonymous));
        assert!(matches!(access("/srv/pay/lib"), Access::Root(_)));
        for url in ["/srv/search", "file:///srv/search", "http://h/search"] {
            assert!(site.remote(url).is_ok(), "{url}");
            assert!(limited.remote(url).is_err(), "{url}");
            assert!(limited.anonymous().remote(url).is_err(), "{url}");
        }
    }
}
