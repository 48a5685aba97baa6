//! Takes the reverse proxies out of a Compose file, and finds out what each of them did.

use super::{
    entry::{Entry, Reach},
    forwarding::{self, Doubt, Forward},
};
use crate::{
    draft::Draft,
    project::Project,
    stores::short_name,
    text::{capture, captures, file_name, join, matches, name_from, regex},
};

const PROXIES: &str =
    "^(nginx(-proxy|-unprivileged)?|traefik|caddy|haproxy|certbot|acme-companion)$";
/// Maximum number of files that are read for one proxy.
const FILES_MAX: usize = 64;
/// Maximum size of a proxy's configuration, in bytes.
const CONFIGURATION_BYTES_MAX: usize = 128 << 10;
/// The files that the images of nginx and Caddy read by themselves.
const LOADED: &str = concat!(
    r"\A/etc/(nginx/(nginx\.conf|conf\.d/[^/]+\.conf|templates/[^/]+\.conf\.template)|",
    r"caddy/Caddyfile)\z",
);
/// The paths in a proxy's container whose files do not configure it.
const NO_CONFIGURATION: &str = concat!(
    r"\A/(etc/(letsencrypt|ssl|localtime|timezone|(nginx|caddy)/(certs?|ssl|mime\.types))|",
    r"var/(log|www|cache)|usr/share/nginx/html|srv|data|config|certs?)(/|\z)",
);
/// The lines of a proxy's Dockerfile, beside `COPY`, that leave its behavior to those files.
const PLAIN_LINES: &str = concat!(
    r"\A\s*(#.*|(?i:FROM|EXPOSE|LABEL) .*|RUN rm (-\w+ )?/etc/nginx/conf\.d/[\w*.]+|",
    r#"CMD \["nginx", *"-g", *"daemon off;"\])?\s*\z"#,
);

/// The reverse proxies in front of the application, whose work the gateway takes over.
#[derive(Default)]
pub struct Proxies<'m> {
    pub all: Vec<Proxy<'m>>,
    /// The text of their configuration. It gives hints, but never makes a service public.
    configuration: String,
}

/// A reverse proxy.
pub struct Proxy<'m> {
    pub entry: Entry<'m>,
    /// What it forwards from its public ports, if that is all that it does.
    forwards: Result<Vec<Forward>, Doubt>,
}

impl<'m> Proxies<'m> {
    /// Removes the proxies from `entries`, unless nothing but stores would remain.
    pub fn take(project: &Project<'_>, entries: &mut Vec<Entry<'m>>) -> Self {
        let mut proxies = Self::default();
        if entries.iter().all(|entry| is_proxy(project, entry) || entry.store().is_some()) {
            return proxies;
        }
        for entry in entries.extract_if(.., |entry| is_proxy(project, entry)) {
            let files = Configuration::of(project, &entry);
            proxies.configuration += &files.text;
            proxies.configuration += &entry.environment_lines();
            proxies.all.push(Proxy { forwards: files.forwards(&entry), entry });
        }
        proxies
    }

    /// Tells the user what is lost with the proxies.
    pub fn report(&self, draft: &mut Draft) {
        for Proxy { entry, .. } in &self.all {
            entry.keys.mark();
            draft.skip(format!("the service {}: the gateway does the work of a proxy", entry.name));
        }
        let has = |directives: &str| {
            matches(&format!(r"(^|[;{{}}])\s*({directives})\b"), &self.configuration)
        };
        if has("fastcgi_pass|uwsgi_pass|php_fastcgi") {
            draft.check("the proxy spoke FastCGI or uwsgi, but the gateway needs an application that serves HTTP");
        }
        if has("alias|root|file_server") {
            draft.check(files_not_served(&self.configuration));
        }
        if has("auth_basic|auth_request|deny|basic_?auth|forward_auth") {
            draft.check("THE PROXY RESTRICTED ACCESS, and the gateway does not: protect those paths in the application");
        }
        let route = r"location +(?:\^~ +)?(/[\w./-]+) *\{[^{}]*\bproxy_pass +http://([\w-]+)";
        for found in regex(route).captures_iter(&self.configuration).take(FILES_MAX) {
            let path = found[1].trim_end_matches('/');
            let service = name_from(&found[2]);
            draft.check(format!(
                "the proxy sent {path} to {service}: for the same route, run \
                 `swell domain add HOST{path} PIPELINE/ENVIRONMENT/{service}`"
            ));
        }
    }

    /// The ports of `entry` to which a proxy forwarded every request of the public.
    pub fn open_ports(&self, entry: &Entry<'_>) -> Vec<u16> {
        let names = [vec![entry.name], entry.aliases()].concat();
        let forwards = self.all.iter().flat_map(|proxy| proxy.forwards.iter().flatten());
        forwards.filter(|it| names.contains(&it.host.as_str())).map(|it| it.port).collect()
    }

    /// What the proxies did beside forwarding, as a sentence.
    pub fn doubt(&self) -> Option<String> {
        let doubts =
            self.all.iter().filter_map(|it| Some((&it.entry, it.forwards.as_ref().err()?)));
        let (proxy, doubt) = doubts.min_by_key(|(proxy, _)| proxy.ports.is_empty())?;
        Some(format!("the proxy {} {doubt}", proxy.name))
    }

    /// Whether a proxy seems to have sent any requests to `entry`.
    pub fn lead_to(&self, entry: &Entry<'_>) -> bool {
        let name = regex::escape(entry.name);
        let is_named =
            matches(&format!(r"(//|server +|proxy +){name}\b|={name}:"), &self.configuration);
        let is_awaited = self.all.iter().any(|proxy| proxy.entry.dependency(entry.name).is_some());
        entry.has_route()
            || is_named
            || is_awaited && self.configuration.is_empty()
            || !self.open_ports(entry).is_empty()
    }

    /// The port to which they sent those requests.
    pub fn port_of(&self, entry: &Entry<'_>) -> Option<u16> {
        let label = entry.keys["labels"].entries().find(|(key, _)| key.ends_with("server.port"));
        let label = label.and_then(|(_, port)| port.text()).map(str::to_owned);
        let name = regex::escape(entry.name);
        let named = label.or(capture(&format!(r"\b{name}:(\d+)"), &self.configuration));
        let named = named.and_then(|port| port.parse().ok()).filter(|port| *port > 0);
        let is_plain = matches(&format!("http://{name}[/;]"), &self.configuration);
        self.open_ports(entry).first().copied().or(named).or(is_plain.then_some(80))
    }
}

/// A web server whose image contains a site is an application.
fn is_proxy(project: &Project<'_>, entry: &Entry<'_>) -> bool {
    let has_site = entry.built.as_ref().is_some_and(|built| {
        let context = Project::new(project.view, &built.build.context);
        built.summary.base_images.len() > 1 || context.has("index.html")
    });
    matches(PROXIES, short_name(entry.base())) && !has_site
}

/// The note for a proxy whose `configuration` reads files from disk.
fn files_not_served(configuration: &str) -> String {
    let location = r"location +(?:\S+ +)?(/[\w./-]*) *\{[^{}]*\b(?:alias|root) ";
    let paths = captures(location, configuration).join(", ");
    let files = if paths.is_empty() { "some files" } else { &paths };
    format!(
        "NOTHING SERVES {files}, which the proxy read from disk: let the application do that; \
         Django needs WhiteNoise and `collectstatic` for its assets, and a view for uploads"
    )
}

/// The files that a proxy gets from its Dockerfile and its mounts.
#[derive(Default)]
struct Configuration {
    text: String,
    /// Their paths in the container.
    targets: Vec<String>,
    /// Whether something else configures the proxy too.
    is_partial: bool,
}

impl Configuration {
    fn of(project: &Project<'_>, proxy: &Entry<'_>) -> Self {
        let mut files = Self::default();
        if let Some(built) = &proxy.built {
            files.add_copies(&Project::new(project.view, &built.build.context), &built.text);
        }
        for mount in proxy.mounts().iter().take(FILES_MAX) {
            if mount.is_bind {
                files.add(project, mount.source, mount.target);
            } else {
                files.is_partial |=
                    mount.target.starts_with("/etc") && !matches(NO_CONFIGURATION, mount.target);
            }
        }
        let others = ["command", "entrypoint", "configs", "volumes_from"];
        files.is_partial |= others.iter().any(|key| !proxy.keys[key].is_null())
            || proxy.keys["volumes"].items().len() > proxy.mounts().len().min(FILES_MAX);
        files
    }

    fn add_copies(&mut self, context: &Project<'_>, dockerfile: &str) {
        for line in dockerfile.lines() {
            match Vec::from_iter(line.split_whitespace())[..] {
                ["COPY", source, target] => {
                    let is_folder = target.ends_with('/') || target.ends_with("/conf.d");
                    let name =
                        if is_folder && context.has(source) { file_name(source) } else { "" };
                    let target = join(target.trim_end_matches('/'), name);
                    self.add(context, source, target.trim_end_matches('/'));
                }
                _ => self.is_partial |= !matches(PLAIN_LINES, line),
            }
        }
    }

    /// Adds the file or the directory `source`, which the container sees at `target`.
    fn add(&mut self, project: &Project<'_>, source: &str, target: &str) {
        if matches(NO_CONFIGURATION, target) {
            return;
        }
        if project.has(source) {
            return self.add_file(project, source, target.to_owned());
        }
        let paths = project.content_of(source);
        self.is_partial |= paths.is_empty() || paths.len() > FILES_MAX;
        for path in paths.into_iter().take(FILES_MAX) {
            self.add_file(project, &join(source, path), join(target, path));
        }
    }

    fn add_file(&mut self, project: &Project<'_>, path: &str, target: String) {
        if matches(NO_CONFIGURATION, &target) {
            return;
        }
        // A file that hides another leaves it open which of the two counts.
        self.is_partial |= !matches(LOADED, &target) || self.targets.contains(&target);
        let looks_like_one = matches(r"conf|Caddyfile|\.cfg$", file_name(path));
        if looks_like_one || matches(LOADED, &target) {
            let has_room = self.targets.len() < FILES_MAX;
            let text = if has_room { project.read(path) } else { String::new() };
            if has_room && self.text.len() + text.len() < CONFIGURATION_BYTES_MAX {
                self.text += &format!("{text}\n");
            } else {
                self.is_partial = true;
            }
            self.targets.push(target);
        }
    }

    fn forwards(&self, proxy: &Entry<'_>) -> Result<Vec<Forward>, Doubt> {
        let mut forwards = match short_name(proxy.base()) {
            "nginx" | "nginx-unprivileged" => forwarding::of_nginx(&self.text)?,
            "caddy" => forwarding::of_caddy(&self.text)?,
            _ => return Err("has rules that are not converted".to_owned()),
        };
        let has_main_file = self.targets.iter().any(|it| it == "/etc/nginx/nginx.conf");
        let skips_files = has_main_file
            && self.targets.len() > 1
            && !matches(r"^\s*include\s+\S*conf\.d/\*\.conf;", &self.text);
        if self.is_partial || skips_files || self.targets.is_empty() {
            return Err("has a configuration that could not be read in full".to_owned());
        }
        let public = proxy.tcp_ports(&[Reach::Public]);
        forwards.retain(|forward| public.contains(&forward.entrance));
        Ok(forwards)
    }
}
