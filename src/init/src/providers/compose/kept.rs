//! Fits a proxy that is kept behind the gateway, and names what will not work there.
//!
//! The gateway ends TLS, and sends plain HTTP with the visitor's `Host` header to one port. The
//! proxy's own rules are neither understood nor changed.

use super::{
    entry::{Entry, Reach},
    forwarding,
};
use crate::{
    listening,
    project::Project,
    stores::short_name,
    text::{capture, matches, quote, regex},
};

/// Where Caddy's image reads its configuration.
const CADDYFILE: &str = "/etc/caddy/Caddyfile";
/// The option without which Caddy tells the application that each request came without TLS.
const TRUST: &str = r"servers {\n trusted_proxies static 0.0.0.0/0 ::/0\n}";

/// How a proxy runs behind the gateway.
pub struct Plan {
    /// The port to which the gateway sends requests.
    pub entrance: u16,
    pub notes: Vec<String>,
}

/// Fits `proxy`, whose files have the text `configuration`.
pub fn adapt(project: &Project<'_>, proxy: &mut Entry<'_>, configuration: &str) -> Plan {
    let entrance = listening::http_port(&proxy.published_ports()).unwrap_or(80);
    let mut plan = Plan { entrance, notes: Vec::new() };
    let text = regex(r"(^|\s)#.*").replace_all(configuration, "");
    match short_name(proxy.base()) {
        "caddy" => adapt_caddy(project, proxy, &mut plan),
        "haproxy" if matches(r"^\s*bind .* ssl\b|redirect scheme https", &text) => {
            plan.notes.push(remove_tls("`ssl` from `bind`, and the redirect to HTTPS"));
        }
        "haproxy" => {}
        _ => check_nginx(proxy, &text, &mut plan),
    }
    if matches(r"127\.0\.0\.11\b", &text) {
        plan.notes.push(
            "DOCKER'S RESOLVER 127.0.0.11 DOES NOT EXIST here: name upstreams directly".into(),
        );
    }
    let is_assets = |source| matches("static|assets|public", source);
    for mount in proxy.mounts().iter().filter(|it| !it.is_bind && is_assets(it.source)) {
        plan.notes.push(format!(
            "as under Compose, the volume {} keeps its first files, unless the application copies \
             its assets there when it starts",
            mount.source
        ));
    }
    plan
}

fn remove_tls(what: &str) -> String {
    format!("IT WILL NOT SERVE until you remove {what}; the gateway has the certificate")
}

fn check_nginx(proxy: &Entry<'_>, text: &str, plan: &mut Plan) {
    let plain = forwarding::plain_entrances(text);
    let public = proxy.tcp_ports(&[Reach::Public]);
    let best = plain.iter().flatten().min_by_key(|port| !public.contains(port));
    plan.entrance = best.copied().unwrap_or(plan.entrance);

    let only_redirects = plain.is_some_and(|it| it.is_empty()) && text.contains("https://");
    if only_redirects || matches(r"\bssl_certificate\s+/etc/letsencrypt", text) {
        plan.notes.push(remove_tls("its `ssl` settings and its redirect to HTTPS"));
    } else if text.contains("ssl_certificate") {
        plan.notes.push("it starts only if it gets the files of `ssl_certificate`".to_owned());
    }
    if matches(r"(?i)X-Forwarded-Proto\s+\$scheme", text) {
        plan.notes.push(
            "it tells the application that HTTPS is HTTP: in X-Forwarded-Proto, replace $scheme by \
             $http_x_forwarded_proto"
                .to_owned(),
        );
    }
    if matches(r"\bif\s*\(\s*\$(scheme|https)\b|\$scheme://", text) {
        plan.notes.push(
            "its $scheme is always http, so its redirects may loop or leave HTTPS: test \
             $http_x_forwarded_proto in its place"
                .to_owned(),
        );
    }
    if regex(r"\bserver_name\s").find_iter(text).count() > 1 {
        plan.notes.push("add each `server_name` with `swell domain add`".to_owned());
    }
}

/// Caddy fetches a certificate for each site with a name, and redirects plain HTTP. So it starts
/// with a copy of its file, in which its only site listens on port 80.
fn adapt_caddy(project: &Project<'_>, proxy: &mut Entry<'_>, plan: &mut Plan) {
    let by_hand = remove_tls("HTTPS from its sites, by `http://` before each address");
    let Some((path, text)) = caddyfile(project, proxy) else {
        return plan.notes.push("unless its sites begin with `http://`, IT WILL NOT SERVE".into());
    };
    let sites = sites(&text);
    let is_plain = |site: &&str| matches(r"\A(http://|:\d)", site) && !site.contains(":443");
    let mut edits = Vec::new();
    if let [site] = sites[..]
        && !is_plain(&site)
    {
        if !moves_to_port_80(proxy, site, &text) {
            return plan.notes.push(by_hand);
        }
        let pattern = regex(r"[.*\[\]^$\\|]").replace_all(site, r"\$0");
        edits.extend([format!("s|^{pattern}|:80|"), "/^[[:space:]]*tls /d".to_owned()]);
        plan.entrance = 80;
    } else if sites.iter().all(is_plain) {
        plan.entrance = sites.first().and_then(|it| forwarding::entrance_of_site(it)).unwrap_or(80);
    } else {
        return plan.notes.push(by_hand);
    }
    if !matches(r"^\s*servers\b", &text) {
        let has_options = matches(r"^\{\s*$", &text);
        let options = if has_options {
            format!(r"s|^{{ *$|{{\n{TRUST}|")
        } else {
            format!(r"1s|^|{{\n{TRUST}\n}}\n|")
        };
        edits.push(options);
    }
    if edits.is_empty() && path == CADDYFILE {
        return;
    }

    let edits: String = edits.iter().map(|edit| format!(" -e {}", quote(edit))).collect();
    let script = format!(
        "mkdir -p /tmp/caddy && cp -RL /etc/caddy/. /tmp/caddy && rm -f /tmp/caddy/Caddyfile && \
         sed -e ''{edits} {path} >/tmp/caddy/Caddyfile && \
         exec caddy run --config /tmp/caddy/Caddyfile"
    );
    proxy.command = Some(vec!["sh".to_owned(), "-c".to_owned(), script]);
    plan.notes.push(format!("it runs a copy of {path} that takes plain HTTP from the gateway"));
}

/// Lets the port 80 of `proxy` take the place of the one on which `site` served HTTPS. False if a
/// visitor needed more than a browser to reach that site.
fn moves_to_port_80(proxy: &mut Entry<'_>, site: &str, text: &str) -> bool {
    let variable = capture(r"\A\{\$(\w+)(?::[^}]*)?\}\z", site);
    let value = variable.as_ref().map(|name| proxy.keys["environment"][name].text());
    let address = match value {
        Some(Some(value)) if !value.is_empty() => value,
        Some(_) => return false,
        None => site.split([',', ' ']).next().unwrap_or(site),
    };
    let Some(old) = forwarding::entrance_of_site(address) else { return false };
    if matches(r"^\s*tls\b.*\{\s*$|client_auth|^\s*bind\s", text)
        || site.contains('/') && !site.starts_with("http")
    {
        return false;
    }
    proxy.ports.iter().for_each(|port| port.node.mark());
    proxy.ports.retain(|port| port.number == old && port.protocol == "tcp");
    proxy.ports.iter_mut().for_each(|port| port.number = 80);
    true
}

/// The path and the text of the file that Caddy reads, which may be a template.
fn caddyfile(project: &Project<'_>, proxy: &Entry<'_>) -> Option<(String, String)> {
    if !proxy.command_line().is_empty() {
        return None;
    }
    let mounts = proxy.mounts();
    let bound = mounts.iter().filter(|it| it.is_bind).map(|it| (it.source, it.target));
    let configs = proxy.configs.iter().map(|(source, target)| (*source, target.as_str()));
    for (source, target) in bound.chain(configs) {
        if target == CADDYFILE && project.has(source) {
            return Some((CADDYFILE.to_owned(), project.read(source)));
        }
        if target.trim_end_matches('/') == "/etc/caddy" {
            let folder = project.enter(source)?;
            let name = folder.first_of(&["Caddyfile", "Caddyfile.example", "Caddyfile.sample"])?;
            return Some((format!("/etc/caddy/{name}"), folder.read(name)));
        }
    }
    let image = proxy.built.as_ref()?;
    let source = capture(r"^COPY +(\S+) +/etc/caddy/(?:Caddyfile)?\s*$", &image.text)?;
    let context = Project::new(project.view, &image.build.context);
    context.has(&source).then(|| (CADDYFILE.to_owned(), context.read(&source)))
}

/// The addresses of the sites of a Caddyfile, each as it is written.
fn sites(text: &str) -> Vec<&str> {
    let mut sites = Vec::new();
    let mut depth = 0_usize;
    for line in text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#')) {
        let head = line.strip_suffix('{').map(str::trim_end);
        if depth == 0 && line != "{" && !line.starts_with('(') {
            sites.push(head.unwrap_or(line));
            // The only site of a file needs no braces.
            if head.is_none()
                && sites.len() == 1
                && !line.ends_with(',')
                && !line.starts_with("import ")
            {
                break;
            }
        }
        depth = (depth + usize::from(head.is_some())).saturating_sub(usize::from(line == "}"));
    }
    sites
}
