//! Decides what becomes of a service's `volumes` and `configs`: data, files of the commit, or a
//! note.

use super::{
    convert::Converter,
    entry::{Entry, Mount},
    proxies::is_web_server,
};
use crate::{
    data,
    draft::{Draft, Service},
    project::Project,
    secrets::has_secrets,
    text::{file_name, matches, name_from},
};

/// Maximum number of entries in `files`.
const FILES_MAX: usize = 32;
/// The names of directories to which applications write.
const WRITTEN: &str = r"(?i)\A(\w*[_-]?data|uploads?|media|storage|logs?|db|backups?|tmp|cache)\z";
/// Paths of the machine that belong to its system.
const SYSTEM: &str = "^/(etc|dev|sys|proc|run|var/run|lib|usr/(src|bin|lib))(/|$)";
/// Paths that may hold rules about who gets an answer.
const CONFIGURES: &str =
    r"conf|Caddyfile|\.ht|\.(ya?ml|toml|json|ini|cfg|env|xml|py|php|properties)$";
/// The names of files and directories that may say who can log in.
const GUARDS: &str = r"(?i)passw|(\b|_)(auth|users|secrets?|credentials?|tokens?|acls?)(\b|_)";
/// The usual names of such a file in a directory of other settings.
const PASSWORD_FILES: [&str; 5] = [".htpasswd", "htpasswd", "passwd", "passwords", "password.txt"];
/// Paths that hold certificates, which the gateway now has.
const CERTIFICATES: &str = r"/(letsencrypt|certbot|ssl|certs?|tls)(/|$)|\.(pem|crt|key)$";

/// What a path of the machine is to the service that mounts it.
#[derive(PartialEq, Eq)]
enum Kind {
    Clock,
    /// The code that its image has too.
    Code,
    /// A file or directory of the commit, with its path in the repository.
    Committed(String),
    Data,
    /// Something that a target does not have.
    Lost,
}

fn kind_of(project: &Project<'_>, entry: &Entry<'_>, mount: &Mount<'_>) -> Kind {
    let Mount { source, target, .. } = *mount;
    let is_folder = !project.content_of(source).is_empty();
    let is_read_only = mount.node["read_only"].is_true();
    let is_database = matches(r"\.(db|sqlite3?)$", target);
    let path = if is_folder || project.has(source) { project.locate(source) } else { None };
    match path {
        _ if matches("^/etc/(localtime|timezone)$", source) => Kind::Clock,
        _ if is_database => Kind::Lost,
        Some(_) if is_folder && !is_read_only && is_written(source, target) => Kind::Data,
        Some(path) if is_in_image(entry, &path, target) => Kind::Code,
        Some(path) if !path.is_empty() && data::can_be_mounted(target) => Kind::Committed(path),
        Some(_) => Kind::Lost,
        None if is_read_only
            || matches(r"[^/.]\.\w+$|/\.\w+$|Caddyfile$", target)
                && !matches(r"\.d$", target)
                && !is_hidden_folder(source, target) =>
        {
            Kind::Lost
        }
        None if matches(SYSTEM, source) || project.read_ignored(source).is_some() => Kind::Lost,
        None if is_web_server(entry) && target.starts_with("/etc/") => Kind::Lost,
        None => Kind::Data,
    }
}

/// Whether a name such as `.cache` is that of a directory. A mounted file keeps its name.
fn is_hidden_folder(source: &str, target: &str) -> bool {
    let name = file_name(target);
    name.starts_with('.')
        && !matches(r"^\.(env|ht)", name)
        && (file_name(source) != name || !name.ends_with("rc"))
}

fn is_written(source: &str, target: &str) -> bool {
    let is_read = matches("^/etc/|initdb|/html", target);
    !is_read && [source, target].iter().any(|path| matches(WRITTEN, file_name(path)))
}

/// Whether the image of `entry` has the repository's `path` at `target` already.
fn is_in_image(entry: &Entry<'_>, path: &str, target: &str) -> bool {
    let Some(image) = entry.built.as_ref().filter(|image| image.copies_files()) else {
        return false;
    };
    let Some(inner) = path.strip_prefix(&image.build.context) else { return false };
    let inner = inner.trim_start_matches('/');
    let target = target.trim_end_matches('/');
    let is_workdir = target == image.summary.config.workdir.trim_end_matches('/');
    let is_copied_there =
        matches(&format!(r"^(COPY|ADD) .* {}/?$", regex::escape(target)), &image.text);
    inner.is_empty()
        || is_workdir
        || is_copied_there
        || target.ends_with(&format!("/{inner}"))
            && !target.starts_with("/etc/")
            && (image.text.contains(inner) || matches(r"^(COPY|ADD) (--\S+ +)*\./? ", &image.text))
}

/// Whether `entry` mounts the source code of its build.
pub fn mounts_source(project: &Project<'_>, entry: &Entry<'_>) -> bool {
    let context = entry.built.as_ref().map(|image| image.build.context.clone());
    let is_source = |mount: &Mount<'_>| {
        project.locate(mount.source) == context || kind_of(project, entry, mount) == Kind::Code
    };
    context.is_some() && entry.mounts().iter().filter(|mount| mount.is_bind).any(is_source)
}

/// Whether `entry` stays a service, but loses files that configure it.
pub fn loses_configuration(project: &Project<'_>, entry: &Entry<'_>) -> bool {
    let is_server = is_web_server(entry);
    let is_lost = |mount: &Mount<'_>| {
        let target = mount.target;
        let configures =
            matches(CONFIGURES, target) || is_server && matches("^/etc/|docker", target);
        let is_lost = match mount.is_bind.then(|| kind_of(project, entry, mount)) {
            Some(Kind::Lost) => true,
            Some(Kind::Committed(_)) => has_private_twin(project, mount.source),
            // Caddy saves its state in /config. Elsewhere, an empty directory replaces the rules.
            Some(Kind::Data) | None => is_server && target != "/config",
            Some(Kind::Clock | Kind::Code) => false,
        };
        configures && is_lost && !matches(CERTIFICATES, target)
    };
    entry.mounts().iter().any(is_lost) || entry.configs.iter().any(|(path, _)| !project.has(path))
}

/// The path of something that `entry` mounts, that git lacks, and that may have kept strangers out.
/// Many programs ask for no password if the file with their passwords is missing.
pub fn lost_guard(project: &Project<'_>, entry: &Entry<'_>) -> Option<String> {
    let is_ignored = |path: &String| !project.has(path) && project.read_ignored(path).is_some();
    let lost = |mount: &Mount<'_>| {
        let Mount { source, target, .. } = *mount;
        let is_named_so = [source, target].iter().any(|path| matches(GUARDS, file_name(path)));
        let is_in_git = project.has(source) || !project.content_of(source).is_empty();
        // Any other file may have such a purpose too, whatever it is called.
        let is_unknown = kind_of(project, entry, mount) == Kind::Lost
            && !matches(SYSTEM, source)
            && !matches(CERTIFICATES, target);
        if !is_in_git && (is_named_so || is_unknown) {
            return Some(source.to_owned());
        }
        PASSWORD_FILES.iter().map(|name| format!("{source}/{name}")).find(is_ignored)
    };
    entry.mounts().iter().filter(|mount| mount.is_bind).find_map(lost)
}

/// Whether the directory `source` has a template, and beside it the real file, which git ignores.
fn has_private_twin(project: &Project<'_>, source: &str) -> bool {
    let Some(folder) = project.enter(source) else { return false };
    let mut real = folder.files().into_iter().filter_map(|path| {
        [".example", ".sample", ".dist"].iter().find_map(|ending| path.strip_suffix(ending))
    });
    real.any(|path| !folder.has(path) && folder.read_ignored(path).is_some())
}

impl Converter<'_> {
    /// Converts the `volumes` and the `configs` of `entry`.
    pub fn convert_mounts(&self, draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
        for mount in entry.mounts() {
            self.convert_mount(draft, entry, service, &mount);
        }
        for ((source, target), item) in entry.configs.iter().zip(entry.keys["configs"].items()) {
            let path = if self.project.has(source) { self.project.locate(source) } else { None };
            if path.is_some_and(|path| add_file(service, path, target)) {
                let name = item["source"].text().or(item.text()).unwrap_or_default();
                self.content["configs"][name]["file"].mark();
                ["source", "target"].iter().for_each(|key| item[key].mark());
                item.convert(|_| Some(()));
            } else {
                item.mark();
                draft.check(format!(
                    "{} DOES NOT GET {target}: commit a file with its content, and name that in \
                     `files`",
                    entry.name
                ));
            }
        }
    }

    fn convert_mount(
        &self,
        draft: &mut Draft,
        entry: &Entry<'_>,
        service: &mut Service,
        mount: &Mount<'_>,
    ) {
        let Mount { source, target, .. } = *mount;
        let name = entry.name;
        if has_secrets(source) || has_secrets(target) {
            mount.node.mark();
            return draft
                .check(format!("{name}.volumes: a variable hides a path; name it in `data`"));
        }
        match if mount.is_bind { kind_of(self.project, entry, mount) } else { Kind::Data } {
            Kind::Data => return self.keep(draft, service, mount),
            Kind::Clock => draft.skip(format!("{name}.volumes: {source}; set env.TZ")),
            Kind::Code => {
                draft.skip(format!("{name}.volumes: {source}, because the image has the code"));
            }
            Kind::Committed(path) if add_file(service, path.clone(), target) => {}
            Kind::Lost if matches(r"\.(db|sqlite3?)$", target) => {
                draft.check(data::not_kept(target))
            }
            Kind::Lost if matches(SYSTEM, source) => {
                draft
                    .check(format!("{source} is not mounted in {name}: it belongs to the machine"));
            }
            Kind::Committed(_) | Kind::Lost => draft.check(format!(
                "{source} IS NOT MOUNTED in {name}: commit what {target} needs at a path of its \
                 own, and name that in `files`; or make it a secret"
            )),
        }
        mount.node.mark();
    }

    fn keep(&self, draft: &mut Draft, service: &mut Service, mount: &Mount<'_>) {
        let Mount { source, target, .. } = *mount;
        if !data::can_be_mounted(target) {
            return;
        }
        if source.is_empty() || data::is_built(target) {
            data::keep_volume(service, target);
        } else {
            // Services share the directories that have one name.
            let name = name_from(source.trim_start_matches(['.', '/', '~']));
            let name = if service.data.contains_key(&name) { name_from(target) } else { name };
            service.data.insert(name, Some(target.to_owned()));
        }
        if mount.is_bind && !self.project.content_of(source).is_empty() {
            draft.check(format!("{source} becomes data, which starts without its committed files"));
        }
        ["type", "source", "target"].iter().for_each(|key| mount.node[key].mark());
        // Labels for SELinux mean nothing to a target.
        mount.node["bind"]["selinux"].mark();
        mount.node["bind"]["create_host_path"].mark();
    }
}

/// Mounts the repository's `path` at `target`. False if `files` cannot say that.
fn add_file(service: &mut Service, path: String, target: &str) -> bool {
    let is_possible = data::can_be_mounted(target)
        && service.files.len() < FILES_MAX
        && !service.files.contains_key(&path)
        && !service.files.values().any(|other| other == target);
    if is_possible {
        service.files.insert(path, target.to_owned());
    }
    is_possible
}
