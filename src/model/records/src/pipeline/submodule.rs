//! Resolves the repositories that a commit refers to for submodules and LFS. The operator's rules
//! are applied afterward, elsewhere.

use swell_values::ids::RepositoryName;

use super::{Address, AddressError, Source, SourceAccess, Transport};
use crate::repository::CommitId;

/// Maximum number of submodules in one checkout, including nested ones.
pub const SUBMODULES_MAX: usize = 256;

/// A submodule, as recorded in its parent's commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Submodule {
    /// Path within the parent.
    pub path: String,
    /// The unvalidated URL. Never display it, because it may contain a password.
    pub url: String,
    pub commit: CommitId,
}

/// Reason why a commit may not refer to an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmoduleError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("the pipeline may not read the hosted repository {0}")]
    NotGranted(RepositoryName),
    #[error(
        "a fork's pull request reads only public repositories on the host of the pipeline's source"
    )]
    OfFork,
}

/// Resolves `url`, found in a commit of the repository at `parent`, to a source. `parent` is None
/// for a hosted repository.
///
/// # Errors
/// When `url` is not a valid address, or this build may not read it.
pub fn named_source(
    url: &str,
    parent: Option<&Address>,
    access: &SourceAccess,
    is_of_fork: bool,
) -> Result<Source, SubmoduleError> {
    let address: Address = match (parent, url.strip_prefix("../")) {
        (Some(parent), _) => parent.join(url)?,
        (None, None) => url.parse()?,
        (None, Some(_)) if is_of_fork => return Err(SubmoduleError::OfFork),
        (None, Some(name)) => {
            let name: RepositoryName = name
                .strip_suffix(".git")
                .unwrap_or(name)
                .parse()
                .map_err(|_| AddressError::Malformed)?;
            let is_granted = access.submodule_repositories.contains(&name);
            return if is_granted {
                Ok(Source::Hosted(name))
            } else {
                Err(SubmoduleError::NotGranted(name))
            };
        }
    };

    let is_beside = address.transport() != Transport::File
        && parent.is_some_and(|parent| parent.host() == address.host());
    if is_of_fork && !is_beside {
        Err(SubmoduleError::OfFork)
    } else {
        Ok(Source::Remote(address.to_string()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn submodule_address_stays_on_its_host_when_relative_or_of_a_fork() {
        let access = SourceAccess {
            submodule_repositories: ["lib".parse().unwrap()].into(),
            ..SourceAccess::default()
        };
        let named = |url: &str, parent: &str, is_of_fork| {
            named_source(url, parent.parse().ok().as_ref(), &access, is_of_fork)
        };
        for (url, parent, meant) in [
            ("../lib.git", "https://h/a/x.git/", "https://h/a/lib.git"),
            ("../../b/lib", "git@h:a/x", "git@h:b/lib"),
            ("./lib", "https://h", "https://h/lib"),
            ("../lib", "/srv/x", "/srv/lib"),
            ("https://other/lib", "", "https://other/lib"),
        ] {
            assert_eq!(named(url, parent, false), Ok(Source::Remote(meant.to_owned())));
        }

        for url in
            ["../../../evil/x", "../a/../../b", "ext::sh -c id", "-u./x", "https://ada:pw@h/x"]
        {
            assert!(
                matches!(named(url, "https://h/a/x", false), Err(SubmoduleError::Address(_))),
                "{url}"
            );
        }

        assert_eq!(named("../lib.git", "", false), Ok(Source::Hosted("lib".parse().unwrap())));
        assert!(matches!(named("../other", "", false), Err(SubmoduleError::NotGranted(_))));
        assert!(named("https://h/lib", "git@h:x", true).is_ok());
        for (url, parent) in
            [("https://inner/lib", "https://h/x"), ("../lib", "/srv/x"), ("../lib", "")]
        {
            assert_eq!(named(url, parent, true), Err(SubmoduleError::OfFork));
        }
    }
}
