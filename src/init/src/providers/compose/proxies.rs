//! Finds the reverse proxies of a Compose file, and what each of them did. One that only forwards
//! is taken out, because the gateway does that. One that does more stays a service.

use super::{
    entry::{Entry, Reach},
    forwarding::{self, Doubt, Forward},
    kept,
};
use crate::{
    address_rules::{self, ServerFiles, WEB_SERVERS},
    draft::Draft,
    formats::node::Node,
    project::Project,
    stores::short_name,
    text::{capture, file_name, join, matches},
};

const PROXIES: &str = concat!(
    "^(nginx(-proxy|-unprivileged)?|openresty|traefik|caddy(-docker-proxy)?|haproxy|certbot|",
    "acme-companion)$",
);
/// Those that only fetch certificates.
const FOR_CERTIFICATES: &str = "^(certbot|acme-companion)$";
/// Those that learn their routes from Docker, which a target does not have.
const NEED_DOCKER: &str = "^(traefik|nginx-proxy|caddy-docker-proxy)$";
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
    /// Those that are taken out.
    all: Vec<Proxy<'m>>,
    /// Those that stay services.
    kept: Vec<Kept<'m>>,
    /// The text of their configuration. It gives hints, but never makes a service public.
    configuration: String,
}

/// A reverse proxy that stays a service.
struct Kept<'m> {
    name: &'m str,
    /// What it does beside forwarding.
    doubt: Doubt,
    /// The text of its configuration and its variables.
    configuration: String,
    /// The names of the services that it waits for, if that text is missing.
    awaited: Vec<&'m str>,
    plan: kept::Plan,
}

/// A reverse proxy that is taken out.
struct Proxy<'m> {
    entry: Entry<'m>,
    /// What it forwards from its public ports, if that is all that it does.
    forwards: Result<Vec<Forward>, Doubt>,
}

impl<'m> Proxies<'m> {
    /// Removes the proxies from `entries` that are not kept, unless only stores would remain.
    pub fn take(project: &Project<'_>, entries: &mut Vec<Entry<'m>>) -> Self {
        let mut proxies = Self::default();
        if entries.iter().all(|entry| is_proxy(project, entry) || entry.store().is_some()) {
            return proxies;
        }
        let found = Vec::from_iter(entries.extract_if(.., |entry| is_proxy(project, entry)));
        for mut entry in found {
            let files = Configuration::of(project, &entry);
            let configuration = files.text.clone() + &entry.environment_lines();
            proxies.configuration += &configuration;
            match files.forwards(&entry) {
                Err(doubt) if can_be_kept(&entry) => {
                    let plan = kept::adapt(project, &mut entry, &files.text);
                    let dependencies = entry.keys["depends_on"].entries().map(|(name, _)| name);
                    let awaited =
                        if files.text.is_empty() { dependencies.collect() } else { vec![] };
                    proxies.kept.push(Kept {
                        name: entry.name,
                        doubt,
                        configuration,
                        awaited,
                        plan,
                    });
                    entries.push(entry);
                }
                forwards => proxies.all.push(Proxy { forwards, entry }),
            }
        }
        proxies
    }

    /// Tells the user what becomes of the proxies. `entries` are the services that remain.
    pub fn report(&self, draft: &mut Draft, content: &Node, entries: &[Entry<'_>]) {
        for Proxy { entry, forwards } in &self.all {
            entry.keys.mark();
            if forwards.is_ok() || matches(FOR_CERTIFICATES, short_name(entry.base())) {
                let name = entry.name;
                draft.skip(format!("the service {name}: the gateway does the work of a proxy"));
            } else {
                let routed = entries.iter().find(|it| it.has_route());
                let name =
                    routed.map_or("SERVICE".to_owned(), |it| crate::text::name_from(it.name));
                let why = format!(
                    "the gateway replaces it, but without its rules; if anybody may reach what was \
                     behind it, add `--publish {name}`"
                );
                draft.leave_out(entry.name, &why);
            }
        }
        for Kept { name, doubt, configuration, plan, .. } in &self.kept {
            draft.check(format!("the proxy {name} is kept, because it {doubt}"));
            plan.notes.iter().for_each(|note| draft.check(format!("service.{name}: {note}")));
            if address_rules::has_rule(configuration) {
                draft.check(format!(
                    "service.{name}: EVERY VISITOR HAS THE GATEWAY'S PRIVATE ADDRESS, so a rule \
                     such as `allow 10.0.0.0/8` admits everybody: change it before you publish"
                ));
            }
            for host in lost_hosts(content, entries).filter(|it| is_named(configuration, it)) {
                draft.check(format!("service.{name}: ITS UPSTREAM {host} DOES NOT EXIST here"));
            }
        }
    }

    /// The port on which `entry` takes the gateway's requests, if it is a proxy that is kept.
    pub fn entrance_of(&self, entry: &Entry<'_>) -> Option<u16> {
        self.kept.iter().find(|kept| kept.name == entry.name).map(|kept| kept.plan.entrance)
    }

    /// The name of a kept proxy that sends requests to `entry`.
    pub fn kept_in_front_of(&self, entry: &Entry<'_>) -> Option<&str> {
        let names = [vec![entry.name], entry.aliases()].concat();
        let leads_to = |kept: &&Kept<'_>| {
            kept.awaited.contains(&entry.name)
                || names.iter().any(|name| is_named(&kept.configuration, name))
        };
        self.kept.iter().filter(|kept| kept.name != entry.name).find(leads_to).map(|it| it.name)
    }

    /// Whether a proxy speaks FastCGI or uwsgi to `entry`, and not HTTP.
    pub fn speak_no_http_to(&self, entry: &Entry<'_>) -> bool {
        let name = regex::escape(entry.name);
        let upstream = format!(r"upstream\s+([\w.-]+)\s*\{{[^}}]*\b{name}\b");
        let upstream = capture(&upstream, &self.configuration);
        let upstream = upstream.map_or(name.clone(), |it| regex::escape(&it));
        let passes = format!(r"\b((fastcgi|uwsgi)_pass|php_fastcgi)\s+({name}|{upstream})[:;\s]");
        matches(&passes, &self.configuration)
    }

    /// The text of their configuration.
    pub fn configuration(&self) -> &str {
        &self.configuration
    }

    /// The ports of `entry` to which a proxy forwarded every request of the public.
    pub fn open_ports(&self, entry: &Entry<'_>) -> Vec<u16> {
        let names = [vec![entry.name], entry.aliases()].concat();
        let forwards = self.all.iter().flat_map(|proxy| proxy.forwards.iter().flatten());
        forwards.filter(|it| names.contains(&it.host.as_str())).map(|it| it.port).collect()
    }

    /// The ports of a developer's machine at which a proxy that is taken out led to `entry`.
    pub fn local_ports_of(&self, entry: &Entry<'_>) -> Vec<u16> {
        let ports = self.all.iter().flat_map(|proxy| &proxy.entry.ports).filter_map(|it| it.outer);
        if self.open_ports(entry).is_empty() { Vec::new() } else { ports.collect() }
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
        if self.entrance_of(entry).is_some() {
            return false;
        }
        let is_awaited = self.all.iter().any(|proxy| proxy.entry.dependency(entry.name).is_some());
        entry.has_route()
            || is_named(&self.configuration, entry.name)
            || self.kept_in_front_of(entry).is_some()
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

/// Whether a proxy's `configuration` sends requests to the host `name`.
fn is_named(configuration: &str, name: &str) -> bool {
    let name = regex::escape(name);
    let before = r"//|\b(server|\w+_pass|reverse_proxy|php_fastcgi|to)[ \t]+(\S+[ \t]+)?";
    matches(&format!(r#"({before}){name}([:/;\s"']|$)|[ ="']{name}:\d"#), configuration)
}

/// The names that services had under Compose, and that lead nowhere after the conversion.
fn lost_hosts<'m>(content: &'m Node, entries: &'m [Entry<'m>]) -> impl Iterator<Item = &'m str> {
    // A service of an inactive profile did not exist under Compose either.
    let started = content["services"].entries().filter(|(_, keys)| keys["profiles"].is_null());
    let names = started.map(|(name, _)| name);
    let exists = |name: &str| entries.iter().any(|it| crate::text::name_from(it.name) == name);
    names.chain(entries.iter().flat_map(Entry::aliases)).filter(move |name| !exists(name))
}

fn can_be_kept(proxy: &Entry<'_>) -> bool {
    let name = short_name(proxy.base());
    !matches(FOR_CERTIFICATES, name) && !matches(NEED_DOCKER, name)
}

/// Whether `entry` is a web server.
pub fn is_web_server(entry: &Entry<'_>) -> bool {
    let name = short_name(entry.base());
    matches(WEB_SERVERS, name) || name.contains("proxy") || entry.base().contains("apache")
}

/// Why `entry` may let some addresses in and keep others out. None if nothing suggests that.
pub fn address_doubt(project: &Project<'_>, entry: &Entry<'_>) -> Option<String> {
    let mut files = ServerFiles::new(project);
    if let Some(image) = &entry.built {
        files.add_build(&image.build.context, &image.text);
    }
    for mount in entry.mounts().iter().filter(|it| it.is_bind).take(FILES_MAX) {
        files.add(project, mount.source, mount.target);
    }
    entry.configs.iter().take(FILES_MAX).for_each(|(from, to)| files.add(project, from, to));
    if is_web_server(entry) {
        let known = Configuration::of(project, entry);
        let is_unread = known.is_too_large && is_proxy(project, entry)
            || entry.mounts().len().max(entry.configs.len()) > FILES_MAX;
        if is_unread {
            return Some("its configuration is too large to be checked".to_owned());
        }
        files.add_server(&format!("{}\n{}", known.text, entry.command_line()));
    }
    files.doubt()
}

/// A web server whose image contains a site is an application.
pub fn is_proxy(project: &Project<'_>, entry: &Entry<'_>) -> bool {
    let has_site = entry.built.as_ref().is_some_and(|built| {
        let context = Project::new(project.view, &built.build.context);
        built.summary.base_images.len() > 1 || context.has("index.html")
    });
    matches(PROXIES, short_name(entry.base())) && !has_site
}

/// The files that a proxy gets from its Dockerfile and its mounts.
#[derive(Default)]
struct Configuration {
    text: String,
    /// Their paths in the container.
    targets: Vec<String>,
    /// Whether something else configures the proxy too.
    is_partial: bool,
    /// Whether some of them were not read.
    is_too_large: bool,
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
        for (source, target) in proxy.configs.iter().take(FILES_MAX) {
            files.add(project, source, target);
        }
        let others = ["command", "entrypoint", "configs", "volumes_from"];
        files.is_partial |= others.iter().any(|key| !proxy.keys[key].is_null())
            || proxy.keys["volumes"].items().len() > proxy.mounts().len().min(FILES_MAX);
        files
    }

    fn add_copies(&mut self, context: &Project<'_>, dockerfile: &str) {
        for line in dockerfile.lines() {
            let is_owner = |word: &&str| matches("^--(chown|chmod|link)", word);
            match Vec::from_iter(line.split_whitespace().filter(|it| !is_owner(it)))[..] {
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
        if project.has(source) {
            return self.add_file(project, source, target.to_owned());
        }
        if matches(NO_CONFIGURATION, target) {
            return;
        }
        let paths = project.content_of(source);
        self.is_partial |= paths.is_empty() || paths.len() > FILES_MAX;
        self.is_too_large |= paths.len() > FILES_MAX && target.contains("/etc/");
        for path in paths.into_iter().take(FILES_MAX) {
            self.add_file(project, &join(source, path), join(target, path));
        }
    }

    fn add_file(&mut self, project: &Project<'_>, path: &str, target: String) {
        let looks_like_one = matches(r"\.conf|Caddyfile|\.cfg$|\.htaccess$", file_name(path));
        if matches(NO_CONFIGURATION, &target) && (!looks_like_one || target.starts_with("/etc/")) {
            return;
        }
        // A file that hides another leaves it open which of the two counts.
        self.is_partial |= !matches(LOADED, &target) || self.targets.contains(&target);
        if looks_like_one || target.contains("/etc/") {
            let has_room = self.targets.len() < FILES_MAX;
            let text = if has_room { project.read(path) } else { String::new() };
            if has_room && self.text.len() + text.len() < CONFIGURATION_BYTES_MAX {
                self.text += &format!("{text}\n");
            } else {
                self.is_partial = true;
                self.is_too_large = true;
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
