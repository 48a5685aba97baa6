//! Finds the rules of web servers that tell visitors by their address. Behind a gateway, every
//! visitor has the same private address, so a rule that admits an office would admit everybody.
//!
//! Any use of the address counts unless it is known to be harmless, and so does an included file
//! that cannot be read.

use std::collections::BTreeSet;

use crate::{
    project::Project,
    text::{captures, file_name, join, matches, parent, regex},
};

/// Servers whose configuration decides who gets an answer.
pub const WEB_SERVERS: &str = "nginx|openresty|httpd|apache|caddy|frankenphp|traefik|haproxy|envoy";
/// The paths of their files, in a repository or in a container.
const CONFIGURES: &str = concat!(
    r"(?i)(\.htaccess|\.(conf|vhost)(\.\w+)?|Caddyfile[^/]*|haproxy[^/]*\.cfg)\z|",
    r"(\A|/)(nginx|openresty|httpd|apache2?|caddy|haproxy|sites-\w+)/",
    r"(.*/)?[^/.]+(\.(inc|cfg|template|caddy|rules))?\z",
);
/// Directories whose files configure no server of the project itself.
const OF_OTHERS: &str =
    r"(\A|/)(node_modules|vendor|docs?|\.?examples?|contrib|tests?|\.devcontainer|\.github)/";
/// `allow` and `deny` of nginx and Apache. The group is whom they mean.
const ADMITS: &str =
    r#"(?i)(?:^|[;{}"']|\\n)\s*(?:allow|deny)["']?\s+(?:from\s+)?["']?([\w$:{\[][^\s;"'\\]*)"#;
/// The other ways to look at a visitor's address.
const USES_ADDRESS: &str = concat!(
    r"(?i)remote[_.]?(addr|ip\b|host)|\{(http\.request\.)?remote\}|client_?ip|-ipmatch|",
    r"[$({][\w.:-]*(forwarded[_-]for|real[_-]?ip)|_by_lua|\bjs_access\s|ip(allow|white)list|",
    r"(^|[;{}])\s*(geo\w*|set_real_ip_from)\s|\bRequire\s+(not\s+)?(ip|host|local|forward-dns)\b|",
    r#"(<(Else)?If|\bexpr)\b.*[\s"'(!]-R\s|"#,
    r"^\s*(acl|(http|tcp)-re\w+|use[_-]\w+|redirect|block|stats)\s.*\bsrc(_\w+)?\b",
);
/// Statements that only log the address, pass it on, or count its requests.
const HARMLESS: &str = concat!(
    r"\b(\w+_set_header|(fastcgi|uwsgi|scgi)_param|log_format|limit_(req|conn)_zone)\s[^;]*;|",
    r"^\s*(header_up|LogFormat|CustomLog|RewriteRule|RemoteIP\w+|lb_policy)\s.*|",
    r"^\s*(SetEnvIf\w* .*=\$1|http-request (set|add)-header +\S+ +\S+)\s*$",
);
/// The includes of nginx and Apache. The group is the path.
const INCLUDES: &str = concat!(
    r#"(?:^|[\s;{}])include\s+["']?([^\s;"']+)["']?\s*;|"#,
    r#"^\s*Include(?:Optional)?\s+["']?([^\s"']+)"#,
);
/// What a server's own package brings. A file that a project adds there is read in any case.
const OF_THE_PACKAGE: &str = concat!(
    r"(\A|/)(mime\.types|\w+_params|fastcgi(-php)?\.conf|ports\.conf|options-ssl-\w+\.conf|",
    r"(conf|http|default|conf\.modules)\.d/\*[.\w]*|(modules|\w+-enabled)/\*[.\w]*|",
    r"extra/(httpd|proxy)-[\w-]+\.conf)\z",
);
/// Maximum number of files that are read for one server, and of its includes.
const FILES_MAX: usize = 1000;
/// Maximum size of those files together, in bytes.
const BYTES_MAX: usize = 4 << 20;

/// Whether the configuration `text` may tell visitors by their address.
pub fn has_rule(text: &str) -> bool {
    let text = without_comments(text);
    captures(ADMITS, &text).iter().any(|whom| !whom.eq_ignore_ascii_case("all"))
        || matches(USES_ADDRESS, &regex(HARMLESS).replace_all(&text, ";"))
}

/// PHP-FPM names its files `.conf` too, and begins its comments with `;`.
fn without_comments(text: &str) -> String {
    regex(r#"^\s*#.*|^\s*;[^;\n]*$|\s#[^"'\n]*$"#).replace_all(text, "").into_owned()
}

/// The files that may configure one service.
pub struct ServerFiles<'v> {
    root: Project<'v>,
    files: Vec<File>,
    /// If it runs a web server: the other texts that configure that, such as its Dockerfile.
    scripts: Option<String>,
}

struct File {
    /// Relative to the repository's root.
    path: String,
    /// Where the service gets it, as far as that is known.
    target: String,
    /// Whether it is read even if no other file includes it.
    is_configuration: bool,
}

impl<'v> ServerFiles<'v> {
    /// Begins without files.
    pub fn new(project: &Project<'v>) -> Self {
        Self { root: Project::new(project.view, ""), files: Vec::new(), scripts: None }
    }

    /// Notes that the service runs a web server, which `script` builds, starts or configures.
    pub fn add_server(&mut self, script: &str) {
        self.scripts.get_or_insert_default().extend([script, "\n"]);
    }

    /// Adds the file or the directory `source` of `project`, which the service gets at `target`.
    pub fn add(&mut self, project: &Project<'_>, source: &str, target: &str) {
        let Some(path) = project.locate(source) else { return };
        let file = |path: String, target: String, is_own: bool| File {
            is_configuration: is_own && [&path, &target].iter().any(|it| matches(CONFIGURES, it)),
            path,
            target,
        };
        if project.has(source) {
            let name = if target.ends_with('/') { file_name(source) } else { "" };
            return self.files.push(file(path, format!("{target}{name}"), true));
        }
        for inner in Project::new(project.view, &path).files() {
            // Apache applies such a file wherever it is.
            let is_own = inner.ends_with(".htaccess") || !matches(OF_OTHERS, inner);
            let target = join(target.trim_end_matches('/'), inner);
            self.files.push(file(join(&path, inner), target, is_own));
        }
    }

    /// Adds all files of a build's `context`, since any step of `dockerfile` may install one.
    pub fn add_build(&mut self, context: &str, dockerfile: &str) {
        let context = Project::new(self.root.view, context);
        self.add(&context, ".", "");
        let text = without_comments(dockerfile).replace("\\\n", " ");
        if !matches(WEB_SERVERS, &text) {
            return;
        }
        self.add_server(&text);
        for line in captures(r"(?i)^\s*(?:COPY|ADD)\s(.*)", &text) {
            let words = captures(r#"([^\s",\[\]]+)"#, &line);
            let Some((target, sources)) = words.split_last() else { continue };
            for source in sources.iter().filter(|it| !it.starts_with("--")) {
                let source = source.split_once('*').map_or(&**source, |(start, _)| parent(start));
                self.add(&context, source.trim_start_matches('/'), target);
            }
        }
    }

    /// Why the service may not be for everybody. None if nothing in its files suggests that.
    pub fn doubt(&self) -> Option<String> {
        let by_address = |place: &str| {
            Some(format!("{place} may tell visitors by their address, which is now the gateway's"))
        };
        let mut waiting = Vec::from_iter(self.files.iter().filter(|it| it.is_configuration));
        let mut seen = BTreeSet::new();
        let mut all = String::new();
        let mut includes = BTreeSet::new();
        let mut unread = Vec::new();
        while let Some(file) = waiting.pop() {
            if !seen.insert(&file.path) {
                continue;
            }
            let text = without_comments(&self.root.read(&file.path));
            if has_rule(&text) {
                return by_address(&file.path);
            }
            all += &text;
            let mut new = includes_of(file, &text);
            new.retain(|path| includes.insert(path.clone()));
            if seen.len().max(includes.len()) > FILES_MAX || all.len() > BYTES_MAX {
                return Some("its configuration is too large to be checked".to_owned());
            }
            for path in new {
                let found = self.named_by(&path);
                unread.extend(found.is_empty().then_some(path));
                waiting.extend(found);
            }
        }
        if self.scripts.as_deref().is_some_and(has_rule) {
            return by_address("its configuration");
        }
        // Caddy imports its snippets, which begin with `(name)`, in the same way as files.
        unread.retain(|path| !all.contains(&format!("({path})")));
        // Without a web server, nothing follows those includes.
        self.scripts.as_ref()?;
        let path = unread.first()?;
        Some(format!("its configuration includes {path}, which is not in git and may protect it"))
    }

    /// The files that an include of `path` may mean.
    fn named_by(&self, path: &str) -> Vec<&File> {
        let mut name = file_name(path).to_owned();
        if name.contains('*') {
            name = join(file_name(parent(path)).trim_start_matches('.'), &name);
        }
        let name = regex::escape(&name).replace(r"\*", "[^/]*");
        let pattern = regex::Regex::new(&format!(r"(\A|/){name}(\.template)?\z"));
        let Ok(pattern) = pattern else { return Vec::new() };
        self.files.iter().filter(|file| pattern.is_match(&file.target)).collect()
    }
}

/// The paths that `file`, whose content is `text`, includes from outside its server's package.
fn includes_of(file: &File, text: &str) -> Vec<String> {
    let is_caddy = matches("(?i)caddy", &format!("{} {}", file.path, file.target));
    let mut paths = captures(if is_caddy { r"^\s*import\s+(\S+)" } else { INCLUDES }, text);
    paths.retain(|path| is_caddy || !matches(OF_THE_PACKAGE, path));
    paths
}
