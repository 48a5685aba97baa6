//! Decides whether the configuration of nginx or Caddy only forwards requests. Any directive that
//! is not known to be harmless may protect something, and so is a doubt.

use crate::text::{matches, regex};

/// Maximum depth of blocks.
const DEPTH_MAX: usize = 8;
/// Directives of nginx that cannot decide who gets an answer, or from which service.
const HARMLESS_IN_NGINX: &str = concat!(
    r"\A(worker_\w+|events|user|pid|daemon|error_log|access_log|log_format|default_type|charset|",
    r"sendfile|tcp_no(push|delay)|keepalive\w*|server_(name|tokens)|gzip\w*|http2|resolver|",
    r"(large_)?client_(max_body_size|\w*buffer\w*|\w+_timeout)|send_timeout|types_hash_max_size|",
    r"ssl_(certificate(_key)?|protocols|ciphers|prefer_server_ciphers|session_\w+|dhparam)|",
    r"proxy_(http_version|redirect|\w+_timeout|\w*buffer\w*|cache_bypass))\z",
);
/// Whole lines of nginx that are harmless, although their directive can do more.
const HARMLESS_LINES: &str = concat!(
    r"\A(include (/etc/nginx/)?(mime\.types|proxy_params|conf\.d/\*\.conf)|",
    r"return 30[18] https://\$(host|server_name)\$request_uri|map \$http_upgrade \$\w+|",
    r"proxy_set_header (?i:host|upgrade|connection|x-real-ip|",
    r"x-forwarded-(for|proto|host|port)) .*)\z",
);

/// All requests to one port of a proxy go to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    /// The proxy's own port.
    pub entrance: u16,
    pub host: String,
    pub port: u16,
}

/// What a proxy does beside forwarding. It completes the sentence "the proxy …".
pub type Doubt = String;

struct Directive {
    name: String,
    arguments: Vec<String>,
    block: Vec<Directive>,
}

impl Directive {
    fn line(&self) -> String {
        format!("{} {}", self.name, self.arguments.join(" "))
    }

    fn doubt(&self) -> Doubt {
        // Anything but a plain word may be a password.
        if matches(r"\A[a-z_]{1,32}\z", &self.name) {
            format!("does more than forward (`{}`)", self.name)
        } else {
            unreadable()
        }
    }
}

fn unreadable() -> Doubt {
    "has a configuration that is not understood".to_owned()
}

/// Parses directives that end with `end`, or with a block.
fn parse(text: &str, end: &str) -> Result<Vec<Directive>, Doubt> {
    let token = r#"#.*|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|(?:\$\{\w+\}|[^\s;{}])+|[;{}\n]"#;
    let mut blocks: Vec<Vec<Directive>> = vec![Vec::new()];
    let mut words: Vec<String> = Vec::new();
    for token in regex(token).find_iter(text).map(|it| it.as_str()).chain([end]) {
        if ![end, "{", "}"].contains(&token) {
            if token != "\n" && !token.starts_with('#') {
                words.push(token.trim_matches(['"', '\'']).to_owned());
            }
            continue;
        }
        if token == "{" || !words.is_empty() {
            let mut words = std::mem::take(&mut words).into_iter();
            let name = words.next().unwrap_or_default();
            let directive = Directive { name, arguments: words.collect(), block: Vec::new() };
            blocks.last_mut().ok_or_else(unreadable)?.push(directive);
        }
        if token == "{" {
            blocks.push(Vec::new());
        } else if token == "}" {
            let block = blocks.pop().unwrap_or_default();
            blocks.last_mut().and_then(|it| it.last_mut()).ok_or_else(unreadable)?.block = block;
        }
        if blocks.len() > DEPTH_MAX {
            return Err(unreadable());
        }
    }
    <[_; 1]>::try_from(blocks).map(|[top]| top).map_err(|_| unreadable())
}

/// The host and the port of `HOST[:PORT]`.
fn address(text: &str) -> Option<(String, u16)> {
    let found = regex(r"\A([\w.-]+)(?::([0-9]+))?\z").captures(text)?;
    let port = found.get(2).map_or(Some(80), |port| port.as_str().parse().ok())?;
    (port > 0).then(|| (found[1].to_owned(), port))
}

/// What the configuration of nginx forwards.
pub fn of_nginx(text: &str) -> Result<Vec<Forward>, Doubt> {
    let top = parse(text, ";")?;
    let (http, others): (Vec<_>, Vec<_>) = top.into_iter().partition(|it| it.name == "http");
    let all: Vec<Directive> =
        others.into_iter().chain(http.into_iter().flat_map(|it| it.block)).collect();

    let mut forwards = Vec::new();
    for directive in &all {
        match directive.name.as_str() {
            "server" => forwards.extend(of_nginx_server(directive, &all)?),
            "upstream" => {}
            _ => check_harmless(directive)?,
        }
    }
    Ok(forwards)
}

fn check_harmless(directive: &Directive) -> Result<(), Doubt> {
    let is_harmless =
        matches(HARMLESS_IN_NGINX, &directive.name) || matches(HARMLESS_LINES, &directive.line());
    if is_harmless { Ok(()) } else { Err(directive.doubt()) }
}

fn of_nginx_server(server: &Directive, all: &[Directive]) -> Result<Vec<Forward>, Doubt> {
    let mut entrances = Vec::new();
    let mut targets = Vec::new();
    let mut has_root = false;
    for directive in &server.block {
        match directive.name.as_str() {
            "listen" => entrances.push(entrance(directive).ok_or_else(|| directive.doubt())?),
            "location" => {
                has_root |= directive.arguments == ["/"];
                targets.push(target_of_location(directive, all)?);
            }
            // A server that only redirects serves none of its locations.
            "return" if server.block.iter().any(|it| it.name == "location") => {
                return Err(directive.doubt());
            }
            _ => check_harmless(directive)?,
        }
    }
    targets.dedup();
    if targets.len() > 1 || !targets.is_empty() && !has_root {
        return Err("chooses by the path where a request goes".to_owned());
    }
    if entrances.is_empty() {
        entrances.push(80);
    }
    let Some((host, port)) = targets.pop().flatten() else { return Ok(Vec::new()) };
    Ok(entrances
        .into_iter()
        .map(|entrance| Forward { entrance, host: host.clone(), port })
        .collect())
}

/// The ports on which nginx takes plain HTTP on all addresses, and does more than redirect it to
/// HTTPS. None if the configuration is not understood.
pub fn plain_entrances(text: &str) -> Option<Vec<u16>> {
    let top = parse(text, ";").ok()?;
    let all = top.iter().chain(top.iter().flat_map(|it| &it.block));
    let redirects =
        |directive: &Directive| matches(r"\A(return|rewrite) .*https://", &directive.line());
    let mut ports = Vec::new();
    for server in all.filter(|it| it.name == "server" && !it.block.is_empty()) {
        let root = server.block.iter().filter(|it| it.name == "location" && it.arguments == ["/"]);
        if server.block.iter().chain(root.flat_map(|it| &it.block)).any(redirects) {
            continue;
        }
        let listens = Vec::from_iter(server.block.iter().filter(|it| it.name == "listen"));
        let is_plain = |it: &Directive| !matches(r" (ssl|quic|proxy_protocol)\b", &it.line());
        ports.extend(listens.iter().filter(|it| is_plain(it)).filter_map(|it| entrance(it)));
        ports.extend(listens.is_empty().then_some(80));
    }
    Some(ports)
}

/// The port of a `listen` on all addresses.
fn entrance(listen: &Directive) -> Option<u16> {
    let address = listen.arguments.first()?;
    let everywhere = ["0.0.0.0:", "[::]:", "*:", ""];
    everywhere.iter().find_map(|prefix| address.strip_prefix(prefix))?.parse().ok()
}

/// Where a location sends requests with their paths unchanged. None if it sends them nowhere.
fn target_of_location(
    location: &Directive,
    all: &[Directive],
) -> Result<Option<(String, u16)>, Doubt> {
    let mut target = None;
    for directive in &location.block {
        if directive.name != "proxy_pass" {
            check_harmless(directive)?;
            continue;
        }
        let url = directive.arguments.concat();
        let url = if location.arguments == ["/"] { url.trim_end_matches('/') } else { &url };
        let name = url.strip_prefix("http://").ok_or_else(|| directive.doubt())?;
        let found = address(upstream(name, all)?);
        target = Some(found.ok_or("changes or computes where a request goes")?);
    }
    if location.block.iter().any(|it| it.name == "return") { Ok(None) } else { Ok(target) }
}

/// The only server of the upstream `name`, or `name` itself if there is no such upstream.
fn upstream<'d>(name: &'d str, all: &'d [Directive]) -> Result<&'d str, Doubt> {
    let Some(upstream) = all.iter().find(|it| it.name == "upstream" && it.arguments == [name])
    else {
        return Ok(name);
    };
    let mut servers = upstream.block.iter().filter(|it| it.name == "server");
    match (servers.next().and_then(|it| it.arguments.first()), servers.next()) {
        (Some(server), None) => Ok(server),
        _ => Err("spreads requests over several services".to_owned()),
    }
}

/// What a Caddyfile forwards.
pub fn of_caddy(text: &str) -> Result<Vec<Forward>, Doubt> {
    let mut top = parse(text, "\n")?;
    // The only site of a file needs no braces.
    if top.len() > 1 && top[0].block.is_empty() {
        top[0].block = top.split_off(1);
    }
    let mut forwards = Vec::new();
    for site in &top {
        let is_global = site.name.is_empty();
        for directive in &site.block {
            match (directive.name.as_str(), &directive.arguments[..]) {
                ("log" | "encode" | "email", _) => {}
                ("tls", _) if directive.block.is_empty() => {}
                ("reverse_proxy", [target]) if directive.block.is_empty() && !is_global => {
                    let target = target.strip_prefix("http://").unwrap_or(target);
                    let (host, port) = address(target).ok_or_else(unreadable)?;
                    let entrance = entrance_of_site(&site.name).ok_or_else(unreadable)?;
                    forwards.push(Forward { entrance, host, port });
                }
                _ => return Err(directive.doubt()),
            }
        }
    }
    Ok(forwards)
}

/// The port of a site's address. None if the address has a path, or is one of the machine itself.
pub fn entrance_of_site(site: &str) -> Option<u16> {
    let site = site.trim_end_matches(',');
    let found = regex(r"\A(https?://)?([\w*.-]*)(?::([0-9]+))?\z").captures(site)?;
    if found[2].ends_with("localhost") || found[2].starts_with("127.") {
        return None;
    }
    let usual = if site.starts_with("http://") { 80 } else { 443 };
    found.get(3).map_or(Some(usual), |port| port.as_str().parse().ok())
}
