//! The sources that this machine's operator allows, and the credentials for them: the table `[git]` of a server's or runner's file. Knows
//! nothing of mirrors.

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
use swell_model::{
    pipeline::{Address, Transport},
    units::ByteSize,
};

/// Ssh without the settings, keys and agent of the user who runs this process. The variables are expanded by git's shell.
const SSH: &str = "ssh -F none -oBatchMode=yes -oConnectTimeout=15 -oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oIdentitiesOnly=yes \
                   -oIdentityFile=\"'${SWELL_KEY:-none}'\" -oUserKnownHostsFile=\"'${SWELL_KNOWN_HOSTS:-/dev/null}'\"";

/// Reads the one local repository that was named although another user owns it. Git passes no `-c` on to this process.
const UPLOAD_PACK: &str =
    "--upload-pack=git -c safe.directory=\"$SWELL_SOURCE\" -c safe.directory=\"$SWELL_SOURCE/.git\" upload-pack";

/// The user name that goes with a token; the common forges accept it.
const TOKEN_USER: &str = "oauth2";

/// The table `[git]`. By default https and ssh are allowed, without credentials.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GitSettings {
    /// Folders below which a source may be a path.
    pub local_roots: Vec<String>,
    /// Addresses below which a source may be plain http.
    pub http_roots: Vec<String>,
    /// The most disk space of one mirror.
    pub mirror_size_max: ByteSize,
    #[serde(rename = "credential")]
    pub credentials: Vec<CredentialSettings>,
}

impl Default for GitSettings {
    fn default() -> Self {
        Self { local_roots: Vec::new(), http_roots: Vec::new(), mirror_size_max: ByteSize(10 << 30), credentials: Vec::new() }
    }
}

/// One `[[git.credential]]`, for the sources below `prefix`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialSettings {
    pub prefix: String,
    /// The file with the token or password, or for ssh with the private key.
    pub file: PathBuf,
    /// The user name that goes with a token or password.
    pub user: Option<String>,
    /// Keys of ssh hosts besides those in `/etc/ssh/ssh_known_hosts`.
    pub known_hosts: Option<PathBuf>,
}

/// The means by which git gets at a source.
#[derive(Clone)]
enum Access {
    Anonymous,
    /// The local root that it lies in. All of it is granted, so that no link within it decides what is.
    Root(PathBuf),
    /// User and password, encoded for basic authentication.
    Password(String),
    /// The same for a server of this cluster, which is reached without a proxy.
    Cluster(String),
    /// Copies that git's user can read.
    Key {
        key: PathBuf,
        known_hosts: Option<PathBuf>,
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
    /// Tells credentials apart, and is no secret: what one has fetched, another must not find.
    pub identity: String,
    access: Access,
}

/// The checked settings, with their secrets read.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    roots: Vec<Address>,
    credentials: Vec<Remote>,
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
            sources.roots.push(prefix(root, &[Transport::Http], "http://git.internal").map_err(wrong("http_roots"))?);
        }
        let copies = git.folder().join(".keys");
        swell_system::removal::remove_tree(&copies).map_err(GitError::io("remove", &copies))?;
        for (number, given) in settings.credentials.iter().enumerate() {
            sources.credentials.push(credential(given, git, &copies.join(number.to_string())).map_err(wrong("credential"))?);
        }
        Ok(sources)
    }

    /// Decides by the text of `url` alone, so that a refusal does not tell what exists. The credential with the longest prefix applies.
    pub fn remote(&self, url: &str) -> Result<Remote, GitError> {
        let address: Address = url.parse()?;
        let root = self.roots.iter().find(|root| address.is_below(root));
        let credentials = self.credentials.iter().filter(|credential| address.is_below(&credential.address));
        let credential = credentials.max_by_key(|credential| credential.address.as_str().len());
        let access = match (address.transport(), root, credential) {
            (Transport::File, None, _) => return Err(GitError::NotAllowed { url: url.to_owned(), key: "local_roots" }),
            (Transport::Http, None, _) => return Err(GitError::NotAllowed { url: url.to_owned(), key: "http_roots" }),
            (Transport::File, Some(root), _) => Access::Root(root.as_str().into()),
            (.., Some(credential)) => return Ok(Remote { address, ..credential.clone() }),
            (.., None) => Access::Anonymous,
        };
        Ok(Remote { address, identity: String::new(), access })
    }
}

fn prefix(text: &str, transports: &[Transport], example: &str) -> Result<Address, String> {
    let address = text.parse().ok().filter(|address: &Address| transports.contains(&address.transport()));
    address.ok_or_else(|| format!("write the beginning of addresses, without credentials, such as `{example}`"))
}

fn local_root(text: &str, git: &Git) -> Result<Address, String> {
    let root = prefix(text, &[Transport::File], "/srv/git")?;
    let real = std::fs::canonicalize(root.as_str()).map_err(|error| format!("failed to find {root}: {error}"))?;
    if git.folder().starts_with(real) {
        return Err(format!("{root} contains the data folder, which every developer could read then; name a folder beside it"));
    }
    if !git.is_confined() {
        return Err("git cannot be confined on this machine, so a link would lead it anywhere; remove the key".to_owned());
    }
    Ok(root)
}

/// Reads a credential. Files for ssh are copied into the folder `copies`.
fn credential(given: &CredentialSettings, git: &Git, copies: &Path) -> Result<Remote, String> {
    let address = prefix(&given.prefix, &[Transport::Https, Transport::Ssh, Transport::Http], "https://host/team")?;
    let read = |path: &Path| std::fs::read_to_string(path).map_err(|error| format!("failed to read {}: {error}", path.display()));
    let copy = |path: &Path, name: &str| -> Result<PathBuf, String> {
        let (text, copy) = (read(path)?, copies.join(name));
        let written = std::fs::create_dir_all(copies).and_then(|()| files::publish(&copy, text.as_bytes(), 0o600));
        written.map_err(GitError::io("write", &copy)).and_then(|()| git.hand_over(&copy)).map_err(|error| error.to_string())?;
        Ok(copy)
    };
    let user = given.user.as_deref().unwrap_or(TOKEN_USER);
    let access = match address.transport() {
        Transport::Ssh if given.user.is_some() => {
            return Err(format!("{address} takes no `user`; write `USER@HOST` in addresses"));
        }
        Transport::Ssh => {
            let known_hosts = given.known_hosts.as_deref().map(|path| copy(path, "known_hosts")).transpose()?;
            Access::Key { key: copy(&given.file, "key")?, known_hosts }
        }
        _ if given.known_hosts.is_some() => return Err(format!("{address} is not ssh; remove `known_hosts`")),
        _ => Access::Password(BASE64.encode(format!("{user}:{}", read(&given.file)?.trim()))),
    };
    Ok(Remote { address, identity: format!("{user} {}", given.file.display()), access })
}

impl Remote {
    /// A repository that a server of this cluster hosts. Its address is the operator's, not a developer's.
    pub fn of_cluster(url: &str, token: &str) -> Result<Self, GitError> {
        let access = Access::Cluster(BASE64.encode(format!("{TOKEN_USER}:{token}")));
        Ok(Self { address: url.parse()?, identity: "cluster".to_owned(), access })
    }

    /// Ends the options of a `fetch` or `ls-remote` with the address, and grants it what it needs to get there. Secrets go into its
    /// environment, which other users cannot read.
    pub fn reach(&self, command: Invocation) -> Invocation {
        let mut command = command.over(self.address.transport()).envs([("GIT_SSH_COMMAND", SSH)]);
        let mut config = Vec::new();
        match &self.access {
            Access::Anonymous => {}
            Access::Root(root) => {
                let source = self.address.as_str().trim_end_matches('/');
                command = command.reading(root).args([UPLOAD_PACK]).envs([("SWELL_SOURCE", source)]);
            }
            Access::Password(basic) | Access::Cluster(basic) => {
                config.push(("http.extraHeader", format!("Authorization: Basic {basic}")))
            }
            Access::Key { key, known_hosts } => {
                command = command.reading(key).envs([("SWELL_KEY", key)]);
                if let Some(known_hosts) = known_hosts {
                    command = command.reading(known_hosts).envs([("SWELL_KNOWN_HOSTS", known_hosts)]);
                }
            }
        }
        // A redirect would lead the password, or plain http, beyond the prefix that it is allowed for.
        if !config.is_empty() || self.address.transport() == Transport::Http {
            config.push(("http.followRedirects", "false".to_owned()));
        }
        if matches!(self.access, Access::Cluster(_)) {
            config.push(("http.proxy", String::new()));
        }
        for (number, (key, value)) in config.iter().enumerate() {
            command = command.envs([(format!("GIT_CONFIG_KEY_{number}"), *key), (format!("GIT_CONFIG_VALUE_{number}"), value)]);
        }
        command.envs([("GIT_CONFIG_COUNT", config.len().to_string())]).args(["--", self.address.as_str()])
    }
}
