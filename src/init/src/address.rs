//! Finds the variables that hold the site's own address, and lets them follow its domain. It sees
//! only the finished draft, so it treats the values of all kinds of files alike.

use std::collections::BTreeSet;

use crate::{
    draft::{Draft, Service},
    text::{capture, captures, matches, regex},
};

/// Replaces the site's domain while a project's own variables are expanded.
const STAND_IN: &str = "own-domain.invalid";
/// The site's domain, and the hosts at which gateways and `swell dev` reach a service without one.
pub const OWN_HOSTS: [&str; 3] =
    ["${domain}", "${service}.${pipeline}.${environment}", ".localhost"];
/// Names that can only mean the site's own URL. With another prefix, as in `OPENAI_BASE_URL`, they
/// may mean anybody's.
const OWN_URL: &str = concat!(
    r"(?i)\A((DJANGO|NEXT_PUBLIC|PUBLIC)_)?(URL|ORIGIN|(APP|APPLICATION|BASE|SITE|ROOT|PUBLIC|",
    r"EXTERNAL|CANONICAL|NEXTAUTH|BETTER_AUTH)_?URL)\z|CSRF_TRUSTED_ORIGINS\z",
);
/// The same for its host.
const OWN_DOMAIN: &str = concat!(
    r"(?i)\A((APP|SITE|LOCAL|WEB|PRIMARY|CANONICAL)_)?DOMAIN(_NAME)?\z|",
    r"\A(PHX|PRIMARY|CANONICAL|APPLICATION)_HOST\z",
);
/// Names that mean the site's own address if their value is an example.
const LIKELY_OWN: &str = concat!(
    r"(?i)(SITE|ROOT|PUBLIC|EXTERNAL|APP|WEBHOOK|REDIRECT|CALLBACK|FRONTEND)_*",
    r"(UR[LI]|HOST(NAME)?|DOMAIN)\z|ORIGINS?\z",
);
/// Names of the lists of hosts that an application accepts.
const HOST_LIST: &str = r"(ALLOWED_HOSTS|TRUSTED_(HOSTS|DOMAINS))\z";
/// Names of addresses that a program calls, and that no browser sees.
const INTERNAL: &str = "(?i)INTERNAL|HEALTH|BIND|LISTEN|PROXY|UPSTREAM";
/// The developer's machine.
const LOCAL: &str = r"localhost|127\.0\.0\.1";
/// Placeholders for the reader's own host, and hosts that another platform gave the site.
const EXAMPLE: &str = concat!(
    r"(?:[\w-]+\.)*(?:example\.(?:com|org|net)|(?:your|my)[\w-]*(?:domain|site|host|app)[\w.-]*|",
    r"domain\.(?:com|tld)|fly\.dev|herokuapp\.com|onrender\.com)",
);
/// A value that only asks to be replaced.
const BLANK: &str = r"(?i)\A(<.*>|(replace|change)[\w -]*|todo)\z";

/// The text to use for the variable `name` in other values, if that holds the site's address and
/// its `value` is missing or an example.
pub fn stand_in(name: &str, value: &str) -> Option<String> {
    let is_open = value.is_empty() || matches(&format!(r"\A({EXAMPLE}|{LOCAL})\z|{BLANK}"), value);
    if is_open && matches(OWN_DOMAIN, name) {
        Some(STAND_IN.to_owned())
    } else if is_open && matches(OWN_URL, name) {
        Some(format!("https://{STAND_IN}"))
    } else {
        None
    }
}

/// Sets the variables for the site's address to which a line of `text` gives the address of
/// `service` on a developer's machine. Such a default is right there, so no file overrides it.
pub fn replace_local_defaults(service: &mut Service, text: &str, given: &BTreeSet<String>) {
    let Some(port) = service.ports.get("http").copied().flatten() else { return };
    let local = format!(r#"["'`=]((?:https?://)?(?:{LOCAL}):{port}(?:/[\w/.-]*)?)(?:["'`]|$)"#);
    for line in text.lines().filter(|line| line.contains(&format!(":{port}"))) {
        let Some(value) = capture(&local, line) else { continue };
        // The variable for a list needs a form that only the application knows.
        if matches(r#"\[\s*["'`](http|localhost)"#, line) {
            continue;
        }
        let host = regex(&format!(r"({LOCAL}):\d+"));
        for name in captures(r"\b([A-Z][A-Z0-9_]{2,63})\b", line) {
            let is_own = matches(OWN_URL, &name) || matches(LIKELY_OWN, &name);
            if (is_own || name.ends_with("DOMAIN"))
                && !matches(INTERNAL, &name)
                && !service.has_variable(&name)
                && !given.contains(&name)
            {
                service.set(&name, host.replace(&value, STAND_IN));
            }
        }
    }
}

/// Whether `value` contains a text of [`stand_in`].
pub fn is_in(value: &str) -> bool {
    value.contains(STAND_IN)
}

/// Whether the variable lists the hosts that an application accepts, and `host` is not among them.
/// `${domain}` counts as `host` only if that `is_first` among the service's domains.
pub fn lacks_host(name: &str, value: &str, host: &str, is_first: bool) -> bool {
    let is_list = matches(HOST_LIST, name) || value.contains(OWN_HOSTS[1]);
    let allows = |entry: &str| {
        ["*", host].contains(&entry)
            || entry == OWN_HOSTS[0] && is_first
            || entry.starts_with('.') && host.ends_with(entry)
    };
    is_list && !value.split([',', ' ', '"', '\'']).any(allows)
}

/// Sets a variable that lists the hosts which an application accepts.
pub fn allow_own_hosts(service: &mut Service, name: &str, others: &[&str], separator: &str) {
    service.set(name, [&OWN_HOSTS, others].concat().join(separator));
}

/// `value` for a build that only loads the application's settings, and has no address.
pub fn for_build(value: &str) -> String {
    let value = value.replace(OWN_HOSTS[1], "build").replace(OWN_HOSTS[0], "localhost");
    value.replace(STAND_IN, "localhost")
}

/// A service that takes requests, and the ports at which a developer's browser reached it.
struct Site {
    name: String,
    local_ports: Vec<u16>,
}

/// Replaces the site's own address in all variables and commands, and names the addresses that
/// remain doubtful.
pub fn follow_domain(draft: &mut Draft) {
    let sites = sites(draft);
    let mut changed = BTreeSet::new();
    let tasks = draft.tasks.iter_mut().map(|task| &mut task.settings);
    for service in draft.services.iter_mut().chain(tasks) {
        for (name, value) in &mut service.env {
            let new = rewrite(name, value, &sites);
            if new != *value {
                changed.insert(name.clone());
                *value = new;
            }
        }
        for word in service.command.iter_mut().chain(&mut service.args) {
            *word = replace_stand_in(word);
        }
    }
    for accessory in &mut draft.accessories {
        accessory.env.values_mut().for_each(|value| *value = replace_stand_in(value));
    }

    if !changed.is_empty() {
        let names = Vec::from_iter(changed).join(", ");
        draft.check(format!("these variables now follow the site's domain: {names}"));
    }
    check_fixed_values(draft);
    check_local_addresses(draft);
}

fn sites(draft: &Draft) -> Vec<Site> {
    let site = |service: &Service| {
        let own = service.ports.get("http").copied().flatten();
        let local_ports = match &service.local_ports[..] {
            [] => Vec::from_iter(own),
            ports => ports.to_vec(),
        };
        Site { name: service.name.clone(), local_ports }
    };
    // An address of a service behind a proxy is not one that a browser could use.
    let has_public = draft.services.iter().any(Service::is_public);
    let is_site = |it: &&Service| if has_public { it.is_public() } else { it.takes_requests() };
    draft.services.iter().filter(is_site).map(site).collect()
}

fn rewrite(name: &str, value: &str, sites: &[Site]) -> String {
    if matches(HOST_LIST, name) {
        return with_own_hosts(&replace_stand_in(value));
    }
    let is_own = matches(OWN_URL, name) || matches(OWN_DOMAIN, name);
    let is_likely = is_own || matches(LIKELY_OWN, name);
    if is_likely && matches(&format!(r"\A({EXAMPLE})\z|{BLANK}"), value)
        || is_own && matches(&format!(r"\A({LOCAL})(:\d+)?\z"), value)
    {
        let wants_url = matches(r"(?i)(UR[LI]|ORIGINS?)\z", name) && matches(BLANK, value);
        return if wants_url { "${url}" } else { "${domain}" }.to_owned();
    }

    let port = capture(&format!(r"\A(?:{LOCAL}):(\d+)\z"), value).and_then(|it| it.parse().ok());
    if let [site] = sites
        && name.ends_with("DOMAIN")
        && port.is_some_and(|port| site.local_ports.contains(&port))
    {
        return "${domain}".to_owned();
    }

    let url = format!(r"https?://(?:({LOCAL})|{EXAMPLE})(?::(\d+))?([/,\s\x22']|\z)");
    let replace = |found: &regex::Captures<'_>| {
        let port = found.get(2).map_or(Some(80), |port| port.as_str().parse().ok());
        let is_local = found.get(1).is_some() && !matches(INTERNAL, name);
        let has_port = |site: &&Site| port.is_some_and(|port| site.local_ports.contains(&port));
        let variable = match sites.iter().find(has_port) {
            Some(site) if is_local && sites.len() > 1 => format!("${{url.{}}}", site.name),
            Some(_) if is_local => "${url}".to_owned(),
            _ if is_own || is_likely && found.get(1).is_none() => "${url}".to_owned(),
            _ => return found[0].to_owned(),
        };
        variable + &found[3]
    };
    replace_stand_in(&regex(&url).replace_all(value, replace))
}

fn with_own_hosts(list: &str) -> String {
    if list.contains(OWN_HOSTS[1]) || list == "*" {
        return list.to_owned();
    }
    if let Some(rest) = list.strip_prefix('[') {
        let comma = if rest.trim() == "]" { "" } else { "," };
        return format!("[\"{}\"{comma}{rest}", OWN_HOSTS[0]);
    }
    let separator = if list.contains(' ') && !list.contains(',') { " " } else { "," };
    let others = list.split(separator).filter(|host| !OWN_HOSTS.contains(host));
    Vec::from_iter(OWN_HOSTS.into_iter().chain(others)).join(separator)
}

fn replace_stand_in(text: &str) -> String {
    let host = regex::escape(STAND_IN);
    let url = regex(&format!(r"https?://{host}(:\d+)?"));
    url.replace_all(text, regex::NoExpand("${url}")).replace(STAND_IN, "${domain}")
}

/// A secret and a build are the same under every domain.
fn check_fixed_values(draft: &mut Draft) {
    let mut names = draft.secrets.composed_with(STAND_IN);
    let own = draft.services.iter_mut().filter_map(|service| service.build.as_mut());
    let arguments = own.chain(&mut draft.build.dockerfile).map(|build| &mut build.args);
    for values in arguments.chain([&mut draft.build.env]) {
        for (name, value) in values.iter_mut().filter(|(_, value)| value.contains(STAND_IN)) {
            *value = value.replace(STAND_IN, "localhost");
            names.push(name.clone());
        }
    }
    for name in names {
        draft.check(format!("{name} cannot follow the site's domain: write that into its value"));
    }
}

fn check_local_addresses(draft: &mut Draft) {
    let variables = draft.services.iter().flat_map(|service| &service.env);
    let local = variables.filter(|(_, value)| {
        !value.contains(OWN_HOSTS[0]) && matches(&format!(r"\b({LOCAL})\b"), value)
    });
    let names: BTreeSet<&str> = local.map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        draft.check(format!(
            "these variables name localhost: {names}; for the site's own address, write \
             `${{url}}`, or `${{domain}}` if it has no scheme; or name the server that is meant"
        ));
    }
}
