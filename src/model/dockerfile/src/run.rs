//! Plans `RUN`, with its mounts and heredocs.

use std::{collections::BTreeMap, str::FromStr};

use crate::{
    chmod,
    error::{Checked, quoted},
    expand::Expander,
    instruction::Command,
    lines::{self, Heredoc},
    paths,
    plan::{Mount, Network, Run, SCRIPT_PATH, Source},
    scope::Scope,
    words::{self, Flags},
};

/// The most mounts of one command.
const MOUNTS_MAX: usize = 64;

/// Other names of a mount's options, each with the name that this module uses.
const ALIASES: [(&str, &str); 5] = [
    ("dst", "target"),
    ("destination", "target"),
    ("src", "source"),
    ("readonly", "ro"),
    ("readwrite", "rw"),
];

/// Plans a command, without its mounts and proxies.
pub(crate) fn plan_run(
    command: &Command,
    heredocs: &[Heredoc],
    flags: &Flags,
    scope: &Scope,
) -> Checked<Run> {
    refuse_privileges(flags)?;
    let (command, script) = with_heredocs(command, heredocs);
    let argv = scope.argv(&command);
    if argv.is_empty() {
        return Err("RUN has no command; add one, or remove the line".to_owned());
    }
    Ok(Run {
        argv,
        env: scope.variables.clone(),
        proxy_env: BTreeMap::new(),
        workdir: scope.absolute("."),
        user: scope.config.user.clone(),
        mounts: Vec::new(),
        network: network(flags)?,
        script,
    })
}

fn refuse_privileges(flags: &Flags) -> Checked<()> {
    if !matches!(flags.value("security")?, None | Some("sandbox")) {
        return Err("a build always runs in the sandbox; remove `--security`".to_owned());
    }
    if !flags.values("device")?.is_empty() {
        return Err("a build cannot use the runner's devices; remove `--device`".to_owned());
    }
    Ok(())
}

fn network(flags: &Flags) -> Checked<Network> {
    match flags.value("network")? {
        None | Some("default") => Ok(Network::Default),
        Some("none") => Ok(Network::None),
        Some(other) => Err(format!(
            "a build cannot join the network {}; remove `--network`, or write `--network=none`",
            quoted(other)
        )),
    }
}

/// The command to run, and the script that it needs as a file.
fn with_heredocs(command: &Command, heredocs: &[Heredoc]) -> (Command, Option<String>) {
    let Command::Shell(text) = command else { return (command.clone(), None) };
    let is_one_word = lines::words_with_heredocs(text, lines::DEFAULT_ESCAPE).len() == 1;
    match heredocs {
        [only] if is_one_word && only.content().starts_with("#!") => {
            (Command::Exec(vec![SCRIPT_PATH.to_owned()]), Some(only.content()))
        }
        [only] if is_one_word => (Command::Shell(only.content()), None),
        _ => (Command::Shell(lines::with_heredocs(text, heredocs)), None),
    }
}

/// The options of one `--mount`, expanded. Each is removed when it is read.
pub(crate) struct MountOptions(BTreeMap<String, Option<String>>);

impl MountOptions {
    /// The options of each `--mount` in `flags`.
    pub(crate) fn of_flags(flags: &Flags, expander: Expander) -> Checked<Vec<Self>> {
        let mounts = flags.values("mount")?;
        if mounts.len() > MOUNTS_MAX {
            return Err(format!("RUN has more than {MOUNTS_MAX} mounts; mount a whole directory"));
        }
        mounts.into_iter().map(|text| Self::parse(text, expander)).collect()
    }

    fn parse(text: &str, expander: Expander) -> Checked<Self> {
        let mut options = BTreeMap::new();
        for field in text.split(',').filter(|field| !field.is_empty()) {
            let (name, value) = match field.split_once('=') {
                Some((name, value)) => (name, Some(expander.word(value)?)),
                None => (field, None),
            };
            let name = name.to_ascii_lowercase();
            let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
            options.insert(alias.map_or(name, |(_, usual)| (*usual).to_owned()), value);
        }
        Ok(Self(options))
    }

    /// Takes the stage or image that the mount reads.
    pub(crate) fn take_from(&mut self) -> Option<String> {
        self.text("from")
    }

    /// The mount, whose `from` was resolved to `from`. `None` is an optional SSH agent, which a
    /// build does not have.
    pub(crate) fn plan(mut self, from: Option<Source>, scope: &Scope) -> Checked<Option<Mount>> {
        let kind = self.text("type").unwrap_or_else(|| "bind".to_owned()).to_ascii_lowercase();
        // The steps of a build run one after another, so they never share a cache.
        self.text("sharing");
        let mount = match (kind.as_str(), from) {
            ("bind", from) => self.bind(from.unwrap_or(Source::Context), false, scope)?,
            // A cache may be lost at any time, so one that always starts afresh is correct.
            ("cache", Some(from)) => {
                self.0.retain(|name, _| !["id", "mode", "uid", "gid"].contains(&name.as_str()));
                self.bind(from, true, scope)?
            }
            ("cache", None) => self.cache(scope)?,
            ("secret", None) => self.secret(scope)?,
            ("tmpfs", None) => Mount::Tmpfs { target: self.target(scope)?, size: self.size()? },
            ("ssh", None) if self.switch("required")? == Some(true) => {
                return Err("a build has no SSH agent; mount a key with `type=secret`".to_owned());
            }
            ("ssh", None) => return Ok(None),
            ("secret" | "tmpfs" | "ssh", Some(_)) => {
                return Err(format!("a {kind} mount has no option `from`; remove it"));
            }
            _ => {
                let kind = quoted(&kind);
                return Err(format!(
                    "{kind} is no type of mount; use bind, cache, secret or tmpfs"
                ));
            }
        };
        // Every type accepts these, although only some can be written.
        self.is_writable()?;
        match self.0.keys().next() {
            Some(name) => Err(format!("a {kind} mount has no option {}; remove it", quoted(name))),
            None => Ok(Some(mount)),
        }
    }

    fn bind(&mut self, from: Source, writable_by_default: bool, scope: &Scope) -> Checked<Mount> {
        Ok(Mount::Bind {
            from,
            source: paths::relative(&self.text("source").unwrap_or_default()),
            target: self.target(scope)?,
            writable: self.is_writable()?.unwrap_or(writable_by_default),
        })
    }

    fn cache(&mut self, scope: &Scope) -> Checked<Mount> {
        let target = self.target(scope)?;
        let mut id = self.text("id").unwrap_or_else(|| target.clone());
        // A directory within a cache is kept as a cache of its own.
        let directory = paths::relative(&self.text("source").unwrap_or_default());
        if !directory.is_empty() {
            id = format!("{id}/{directory}");
        }
        // As in BuildKit, each owner and mode has its own cache, whose files that owner can change.
        let has_owner = ["mode", "uid", "gid"].iter().any(|name| self.0.contains_key(*name));
        let mode = self.mode()?.unwrap_or(0o755);
        let uid = self.number("uid")?.unwrap_or(0);
        let gid = self.number("gid")?.unwrap_or(0);
        if has_owner {
            id = format!("{id} ({uid}:{gid}, {mode:o})");
        }
        Ok(Mount::Cache {
            id,
            target,
            read_only: self.is_writable()? == Some(false),
            mode,
            uid,
            gid,
        })
    }

    fn secret(&mut self, scope: &Scope) -> Checked<Mount> {
        let path = self.text("target");
        let env = self.text("env");
        let id = self.text("source").or(self.text("id"));
        let id = id.or(path.as_deref().map(paths::last_name)).unwrap_or_default();
        let name = paths::last_name(&id);
        if name.is_empty() {
            return Err("the secret has no name; add `id=NAME`".to_owned());
        }
        if env.as_ref().is_some_and(|env| env.contains('=')) {
            return Err("`env` is malformed; write `env=NAME`".to_owned());
        }
        let target = match (path, &env) {
            (Some(path), _) => Some(mount_point(&path, scope)?),
            (None, Some(_)) => None,
            (None, None) => Some(format!("/run/secrets/{name}")),
        };
        Ok(Mount::Secret {
            id,
            target,
            env,
            required: self.switch("required")?.unwrap_or(false),
            mode: self.mode()?.unwrap_or(0o400),
            uid: self.number("uid")?.unwrap_or(0),
            gid: self.number("gid")?.unwrap_or(0),
        })
    }

    /// Takes an option. An empty one counts as missing.
    fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name).flatten().filter(|value| !value.is_empty())
    }

    fn switch(&mut self, name: &str) -> Checked<Option<bool>> {
        self.0.remove(name).map(|value| words::boolean(name, value.as_deref())).transpose()
    }

    fn is_writable(&mut self) -> Checked<Option<bool>> {
        let read_only = self.switch("ro")?;
        Ok(self.switch("rw")?.or(read_only.map(|read_only| !read_only)))
    }

    fn target(&mut self, scope: &Scope) -> Checked<String> {
        mount_point(&self.text("target").unwrap_or_default(), scope)
    }

    /// Takes an option and parses it. `example` is a value that `parse` accepts.
    fn parsed<T>(
        &mut self,
        name: &str,
        example: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Checked<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let invalid = || format!("`{name}` is {}; write it like `{name}={example}`", quoted(&text));
        parse(&text).map(Some).ok_or_else(invalid)
    }

    fn number(&mut self, name: &str) -> Checked<Option<u32>> {
        self.parsed(name, "1000", |text| text.parse().ok())
    }

    fn mode(&mut self) -> Checked<Option<u32>> {
        self.parsed("mode", "0755", chmod::octal_mode)
    }

    fn size(&mut self) -> Checked<Option<u64>> {
        self.parsed("size", "64m", bytes)
    }
}

fn mount_point(path: &str, scope: &Scope) -> Checked<String> {
    let target = scope.absolute(path);
    // An unknown base image may have a working directory.
    if target == "/" && !scope.is_guess {
        return Err("nothing can be mounted at `/`; add `target=DIRECTORY`".to_owned());
    }
    Ok(target)
}

/// Parses a size such as `4096`, `64m` or `1GiB`. All units are powers of 1,024.
fn bytes(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].trim_end_matches(['i', 'b']);
    let power = ["", "k", "m", "g", "t"].iter().position(|known| *known == unit)?;
    u64::from_str(number).ok()?.checked_mul(1 << (10 * power))
}
