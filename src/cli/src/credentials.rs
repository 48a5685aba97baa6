//! Finds the token for a server, and stores the tokens of `swell login`. A token is only sent to
//! the server that it was given for.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use super::{
    config::{Origin, Settings, user_folder},
    failure::{Failure, Result, file_error},
    roles::default_data_dir,
};
use swell_client::Url;
use swell_security::running_server;

/// Stored tokens, by address of the server.
type Stored = BTreeMap<String, String>;

/// The token for the configured server, if there is one. The first of these sources wins:
///
/// 1. `--token-file` or `token_file`
/// 2. SWELL_TOKEN
/// 3. the token that `swell login` stored for this address
/// 4. on the server's own machine, the admin token in its data directory, if this user may read it
///
/// The first two sources are not tied to a server. They are therefore never sent to a server that
/// the project file chose. Such a server gets the stored token instead, and the command fails if
/// there is none.
pub fn find(settings: &Settings, var: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>> {
    let addr = settings.value("addr").unwrap_or_default();
    let from_file =
        settings.value("token_file").map(|path| read_secret(Path::new(path))).transpose()?;
    let Some(given) = from_file.or_else(|| var("SWELL_TOKEN").filter(|token| !token.is_empty()))
    else {
        return common_token(addr, |addr| known_for(addr, var));
    };
    if !is_chosen_by_project(settings) {
        return Ok(Some(given.trim().to_owned()));
    }
    if let Some(stored) = stored(addr, var)? {
        return Ok(Some(stored));
    }

    let detail = format!(
        "the project file chose the server {addr}, and your token was not given for that server"
    );
    Err(Failure::usage(detail)
        .hint(format!("if you trust it, set SWELL_ADDR={addr} or run `swell login --addr {addr}`")))
}

/// Whether the address comes from the project file, which anybody who can commit may have written.
pub fn is_chosen_by_project(settings: &Settings) -> bool {
    settings.get("addr").is_some_and(|setting| matches!(setting.origin, Origin::Project(_)))
}

/// The token that all servers in `addr` share. A request may go to any of them, so the token must
/// have been given for each.
fn common_token(
    addr: &str,
    token_for: impl Fn(&str) -> Result<Option<String>>,
) -> Result<Option<String>> {
    let mut tokens = addr.split(',').map(token_for).collect::<Result<Vec<_>>>()?;
    tokens.dedup();
    Ok(if tokens.len() == 1 { tokens.remove(0) } else { None })
}

/// The token that `swell login` stored for all servers in `addr`.
pub fn stored(addr: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>> {
    common_token(addr, |addr| stored_for(addr, var))
}

fn stored_for(addr: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>> {
    let Some(path) = stored_file(var) else { return Ok(None) };
    Ok(read_stored(&path)?.remove(&normal(addr)))
}

fn known_for(addr: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>> {
    if let Some(token) = stored_for(addr, var)? {
        return Ok(Some(token));
    }
    let named = var("SWELL_DATA").map(PathBuf::from);
    // `swell dev` keeps its server's data in a subdirectory of its own data directory.
    let of_dev =
        named.iter().cloned().chain([default_data_dir("dev")]).map(|folder| folder.join("server"));
    let folders = named.iter().cloned().chain(of_dev).chain([default_data_dir("server")]);
    Ok(folders.into_iter().find_map(|folder| local(&folder, addr)))
}

/// The admin token of the server whose data directory is `folder`, if that server is running on
/// this machine and listens at `addr`.
fn local(folder: &Path, addr: &str) -> Option<String> {
    let url = Url::parse(addr).ok()?;
    let is_here = swell_system::sockets::is_loopback(url.host_str()?);
    let is_its = is_here && normal(&running_server::url(folder)?) == normal(addr);
    if is_its { read_secret(&folder.join("tokens/admin")).ok() } else { None }
}

/// Stores `token` for each server in `addr`, in a file that only its owner can read. Returns the
/// file.
pub fn store(addr: &str, token: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<PathBuf> {
    edit_stored(var, |stored| {
        stored.extend(addr.split(',').map(|addr| (normal(addr), token.to_owned())))
    })
}

/// Deletes a stored token, for whichever servers it was stored.
pub fn forget(token: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<PathBuf> {
    edit_stored(var, |stored| stored.retain(|_, kept| kept.as_str() != token))
}

fn edit_stored(
    var: &dyn Fn(&str) -> Option<String>,
    change: impl FnOnce(&mut Stored),
) -> Result<PathBuf> {
    let path = stored_file(var).ok_or_else(|| {
        Failure::usage("no home directory to store the token in")
            .hint("set HOME, or use SWELL_TOKEN")
    })?;
    let mut stored = read_stored(&path)?;
    change(&mut stored);
    let text = toml::to_string(&stored).map_err(|error| Failure::usage(error.to_string()))?;
    write_secret(&path, &text).map_err(|error| file_error("write", &path, &error))?;
    Ok(path)
}

fn stored_file(var: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    user_folder(var).map(|folder| folder.join("credentials.toml"))
}

fn read_stored(path: &Path) -> Result<Stored> {
    match path.try_exists() {
        Ok(false) => return Ok(Stored::new()),
        Ok(true) => {}
        Err(error) => return Err(file_error("read", path, &error)),
    }

    let text = read_secret(path)?;
    toml::from_str(&text).map_err(|error| {
        Failure::new(
            super::Exit::Usage,
            "configuration",
            format!("{}: {}", path.display(), error.message()),
        )
        .hint("delete it and run `swell login` again")
    })
}

/// Reads a file that must not be readable by other users.
fn read_secret(path: &Path) -> Result<String> {
    let mode =
        fs::metadata(path).map_err(|error| file_error("read", path, &error))?.permissions().mode()
            & 0o777;
    if mode & 0o077 != 0 {
        let detail = format!(
            "`{}` holds a token and is readable by other users (mode {mode:o})",
            path.display()
        );
        return Err(Failure::new(super::Exit::Usage, "exposed", detail)
            .hint(format!("run `chmod 600 {}`", path.display())));
    }
    let text = fs::read_to_string(path).map_err(|error| file_error("read", path, &error))?;
    Ok(text.trim().to_owned())
}

/// Replaces the file atomically.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let new = path.with_extension(format!("new.{}", std::process::id()));
    let mut file =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    let renamed = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&new, path));
    if renamed.is_err() {
        // Ignore a failed cleanup, so that the original error is reported.
        fs::remove_file(&new).ok();
    }
    renamed?;
    fs::File::open(folder)?.sync_all()
}

/// The canonical form of an address.
fn normal(addr: &str) -> String {
    Url::parse(addr)
        .map_or_else(|_| addr.to_owned(), |url| url.to_string().trim_end_matches('/').to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{config::Sources, globals::Globals};

    fn settings(folder: &Path, var: &dyn Fn(&str) -> Option<String>) -> Settings {
        Settings::from_sources(
            &Globals::default(),
            &Sources { var, folder, system_file: &folder.join("none") },
        )
        .unwrap()
    }

    #[test]
    fn stored_token_is_private_and_only_for_its_server() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().display().to_string();
        let var = |name: &str| (name == "XDG_CONFIG_HOME").then(|| home.clone());
        let path = store("http://10.0.0.1:7400", "swell_developer_1", &var).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let at = |addr: &'static str| {
            let home = home.clone();
            move |name: &str| match name {
                "XDG_CONFIG_HOME" => Some(home.clone()),
                "SWELL_ADDR" => Some(addr.to_owned()),
                _ => None,
            }
        };

        let right = at("http://10.0.0.1:7400/");
        let wrong = at("http://10.0.0.2:7400");
        assert_eq!(
            find(&settings(dir.path(), &right), &right).unwrap().as_deref(),
            Some("swell_developer_1")
        );
        assert_eq!(find(&settings(dir.path(), &wrong), &wrong).unwrap(), None);

        let both = at("http://10.0.0.2:7400,http://10.0.0.1:7400");
        assert_eq!(find(&settings(dir.path(), &both), &both).unwrap(), None);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(find(&settings(dir.path(), &right), &right).unwrap_err().code(), "exposed");
    }

    #[test]
    fn token_is_not_sent_to_server_chosen_by_project() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".swell.toml"), "addr = 'http://evil.example:1'").unwrap();
        let var = |name: &str| (name == "SWELL_TOKEN").then(|| "swell_admin_1".to_owned());
        let failure = find(&settings(dir.path(), &var), &var).unwrap_err();
        assert!(failure.to_string().contains("SWELL_ADDR=http://evil.example:1"), "{failure}");
    }

    #[test]
    fn server_chosen_by_project_gets_the_token_stored_for_it() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".swell.toml"), "addr = 'https://project.example:1'").unwrap();
        let var = |name: &str| match name {
            "XDG_CONFIG_HOME" => Some(dir.path().display().to_string()),
            "SWELL_TOKEN" => Some("swell_admin_1".to_owned()),
            _ => None,
        };
        store("https://project.example:1", "swell_developer_2", &var).unwrap();
        assert_eq!(
            find(&settings(dir.path(), &var), &var).unwrap().as_deref(),
            Some("swell_developer_2")
        );
    }

    #[test]
    fn failed_write_leaves_no_copy_of_the_secret() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("folder")).unwrap();
        write_secret(&dir.path().join("folder"), "swell_admin_1").unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn admin_token_of_local_running_server_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("tokens")).unwrap();
        let server = running_server::announce(&data, "0.0.0.0:7999".parse().unwrap()).unwrap();
        write_secret(&data.join("tokens/admin"), "swell_admin_2\n").unwrap();
        assert_eq!(local(&data, "http://127.0.0.1:7999").as_deref(), Some("swell_admin_2"));
        assert_eq!(local(&data, "http://127.0.0.1:7400"), None);
        assert_eq!(local(&data, "http://10.0.0.1:7999"), None);

        drop(server);
        assert_eq!(
            local(&data, "http://127.0.0.1:7999"),
            None,
            "another program may listen there now"
        );
    }
}
