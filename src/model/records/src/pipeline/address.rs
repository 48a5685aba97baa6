//! Addresses of repositories that Groundswell does not host. An address is accepted only if git,
//! curl and ssh all interpret it the same way, so that an operator's prefix rules cannot be
//! bypassed. Those rules are applied elsewhere.

use std::{fmt, net::Ipv6Addr, str::FromStr};

use strum::IntoStaticStr;

/// The longest address, in bytes.
const ADDRESS_BYTES_MAX: usize = 2000;

/// The way in which git reaches a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Transport {
    Https,
    Ssh,
    Http,
    /// A directory on the machine that fetches.
    File,
}

impl Transport {
    /// Git's name for the transport, as used in `GIT_ALLOW_PROTOCOL`.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Reason why a text is not a valid address. The error never quotes the text, which may contain a
/// password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error(
        "the value is not a repository's address, such as `https://host/team/shop.git` or \
         `git@host:team/shop.git`"
    )]
    Malformed,
    #[error(
        "the address holds credentials, which every viewer would see; remove them, and give the \
         pipeline a login instead"
    )]
    Credentials,
}

/// The validated address of a repository. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    transport: Transport,
    text: String,
}

impl Address {
    /// The only transport that git may use for this address.
    pub fn transport(&self) -> Transport {
        self.transport
    }

    /// The address for git; an absolute path for [`Transport::File`].
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The host, including the port if the address has one. Empty for a local path.
    pub fn host(&self) -> &str {
        split(&self.text)
            .and_then(|(_, authority, _)| authority.rsplit('@').next())
            .unwrap_or_default()
    }

    /// Resolves `url` from this repository's `.gitmodules`. Unlike in git, `../` can never lead to
    /// another host.
    pub(super) fn join(&self, mut url: &str) -> Result<Self, AddressError> {
        if !url.starts_with("./") && !url.starts_with("../") {
            return url.parse();
        }
        let base = format!("{}/", self.text.trim_end_matches('/'));
        let (_, _, path) = split(&base).ok_or(AddressError::Malformed)?;
        let mut folders: Vec<&str> = path.split_inclusive('/').collect();
        while let Some((step @ ("." | ".."), rest)) = url.split_once('/') {
            if step == ".." && folders.pop().is_none_or(|folder| folder == "/") {
                return Err(AddressError::Malformed);
            }
            url = rest;
        }
        format!("{}{}{url}", &base[..base.len() - path.len()], folders.concat()).parse()
    }

    /// The host without user and port, and the path on that host.
    pub(crate) fn host_and_path(&self) -> (&str, &str) {
        let host = self.host().rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        (
            host.map_or(self.host(), |(host, _)| host),
            split(&self.text).map_or("", |(.., path)| path),
        )
    }

    /// Whether the address equals `prefix` or lies below it. Only whole path segments match:
    /// neither `https://host/teams` nor `https://host/team.evil` is below `https://host/team`.
    pub fn is_below(&self, prefix: &Address) -> bool {
        let is_whole = |rest: &str| {
            rest.is_empty() || rest.starts_with('/') || prefix.text.ends_with(['/', ':'])
        };
        self.transport == prefix.transport
            && self.text.strip_prefix(&prefix.text).is_some_and(is_whole)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let text =
            text.strip_prefix("file://").filter(|path| path.starts_with('/')).unwrap_or(text);
        let (transport, authority, path) = split(text).ok_or(AddressError::Malformed)?;
        let host = match authority.rsplit_once('@') {
            Some((user, host)) if transport == Transport::Ssh && is_name(user) => host,
            Some(_) => return Err(AddressError::Credentials),
            None => authority,
        };
        let is_good = text.len() <= ADDRESS_BYTES_MAX
            && (transport == Transport::File || is_host(host))
            && is_path(path);
        if is_good {
            Ok(Self { transport, text: text.to_owned() })
        } else {
            Err(AddressError::Malformed)
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns transport, authority and path.
fn split(text: &str) -> Option<(Transport, &str, &str)> {
    if text.starts_with('/') {
        return Some((Transport::File, "", text));
    }
    let Some((scheme, rest)) = text.split_once("://") else {
        return text.split_once(':').map(|(authority, path)| (Transport::Ssh, authority, path));
    };
    let transport = [Transport::Https, Transport::Ssh, Transport::Http]
        .into_iter()
        .find(|known| known.name() == scheme)?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some((transport, authority, path))
}

/// Whether `name` is a valid user or host name that ssh cannot mistake for an option.
fn is_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with('-')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn is_host(text: &str) -> bool {
    let host = text
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(text, |(host, _)| host);
    let in_brackets = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    is_name(host) || in_brackets.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

/// Whether a path is safe and cannot lead to a parent directory. The only percent escape allowed is
/// the space, which some forges permit in names. `:` is refused because it could name a git helper
/// program.
fn is_path(path: &str) -> bool {
    !path.starts_with('-')
        && path.split('/').all(|part| !matches!(part, "." | ".."))
        && path
            .split("%20")
            .flat_map(str::chars)
            .all(|c| c.is_alphanumeric() || "/._-~+".contains(c))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn address_has_one_transport() {
        for (text, transport) in [
            ("https://host:8443/my%20team/x.git", Transport::Https),
            ("http://[::1]:7400/git/x", Transport::Http),
            ("ssh://git@host:2222/~ada/x", Transport::Ssh),
            ("git@host:team/x.git", Transport::Ssh),
            ("/srv/x.git", Transport::File),
            ("file:///srv/x.git", Transport::File),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().transport(), transport, "{text}");
        }
    }

    #[test]
    fn address_that_runs_a_program_leaves_its_prefix_or_holds_credentials_is_refused() {
        let programs = [
            "ext::sh -c id",
            "ext::id",
            "fd::17",
            "--upload-pack=x",
            "ssh://-oProxyCommand=id/x",
            "host:-x",
        ];

        let escapes = [
            "/srv/../etc",
            "https://h/a/%2e%2e/b",
            "https://h/a/..;/b",
            "https://h/a\\..",
            "https://h/x?token=1",
        ];
        let others = [
            "",
            "../x",
            "a/b:c",
            "git://h/x",
            "file://h/x",
            "HTTP://h/x",
            "https:///x",
            "https://h/a\nb",
            "u:p@h:x",
        ];

        for text in programs.iter().chain(&escapes).chain(&others) {
            assert_eq!(text.parse::<Address>(), Err(AddressError::Malformed), "{text}");
        }
        for text in ["https://ada:secret@h/x", "https://secret@h/x", "ssh://git:secret@h/x"] {
            assert_eq!(text.parse::<Address>(), Err(AddressError::Credentials), "{text}");
        }
    }

    #[test]
    fn prefix_matches_whole_names() {
        let is_below = |text: &str, prefix: &str| {
            text.parse::<Address>().unwrap().is_below(&prefix.parse().unwrap())
        };
        assert!(
            is_below("https://h/a/x", "https://h/a") && is_below("https://h/a/x", "https://h/")
        );
        assert!(is_below("git@h:a/x", "git@h:") && is_below("file:///srv/x", "/srv/x"));
        for other in ["https://h.evil/x", "https://h:444/x", "http://h/x"] {
            assert!(!is_below(other, "https://h"), "{other}");
        }
        assert!(!is_below("/srv/github", "/srv/git") && !is_below("https://h/x", "https:"));
    }
}
