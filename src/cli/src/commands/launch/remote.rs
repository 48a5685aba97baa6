//! The git remote of a launched project. It uses `swell git-remote`, which finds the token and the
//! CA certificates as every command does. Git's settings therefore hold neither.

use std::path::Path;

use super::git::WorkTree;
use crate::{
    context::Context,
    credentials,
    failure::{Exit, Failure, Result, file_error},
};
use swell_init::quote;

/// The name of the remote, unless the user chooses another.
pub const DEFAULT_NAME: &str = "swell";

/// A remote of the project's repository, which may not exist yet.
pub struct Remote<'a> {
    pub tree: &'a WorkTree,
    pub name: &'a str,
}

impl Remote<'_> {
    /// The name of the remote helper. Each remote has its own, since it names the servers.
    fn transport(&self) -> String {
        if self.name == DEFAULT_NAME { "swell".to_owned() } else { format!("swell-{}", self.name) }
    }

    fn url(&self) -> Option<String> {
        self.tree.setting(&format!("remote.{}.url", self.name))
    }

    fn alias(&self) -> String {
        format!("alias.remote-{}", self.transport())
    }

    /// The repository of this cluster to which the remote leads. None if there is no such remote.
    /// Fails if the remote leads elsewhere.
    pub fn repository(&self, context: &Context) -> Result<Option<String>> {
        let Some(url) = self.url() else { return Ok(None) };
        let servers = context.settings.value("addr").unwrap_or_default();
        match self.repository_of(context, &url) {
            Some(repository) => Ok(Some(repository)),
            None => Err(self.taken(&format!("does not lead to {servers}"))),
        }
    }

    /// The repository of this cluster of which the project is a clone.
    pub fn cloned_from(&self, context: &Context) -> Option<String> {
        self.repository_of(context, &self.tree.setting("remote.origin.url")?)
    }

    fn repository_of(&self, context: &Context, url: &str) -> Option<String> {
        let servers = context.settings.value("addr").unwrap_or_default();
        let helper = self.tree.setting(&self.alias()).unwrap_or_default();
        repository_at(url, &self.transport(), &helper, servers).map(str::to_owned)
    }

    /// The failure for a remote that exists, and is not the wanted one.
    pub fn taken(&self, why: &str) -> Failure {
        let name = self.name;
        let hint = format!(
            "choose another name with --remote, or remove this one with `git remote remove {name}`"
        );
        Failure::new(Exit::Conflict, "taken", format!("the git remote `{name}` {why}")).hint(hint)
    }

    /// Lets the remote lead to `repository`. An existing one must do so already.
    pub fn set_up(&self, context: &Context, repository: &str) -> Result<()> {
        let wanted = format!("{}::{repository}", self.transport());
        self.tree.git(&["config", "--local", &self.alias(), &helper(context)?])?;
        match self.url() {
            None => {
                self.tree.git(&["remote", "add", self.name, &wanted])?;
                context.output.progress(format!("added the git remote {}", self.name));
                mention_token(context);
            }
            // The same repository, at an address for which git may have no token.
            Some(url) if url != wanted && self.name != "origin" => {
                self.tree.git(&["remote", "set-url", self.name, &wanted])?;
                context.output.progress(format!("the git remote {} is now {wanted}", self.name));
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Pushes the branch. If the repository has no other remote, `git push` then needs no
    /// arguments.
    pub fn push(&self) -> Result<()> {
        let refspec = format!("{0}:{0}", self.tree.git_ref());
        // The launch follows the build itself, whatever options the user's pushes have.
        let mut command = vec!["-c", "push.pushOption=", "push", "--quiet", "--no-follow-tags"];
        if self.upstream().is_none() && self.tree.git(&["remote"])? == self.name {
            command.push("--set-upstream");
        }
        command.extend([self.name, &refspec]);
        self.tree.git(&command).map(drop)
    }

    /// The shortest command that pushes the branch.
    pub fn push_command(&self) -> String {
        if self.upstream().as_deref() == Some(self.name) {
            return "git push".to_owned();
        }
        format!("git push {} {}", self.name, quote(&self.tree.branch))
    }

    fn upstream(&self) -> Option<String> {
        self.tree.setting(&format!("branch.{}.remote", self.tree.branch))
    }
}

/// Checks a value of `--remote`. The name becomes part of an alias, which allows few characters.
pub fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if text.starts_with(|c: char| c.is_ascii_lowercase()) && text.chars().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err("write lowercase letters, digits and `-`, and begin with a letter")
}

/// The repository that `url` names on one of `servers`. `helper` is the command of `transport`.
fn repository_at<'u>(
    url: &'u str,
    transport: &str,
    helper: &str,
    servers: &str,
) -> Option<&'u str> {
    let is_ours = |server: &str| {
        servers.split(',').any(|ours| ours.trim_end_matches('/') == server.trim_end_matches('/'))
    };
    if let Some(repository) = url.strip_prefix(&format!("{transport}::")) {
        // A helper that names no servers uses the configured ones.
        let named = helper.split_whitespace().skip_while(|word| *word != "--addr").nth(1);
        let is_here = named.is_none_or(|named| named.trim_matches('\'').split(',').any(is_ours));
        return is_here.then_some(repository);
    }
    let (server, repository) = url.rsplit_once("/git/")?;
    is_ours(server).then_some(repository.trim_end_matches(".git"))
}

/// The command that git runs for the remote. It names the servers, so that a later change of
/// SWELL_ADDR cannot send the code to another cluster.
fn helper(context: &Context) -> Result<String> {
    let servers = context.settings.value("addr").unwrap_or_default();
    let mut command =
        format!("!{} git-remote --addr {}", quote(&program(context)?), quote(servers));
    for (key, flag) in [("ca_file", "--ca-file"), ("token_file", "--token-file")] {
        if let Some(file) = context.settings.value(key).map(Path::new) {
            let file =
                std::path::absolute(file).map_err(|error| file_error("find", file, &error))?;
            command += &format!(" {flag} {}", quote(&file.to_string_lossy()));
        }
    }
    Ok(command)
}

/// This program's name if PATH leads to it, and otherwise its path.
fn program(context: &Context) -> Result<String> {
    let this = std::env::current_exe()?;
    let path = (context.var)("PATH").unwrap_or_default();
    let mut folders = std::env::split_paths(&path).filter(|folder| folder.is_absolute());
    let found = folders.find_map(|folder| folder.join("swell").canonicalize().ok());
    Ok(if found.as_ref() == Some(&this) { "swell".to_owned() } else { this.display().to_string() })
}

/// Says so if a push from another shell would find no token.
fn mention_token(context: &Context) {
    let lasting = |name: &str| if name.starts_with("SWELL_") { None } else { (context.var)(name) };
    if !matches!(credentials::find(&context.settings, &lasting), Ok(Some(_))) {
        context.output.progress(
            "git gets your token from this shell; to push from any shell, run `swell login`",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_counts_as_ours_only_if_it_leads_to_one_of_our_servers() {
        let at = |url, helper| repository_at(url, "swell", helper, "https://a:1,https://b:1/");
        assert_eq!(at("swell::shop", "!swell git-remote --addr https://b:1"), Some("shop"));
        assert_eq!(at("swell::shop", "!swell git-remote"), Some("shop"));
        assert_eq!(at("https://a:1/git/shop.git", ""), Some("shop"));

        assert_eq!(at("swell::shop", "!swell git-remote --addr http://127.0.0.1:7400"), None);
        assert_eq!(at("https://other:1/git/shop", ""), None);
        assert_eq!(at("git@example.com:ada/shop.git", ""), None);
    }
}
