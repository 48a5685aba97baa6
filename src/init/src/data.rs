//! Recognizes what an application stores beside its code: SQLite files, uploads, sessions and logs.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    draft::{Draft, Service},
    project::Project,
    text::{capture, captures, file_name, join, matches, parent, quote},
    variables::first_read_by,
};

/// The path of a SQLite file in a string. It may follow a URL's scheme.
const SQLITE_FILE: &str =
    r#"["'`](?:sqlite[\w+]*:///?|file:)?([\w./-]*\w\.(?:db|sqlite3?))(?:\?[^"']*)?["'`]"#;
/// A directory for uploads in a string, at the place where code saves files.
const UPLOADS: &str = concat!(
    r#"(?i:dest(?:ination)?|upload_?(?:folder|dir|path)|cb\(null,)[^\n]{0,60}?"#,
    r#"["'](?:\./)?((?:[\w-]+/)*uploads?)/?["']"#,
);
/// Code that stores sessions in its own memory or files.
const LOCAL_SESSIONS: &str =
    r#"["'](session-file-store|memorystore)["']|SESSION_TYPE\W+filesystem"#;
/// Code that writes a file.
const WRITES_FILE: &str = concat!(
    r"\b((write|append|output)File(Sync)?|createWriteStream|write_(text|bytes))\(|",
    r#"\bopen\(.*, *(mode=)?["'][wa]b?["']"#,
);
/// The files that may pin the version of a Python package.
const PYTHON_DEPENDENCIES: [&str; 4] =
    ["requirements.txt", "pyproject.toml", "poetry.lock", "uv.lock"];
/// Flask-SQLAlchemy before version 3, as a requirement or in a lock file.
const OLD_SQLALCHEMY: &str =
    r#"(?i)flask[-_]sqlalchemy(\s*([=~]=\s*[0-2]\.|<\s*3)|"\s+version = "[0-2]\.)"#;
/// The option of a command that names its log file.
const LOG_FILE: &str = r"--(?:error-)?log-?file[= ]([\w./][^\s;]*)";
/// Files that a data directory would freeze at their first version.
const SOURCE_FILE: &str = r"\.(py|rb|js|mjs|ts|go|rs|php|sql|prisma|html)$";
/// The option with which a server starts more than one process.
const SEVERAL_WORKERS: &str =
    r"\b(gunicorn|uvicorn|hypercorn|puma)\b.* (--workers[= ]|-w ?)([2-9]|[1-9]\d)";
/// Libraries for a store that only one process may have open.
const EXCLUSIVE_STORE: &str =
    r"(?i)duckdb|leveldb|rocksdb|plyvel|tinydb|chromadb|zodb|pglite|nedb|lowdb|\w+-level\b";
/// The data directory of a database server, which an image may run beside its application.
const SERVER_DIRECTORY: &str =
    r"/(postgres(ql)?|pgdata|mysql|mariadb|mongo(db)?|redis|valkey|elasticsearch)(/|$)";
/// The name or command of a process that starts jobs on time. It may lock its schedule's file.
const SCHEDULER: &str = r"beat\b|\b(clock|cron|scheduler)\b";
/// The note for a Django project whose directory for uploads is unknown.
pub const MEDIA_NOT_FOUND: &str = "EACH DEPLOY LOSES UPLOADS unless `data` names MEDIA_ROOT";
/// Maximum number of places that are read at which code names a SQLite file.
const SQLITE_MENTIONS_MAX: usize = 32;

/// Keeps the SQLite files that `code` opens. Of those with one name, the first counts.
pub fn keep_sqlite(project: &Project<'_>, draft: &mut Draft, web: &mut Service, code: &str) {
    let mut paths = captures(SQLITE_FILE, code);
    // The name of a module can look like that of a file.
    paths.retain(|path| !matches(r"\A[\w.]*(\bdjango\.|\.backends\.)[\w.]+\z", path));
    let mut names = BTreeSet::new();
    for (index, path) in paths.iter().take(SQLITE_MENTIONS_MAX).enumerate() {
        let statement = statement_with(code, path);
        let is_opened = index == 0 || matches("(?i)sqlite|database|connect", &statement);
        if is_opened && names.insert(file_name(path)) {
            keep_database(project, draft, web, &statement, path);
        }
    }
}

/// Keeps the database of an application whose variable `selector`, among `values`, selects SQLite.
pub fn keep_selected_sqlite(
    draft: &mut Draft,
    web: &mut Service,
    selector: &str,
    values: &BTreeMap<String, String>,
) {
    let names_file = |(name, value): &(&String, &String)| {
        let is_file = matches(r"(DB|DATABASE|SQLITE3?)_(FILE(NAME)?|PATH)\z", name)
            || matches("DB|DATABASE|SQL", name) && matches(r"\.(db|sqlite3?)\z", value);
        is_file && *name != selector && !name.contains("TEST") && matches(r"\A[\w./${}-]+\z", value)
    };
    let Some((name, path)) = values.iter().find(names_file) else {
        return draft.check(format!(
            "{selector} selects SQLite: EACH DEPLOY LOSES its file unless `data` names its folder"
        ));
    };
    let covers = |kept: &String| {
        path.trim_start_matches("./").starts_with(&format!("{}/", kept.trim_start_matches("./")))
    };
    if !path.contains("${data}") && !web.data.values().flatten().any(covers) {
        let file = web.kept_file(file_name(path));
        web.set(name, file);
    }
    // The code names the same file as its default, where it seemed that nothing could move it.
    draft.withdraw(&not_kept(path.trim_start_matches("./")));
    draft.check(format!("{selector} selects SQLite, so the file in {name} is kept"));
}

/// Keeps the file `path`, which `statement` opens.
fn keep_database(
    project: &Project<'_>,
    draft: &mut Draft,
    web: &mut Service,
    statement: &str,
    path: &str,
) {
    let name = file_name(path);
    let variable = first_read_by(statement).filter(|it| matches("DB|DATABASE|SQL", it));
    match variable {
        // An earlier file has taken the variable, so this one is for another environment.
        Some(variable) if web.env.get(&variable).is_some_and(|it| it.contains("${data}")) => {}
        Some(variable) => {
            let scheme = capture(r"(sqlite[\w+]*:///|file:)", statement).unwrap_or_default();
            let file = web.kept_file(name);
            web.set(&variable, format!("{scheme}{file}"));
        }
        None if is_in_instance_folder(project, statement) => web.keep("./instance"),
        None => {
            let folder = capture(r#"\bdir(?:ectory)?: *["']([\w./-]*[\w.])/?["']"#, statement);
            keep_file(project, draft, web, &join(&folder.unwrap_or_default(), path));
        }
    }
}

/// Whether `statement` opens a file in Flask's instance folder. Flask-SQLAlchemy has put a relative
/// path there since version 3, and beside the application before.
fn is_in_instance_folder(project: &Project<'_>, statement: &str) -> bool {
    let is_relative = matches(r#"SQLALCHEMY_DATABASE_URI.*["']sqlite:///\w"#, statement);
    let dependencies = project.read_all(&PYTHON_DEPENDENCIES);
    statement.contains("instance_path") || is_relative && !matches(OLD_SQLALCHEMY, &dependencies)
}

/// The line of `code` that has `path` in a string, with the lines that it continues.
fn statement_with(code: &str, path: &str) -> String {
    let lines: Vec<&str> = code.lines().collect();
    let is_it = |line: &&str| line.contains(path) && matches(SQLITE_FILE, line);
    let end = lines.iter().position(is_it).unwrap_or(0);
    let continues = |line: &&&str| line.trim_end().ends_with(['\\', '(', '|', '?', '=']);
    let earlier = lines[..end].iter().rev().take_while(continues).count();
    lines[end - earlier..=end].join("\n")
}

/// Keeps a file whose path the application cannot be told.
fn keep_file(project: &Project<'_>, draft: &mut Draft, web: &mut Service, path: &str) {
    let path = path.trim_start_matches("./");
    let folder = parent(path);
    let has_code = project.content_of(folder).iter().any(|file| matches(SOURCE_FILE, file));
    if path.contains("..") || path.starts_with('/') && folder.is_empty() {
        draft.check_code(not_kept(path));
    } else if path.starts_with('/') {
        web.keep(folder);
    } else if !folder.is_empty() && !has_code {
        web.keep(&format!("./{folder}"));
    } else if draft.build.package.is_empty() {
        draft.check_code(not_kept(path));
    } else {
        // The directory holds code, so only a link can lead the file elsewhere.
        let up = "../".repeat(path.matches('/').count());
        let name = file_name(path);
        let link = format!("$OUT/{}", quote(path));
        draft.build.package.extend([
            format!("mkdir -p $OUT/.sqlite && if [ -f {link} ]; then mv {link} $OUT/.sqlite; fi"),
            format!("ln -s {up}.sqlite/{name} {link}"),
        ]);
        web.keep("./.sqlite");
        draft.check_code(format!(
            "the SQLite file seems to be ./{path}; correct the link in [package] if not"
        ));
    }
}

/// The note for a SQLite file that would be lost.
pub fn not_kept(path: &str) -> String {
    format!(
        "EACH DEPLOY LOSES the SQLite file {path}: move it into a directory of its own, and name \
         that in `data`"
    )
}

/// Handles what each instance of `web` would store for itself alone. Call it once `data` is known.
pub fn check_local_state(draft: &mut Draft, web: &mut Service, code: &str) {
    let name = &web.name;
    let has_default_store = code.contains("express-session") && !matches(r"\bstore *[:,}]", code)
        || matches(r"\bsession_start\(", code)
            && !matches("session[._]\\w*save_(handler|path)", code);
    if has_default_store || matches(LOCAL_SESSIONS, code) {
        web.instances = Some(1);
        draft.check_code(format!(
            "service.{name} gets one instance, and each deploy ends its sessions, until the code \
             stores them in a database"
        ));
    }
    if web.data.is_empty() && matches(WRITES_FILE, code) {
        draft.check_code(format!(
            "the code of service.{name} writes files: each instance has its own, and each deploy \
             deletes them, unless `data` names their directory"
        ));
    }
}

/// Whether the command `line` starts a server with several processes.
pub fn starts_several_processes(line: &str) -> bool {
    matches(SEVERAL_WORKERS, line)
}

/// Lets the services `own`, which run the project's own code, start beside their old instances.
///
/// An application that runs several processes already shares its uploads and SQLite files among
/// them, so two of its releases can share them too. `is_known_to_share` says that its framework or
/// its image works that way. Without any evidence, a service stays in place: it may keep its state
/// in memory, and overwrite what the other release has saved.
pub fn share_among_releases(own: Vec<&mut Service>, is_known_to_share: bool, dependencies: &str) {
    let names = Vec::from_iter(own.iter().flat_map(|service| service.data.keys()));
    let is_shared_by_services = BTreeSet::from_iter(&names).len() < names.len();
    let has_workers = own.iter().any(|service| starts_several_processes(&service.command_line()));
    let can_share = (is_known_to_share || is_shared_by_services || has_workers)
        && !matches(EXCLUSIVE_STORE, dependencies);

    for service in own.into_iter().filter(|service| !service.data.is_empty()) {
        let has_server = service.data.values().flatten().any(|it| matches(SERVER_DIRECTORY, it));
        let description = format!("{} {}", service.name, service.command_line());
        let is_scheduler = !service.takes_requests() && matches(SCHEDULER, &description);
        service.shares_data = can_share && !has_server && !is_scheduler;
    }
}

/// Takes back [`MEDIA_NOT_FOUND`] if the project has a volume for its media.
pub fn trust_media_volume(draft: &mut Draft) {
    let mut kept = draft.services.iter().flat_map(|service| service.data.values().flatten());
    if kept.any(|path| file_name(path).starts_with("media")) {
        draft.checks.retain(|note| note != MEDIA_NOT_FOUND);
    }
}

/// Reports the services whose command logs to a file, which disappears with a failed instance.
pub fn check_log_files(draft: &mut Draft) {
    let mut notes = Vec::new();
    for service in &draft.services {
        let line = service.command_line();
        if let Some(path) = capture(LOG_FILE, &line).filter(|path| !path.starts_with("/dev/")) {
            notes.push(format!(
                "service.{}: `swell logs` cannot show {path}, so remove that option of its command",
                service.name
            ));
        }
    }
    notes.into_iter().for_each(|note| draft.check(note));
}

/// Keeps the directories to which `code` saves uploads, and those that the project reserves.
pub fn keep_uploads(project: &Project<'_>, web: &mut Service, code: &str) {
    let mut folders = captures(UPLOADS, code);
    let reserved = |path| capture(r"\A(.*uploads?)/(?:[\w-]+/)?\.\w+\z", path);
    folders.extend(project.files().into_iter().filter_map(reserved));
    folders.dedup();
    folders.retain(|it| !project.content_of(it).iter().any(|file| matches(SOURCE_FILE, file)));
    for folder in folders.iter().take(4) {
        web.keep(&format!("./{folder}"));
    }
}

/// Removes each directory that `service` keeps twice, or that lies within another. Its paths are
/// absolute, or relative to `workdir`.
pub fn drop_covered(service: &mut Service, workdir: &str) {
    if workdir.is_empty() {
        return;
    }
    let absolute = |path: &str| match path.strip_prefix("./") {
        Some(relative) => format!("{}/{relative}/", workdir.trim_end_matches('/')),
        None => format!("{path}/"),
    };
    let kept: Vec<String> = service.data.values().flatten().cloned().collect();
    let covers = |outer: &String, inner: &String| {
        let is_same = absolute(outer) == absolute(inner);
        outer != inner
            && absolute(inner).starts_with(&absolute(outer))
            && (!is_same || outer.starts_with('/'))
    };
    service.data.retain(|_, path| !path.iter().any(|path| kept.iter().any(|it| covers(it, path))));
}

/// Whether a data directory can have the absolute `path`.
pub fn can_be_mounted(path: &str) -> bool {
    path.starts_with('/') && !matches(r"^/+(dev|proc|sys|run|$)(/|$)|\.\.|\$", path)
}

/// Whether `path` holds what a build makes. Each release must bring its own.
pub fn is_built(path: &str) -> bool {
    matches(r"/(node_modules|\.?venv|\.next|vendor|bundle|target)/?$", path)
}

/// Keeps an image's volume, unless its path shows that its files are temporary.
pub fn keep_volume(service: &mut Service, path: &str) {
    if !can_be_mounted(path) {
        return;
    }
    if is_built(path) || matches(r"/(tmp|run|logs?|\.?cache)(/|$)", path) {
        service.disposable.push(path.to_owned());
    } else {
        service.keep(path);
    }
}
