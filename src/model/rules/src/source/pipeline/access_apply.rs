//! Checks and applies changes of the private repositories that a pipeline may read.

use swell_records::{
    pipeline::{Address, GitLogin, SourceAccess, SourceAccessEdit, Transport},
    rejection::RuleError,
};

use crate::context::invalid;

/// Limits that keep a pipeline's record and its assignments small.
const LOGINS_MAX: usize = 16;
const REPOSITORIES_MAX: usize = 64;
const HOST_KEYS_BYTES_MAX: usize = 4096;
const USER_BYTES_MAX: usize = 256;

fn check_login(login: &GitLogin) -> Result<(), RuleError> {
    let address =
        login.address.parse::<Address>().map_err(|error| invalid("login", error.to_string()))?;
    let is_user = |user: &String| {
        user.len() <= USER_BYTES_MAX && user.chars().all(|c| c.is_ascii_graphic() && c != ':')
    };
    let why = match address.transport() {
        Transport::File => "a local path needs no login",
        Transport::Ssh if login.user.is_some() => {
            "ssh takes its user from the address; write `USER@HOST`"
        }
        Transport::Ssh if login.host_keys.is_empty() => {
            "ssh needs the keys of the host; `ssh-keyscan HOST` prints them"
        }
        Transport::Ssh if !login.host_keys.iter().all(|key| is_host_key(key)) => {
            "write each host key as `ssh-ed25519 AAAA…`"
        }
        Transport::Ssh if login.host_keys.concat().len() > HOST_KEYS_BYTES_MAX => {
            "too many host keys; give those of this host"
        }
        Transport::Ssh => return Ok(()),
        _ if !login.host_keys.is_empty() => "only an ssh address has host keys",
        _ if !login.user.iter().all(is_user) => {
            "a user name must be short, and must not contain a colon or space"
        }
        _ => return Ok(()),
    };
    Err(invalid("login", why.to_owned()))
}

fn is_host_key(text: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_graphic());
    text.split_once(' ')
        .is_some_and(|(kind, key)| is_word(kind) && is_word(key) && key.starts_with("AAAA"))
}

/// Validates the edit's texts. This also runs before the edit is proposed, because the Raft log
/// keeps rejected commands too, and an address may contain a password.
///
/// # Errors
/// A rejection that does not quote any of the texts.
pub fn check_access_edit(edit: &SourceAccessEdit) -> Result<(), RuleError> {
    if let Some(Err(error)) = edit.logout.as_deref().map(str::parse::<Address>) {
        return Err(invalid("logout", error.to_string()));
    }
    edit.login.iter().try_for_each(check_login)
}

pub(super) fn edited_access(
    mut access: SourceAccess,
    edit: SourceAccessEdit,
) -> Result<SourceAccess, RuleError> {
    check_access_edit(&edit)?;
    if let Some(address) = edit.logout {
        let index = access.logins.iter().position(|login| login.address == address);
        access.logins.remove(index.ok_or_else(|| {
            invalid("logout", format!("the pipeline has no login for {address}"))
        })?);
    }
    if let Some(login) = edit.login {
        match access.logins.binary_search_by(|other| other.address.cmp(&login.address)) {
            Ok(index) => access.logins[index] = login,
            Err(index) => access.logins.insert(index, login),
        }
    }

    access.submodule_repositories =
        edit.submodule_repositories.unwrap_or(access.submodule_repositories);
    if access.logins.len() > LOGINS_MAX || access.submodule_repositories.len() > REPOSITORIES_MAX {
        return Err(invalid(
            "access",
            format!("at most {LOGINS_MAX} logins and {REPOSITORIES_MAX} repositories can be named"),
        ));
    }
    Ok(access)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn login(address: &str, user: Option<&str>, host_key: Option<&str>) -> SourceAccessEdit {
        let user = user.map(str::to_owned);
        let host_keys = Vec::from_iter(host_key.map(str::to_owned));
        let login = GitLogin {
            address: address.to_owned(),
            secret: "key".parse().unwrap(),
            user,
            host_keys,
        };
        SourceAccessEdit { login: Some(login), ..SourceAccessEdit::default() }
    }

    #[test]
    fn login_without_a_pinned_host_or_with_smuggled_text_is_refused() {
        check_access_edit(&login("git@h:team", None, Some("ssh-ed25519 AAAAC3"))).unwrap();
        for wrong in [
            login("git@h:team", None, None),
            login("git@h:team", None, Some("ssh-ed25519 AAAAC3\n@cert-authority")),
            login("https://ada:pw@h", None, None),
            login("https://h", Some("a\nurl=x"), None),
            login("/srv", None, None),
            login("git@h:team", Some("ada"), Some("ssh-ed25519 AAAAC3")),
            login("https://h", None, Some("ssh-ed25519 AAAAC3")),
            login("https://h", Some("ada:pw"), None),
        ] {
            assert!(check_access_edit(&wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn access_is_accepted_up_to_its_bounds() {
        let user = |bytes: usize| vec![login("https://h", Some(&"a".repeat(bytes)), None)];
        let host_key = |bytes: usize| {
            vec![login("git@h:team", None, Some(&format!("{:A<bytes$}", "ssh-rsa ")))]
        };
        let logins = |count: usize| {
            Vec::from_iter(
                (0..count).map(|number| login(&format!("https://h/{number}"), None, None)),
            )
        };
        let repositories = |count: usize| {
            let names = (0..count).map(|number| format!("lib-{number}").parse().unwrap());
            vec![SourceAccessEdit {
                submodule_repositories: Some(names.collect()),
                ..SourceAccessEdit::default()
            }]
        };

        for (what, at_bound, beyond) in [
            ("user", user(USER_BYTES_MAX), user(USER_BYTES_MAX + 1)),
            ("host keys", host_key(HOST_KEYS_BYTES_MAX), host_key(HOST_KEYS_BYTES_MAX + 1)),
            ("logins", logins(LOGINS_MAX), logins(LOGINS_MAX + 1)),
            ("repositories", repositories(REPOSITORIES_MAX), repositories(REPOSITORIES_MAX + 1)),
        ] {
            let results = [at_bound, beyond]
                .map(|all| all.into_iter().try_fold(SourceAccess::default(), edited_access));
            assert_eq!(results.map(|result| result.is_ok()), [true, false], "{what}");
        }
    }

    #[test]
    fn login_with_the_longest_address_applies_until_it_is_removed() {
        let edits = ["https://h/a/b", "https://h/a", "https://h/a"]
            .map(|address| login(address, None, None));
        let access = edits.into_iter().try_fold(SourceAccess::default(), edited_access).unwrap();
        assert_eq!((access.logins.len(), access.login_for("https://h/ab")), (2, None));
        assert_eq!(access.login_for("https://h/a/b/c").unwrap().address, "https://h/a/b");
        let logout = SourceAccessEdit {
            logout: Some("https://h/a/b".to_owned()),
            ..SourceAccessEdit::default()
        };
        let access = edited_access(access, logout.clone()).unwrap();
        assert_eq!(access.login_for("https://h/a/b/c").unwrap().address, "https://h/a");
        assert!(edited_access(access, logout).is_err());
    }
}
