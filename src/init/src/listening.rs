//! Finds the port on which an application listens, and the path at which to probe it.

use crate::{
    draft::{Draft, Probe, Service},
    render::string,
    secrets::{Secrets, has_secrets},
    text::{capture, literal, matches, regex, shell},
};

/// A port in a command line.
const PORT_IN_COMMAND: &str = concat!(
    r"(?:--port[= ]|\s-p ?|PORT:-|(?:0\.0\.0\.0|\[::\]|[= ]):)(\d{2,5})\b|",
    r"(?:runserver|http\.server) (\d{2,5})\b",
);
/// A port in source code.
const PORT_IN_CODE: &str = concat!(
    r#"\.listen\(\s*(\d{2,5})\b|["'](?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::\])?:(\d{2,5})["']|"#,
    r#"(?:\d\]|\.\d"), (\d{4,5})\)|(?:const|let|var) (?i:port) = (\d{2,5})\b|"#,
    r"\.run\(.*port ?= ?(\d{2,5})\b",
);
/// The definition of a route that exists for probes.
const HEALTH_ROUTE: &str = concat!(
    r#"(?:(?i:get|route|handle|handlefunc|mapping)\(\s*["'](?:GET )?/|\bpath\(["'])"#,
    r#"((?:api/)?(?:health|healthz|healthcheck|health-check|up|ready|readyz)/?)["']"#,
);
/// Code that puts a prefix before the paths of a router.
const MOUNTS_ROUTER: &str =
    r#"(?i)\b(mount|use|group|nest|scope)\(\s*["']/\w|(\b|url_|global)prefix *[=:(] *["']/?\w"#;
/// A health check that runs a program which was made for that.
const CHECKS_HEALTH: &str = r"(?i)health|probe|readiness|liveness|\bping\b";
/// One that may pass before its service listens, or may ask another instance.
const CHECKS_ELSE: &str = r"\b(pgrep|pidof|ps|echo|curl|wget)\b|https?://";
/// The default of `health.start_timeout`, which is also how long Docker's failing probes take to
/// make a container unhealthy once its `start_period` has ended.
const START_TIMEOUT_MS: u64 = 90_000;
/// The time that a first start gets by default while it does not listen.
const FIRST_START_MS: u64 = 300_000;
/// Maximum of `health.start_timeout` and of `stop.timeout`.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

fn port(pattern: &str, text: &str) -> Option<u16> {
    capture(pattern, text)?.parse().ok().filter(|port| *port > 0)
}

/// The port that a command line tells a server to listen on.
pub fn port_in_command(line: &str) -> Option<u16> {
    port(PORT_IN_COMMAND, line)
}

/// The port that `code` always listens on. None if it reads the variable `PORT`.
pub fn port_in_code(code: &str) -> Option<u16> {
    if reads_port(code) { None } else { port(PORT_IN_CODE, code) }
}

/// Whether `code` seems to read the variable `PORT`.
pub fn reads_port(code: &str) -> bool {
    matches(r#"env\.PORT\b|["']PORT["']|\$\{?PORT\b|\bPORT\b.*\} = process\.env"#, code)
}

/// Gives `service` the port that its own `code` listens on.
pub fn listen_as_coded(draft: &mut Draft, service: &mut Service, code: &str) {
    let port = port_in_code(code);
    service.listen(port);
    if port.is_none() && !reads_port(code) {
        draft.check(unknown_port(&service.name));
    }
    // The agent reaches a program on 127.0.0.1, but this name may mean the address of IPv6.
    if matches(r#"(?i:listen|bind)\w*\(.*["']localhost[:"']\d*["']?\s*[,)]"#, code) {
        draft.check("the code seems to listen on localhost; if its probe fails, use 0.0.0.0");
    }
}

/// The note for a service whose port was not found.
pub fn unknown_port(service: &str) -> String {
    format!(
        "found no port for {service}: unless its image exposes one, it must listen on the port in \
         the variable PORT; or write its number in ports.http; if it serves no HTTP, remove \
         `ports` and `health`"
    )
}

/// The route of `code` that exists for probes, or else `/`. If routers have prefixes, only a route
/// of the application itself shows its whole path.
pub fn probe_path(code: &str) -> String {
    if matches(MOUNTS_ROUTER, code) {
        let own = capture(&format!(r"(?:\bapp\.|^ *){HEALTH_ROUTE}"), code);
        return format!("/{}", own.unwrap_or_default());
    }
    format!("/{}", capture(HEALTH_ROUTE, code).unwrap_or_default())
}

/// The path that a container's health check requests from the container itself.
pub fn path_in_health_check(command: &str) -> Option<String> {
    let command = &with_defaults(command);
    let url = r"(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::\d*)?(/[A-Za-z0-9_./?=-]*)?";
    if !matches("curl|wget|http://", command) || !matches(url, command) {
        return None;
    }
    Some(capture(url, command).unwrap_or("/".to_owned()))
}

/// The port of that request, if it is written as a number.
pub fn port_in_health_check(command: &str) -> Option<u16> {
    path_in_health_check(command)?;
    port(r"(?:localhost|127\.0\.0\.1|0\.0\.0\.0):(\d+)", &with_defaults(command))
}

/// A line for a shell, as it is if none of its variables is set.
fn with_defaults(line: &str) -> String {
    regex(r"\$\{\w+(?::?-([^}]*))?\}|\$\w+").replace_all(line, "$1").into_owned()
}

/// Makes a container's health check the probe of a service that takes requests: its path, if it
/// asks that port, or else its own program. Returns whether it does.
pub fn take_health_check(service: &mut Service, words: &[&str]) -> bool {
    let Some(own) = service.ports.get("http").copied() else { return false };
    let line = words.join(" ");
    let is_elsewhere = own.zip(port_in_health_check(&line)).is_some_and(|(own, it)| own != it);
    let is_usable = matches(CHECKS_HEALTH, &line)
        && !matches(CHECKS_ELSE, &line)
        && !has_secrets(&Secrets::default().conceal("", &line));
    match (path_in_health_check(&line), command_of_health_check(words)) {
        (Some(path), _) if !is_elsewhere => service.probe.declare(path),
        (None, Some(command)) if is_usable => {
            service.probe = Probe { command, is_declared: true, ..Probe::default() };
        }
        _ => return false,
    }
    true
}

/// The command of a health check whose `words` begin with `CMD` or `CMD-SHELL`.
pub fn command_of_health_check(words: &[&str]) -> Option<Vec<String>> {
    match words.split_first()? {
        (&"CMD", rest) => Some(rest.iter().map(|it| literal(it)).collect()),
        (&"CMD-SHELL", rest) => Some(shell(&rest.join(" "))),
        _ => None,
    }
}

/// Whether the number of a port is one that servers use for TLS.
pub fn is_for_tls(port: u16) -> bool {
    port % 1000 == 443
}

/// The one of `ports` that serves HTTP, if nothing else tells: 80, or else the first that may. The
/// other numbers below 1024 are assigned to other protocols.
pub fn http_port(ports: &[u16]) -> Option<u16> {
    let may_serve = |port: &u16| *port >= 1024 && !is_for_tls(*port);
    if ports.contains(&80) { Some(80) } else { ports.iter().copied().find(may_serve) }
}

/// The `health.start_timeout` for a container's start period. None if the default covers that,
/// which gives a first start more time than a number would.
pub fn start_timeout(period_ms: u64) -> Option<String> {
    let limit = period_ms.saturating_add(START_TIMEOUT_MS).min(TIMEOUT_MS_MAX);
    if period_ms > START_TIMEOUT_MS { timeout(limit) } else { None }
}

/// Gives the service `name` as much time to start as `needed`, without which its probes may fail.
pub fn wait_for(draft: &mut Draft, name: &str, needed: &str) {
    const KEY: &str = "health.start_timeout";
    let milliseconds = |service: &Service| {
        let text = service.other.get(KEY)?.trim_matches('"');
        let units = [("ms", 1), ("s", 1000), ("m", 60_000)];
        units
            .iter()
            .find_map(|(unit, size)| Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * size))
    };
    let both = draft.services.iter().filter(|it| it.name == name || it.name == needed);
    let longest = both.filter_map(milliseconds).fold(FIRST_START_MS, u64::max);
    if let Some(service) = draft.services.iter_mut().find(|it| it.name == name) {
        service.other.extend(timeout(longest).map(|limit| (KEY, limit)));
    }
}

/// A timeout of a pipeline file. None if the file allows none of this length.
pub fn timeout(milliseconds: u64) -> Option<String> {
    let units = [(60_000, "m"), (1000, "s"), (1, "ms")];
    let (size, unit) = units.into_iter().find(|(size, _)| milliseconds.is_multiple_of(*size))?;
    let is_allowed = (100..=TIMEOUT_MS_MAX).contains(&milliseconds);
    is_allowed.then(|| string(&format!("{}{unit}", milliseconds / size)))
}
