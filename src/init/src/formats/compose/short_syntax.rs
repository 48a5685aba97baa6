//! Reads the small languages within Compose's texts: ports, volumes, units, paths and commands.

use std::{net::IpAddr, ops::RangeInclusive};

use crate::{
    formats::{Why, node::Node},
    secrets::has_secrets,
    text::regex,
};

/// Maximum length of a host with its ports, which a list or a range repeats, in bytes.
pub const HOST_BYTES_MAX: usize = 255;
const NO_PORT: Why = "expected a port, such as 8080:80";

/// The ports of `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, which is the text of `node`.
pub fn ports(node: &Node, text: &str) -> Result<Vec<Node>, Why> {
    let mut parts = text.rsplitn(3, ':');
    let container = parts.next().unwrap_or_default();
    let published = parts.next().unwrap_or_default();
    let address = parts.next().unwrap_or_default().trim_matches(['[', ']']);
    let (targets, protocol) = container.split_once('/').unwrap_or((container, "tcp"));
    let protocol = protocol.to_ascii_lowercase();
    let targets = range(targets).ok_or(NO_PORT)?;
    if text.len() > HOST_BYTES_MAX || !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(NO_PORT);
    }
    if !address.is_empty() && !has_secrets(address) && address.parse::<IpAddr>().is_err() {
        return Err("a port's address must be an IP address");
    }

    let hosts: Vec<String> = match range(published) {
        Some(hosts) if hosts.len() == targets.len() => hosts.map(|it| it.to_string()).collect(),
        Some(_) if targets.len() == 1 => vec![published.to_owned()],
        None if published.is_empty() => vec![String::new(); targets.len()],
        None if has_secrets(published) && targets.len() == 1 => vec![published.to_owned()],
        _ => return Err(NO_PORT),
    };
    let port = |(target, host): (u16, String)| {
        let target = target.to_string();
        node.derive_map(&[
            ("host_ip", address),
            ("target", &target),
            ("published", &host),
            ("protocol", &protocol),
        ])
    };
    Ok(targets.zip(hosts).map(port).collect())
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

/// The volume of `[SOURCE:]TARGET[:OPTIONS]`, which is the text of `node`.
pub fn mount(node: &Node, text: &str) -> Result<Node, Why> {
    let (source, target, options) = match split_at_colons(text)[..] {
        [target] if !target.is_empty() => ("", target, ""),
        // A source whose variable is not set leaves a volume without a name.
        [source, target] if !source.is_empty() || node.is_open => (source, target, ""),
        [source, target, options] if !source.is_empty() || node.is_open => {
            (source, target, options)
        }
        _ => return Err("expected a volume, such as NAME:/PATH"),
    };
    let is_bind = source.starts_with(['.', '/', '~']) || has_drive(source);
    let kind = if is_bind { "bind" } else { "volume" };
    let mut mount = node.derive_map(&[("type", kind), ("source", source), ("target", target)]);

    let mut bind = Vec::new();
    for option in options.split(',') {
        match option {
            "ro" => mount.set("read_only", node.derive_text("true")),
            "rw" => drop(mount.take("read_only")),
            "nocopy" => mount.set("volume", node.derive_map(&[("nocopy", "true")])),
            "z" | "Z" => bind.push(("selinux", option)),
            "private" | "shared" | "slave" | "rprivate" | "rshared" | "rslave" => {
                bind.push(("propagation", option));
            }
            _ => {}
        }
    }
    if !bind.is_empty() {
        mount.set("bind", node.derive_map(&bind));
    }
    Ok(mount)
}

/// Splits a volume into its parts. The colon of a Windows drive belongs to the source.
fn split_at_colons(text: &str) -> Vec<&str> {
    let start = if has_drive(text) { 2 } else { 0 };
    let Some(end) = text[start..].find(':').map(|index| start + index) else { return vec![text] };
    [&text[..end]].into_iter().chain(text[end + 1..].split(':')).collect()
}

fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic())
}

/// The device of `SOURCE[:TARGET[:PERMISSIONS]]`, which is the text of `node`.
pub fn device(node: &Node, text: &str) -> Node {
    let mut parts = text.splitn(3, ':');
    let source = parts.next().unwrap_or_default();
    let target = parts.next().unwrap_or(source);
    let permissions = parts.next().unwrap_or("rwm");
    node.derive_map(&[("source", source), ("target", target), ("permissions", permissions)])
}

/// A size such as `1.5g`. All units are powers of 1024.
pub fn bytes(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let found = regex(r"\A([0-9.]+(?:e\+[0-9]+)?) ?(?:([kmgtp])(?:i?b)?|b)?\z").captures(&lower)?;
    let power = found.get(2).and_then(|unit| "bkmgtp".find(unit.as_str())).unwrap_or(0);
    let number: f64 = found[1].parse().ok()?;
    Some((number * (1_u64 << (10 * power)) as f64) as u64)
}

/// A duration such as `1m30s`.
pub fn milliseconds(text: &str) -> Option<u64> {
    let mut total = 0.0;
    let mut rest = text;
    let part = regex(r"\A([0-9.]+)(ns|us|µs|ms|s|m|h|d|w)");
    while let Some(found) = part.captures(rest) {
        let unit = match &found[2] {
            "ns" => 1e-6,
            "us" | "µs" => 1e-3,
            "ms" => 1.0,
            "s" => 1e3,
            "m" => 6e4,
            "h" => 36e5,
            "d" => 864e5,
            _ => 6048e5,
        };
        total += found[1].parse::<f64>().ok()? * unit;
        rest = &rest[found[0].len()..];
    }
    (text == "0" || !text.is_empty() && rest.is_empty()).then_some(total.round() as u64)
}

/// `path`, which begins at `folder`, as seen from the project's directory. A relative result begins
/// with a dot. Absolute paths and URLs stay as they are.
pub fn relative_to(folder: &str, path: &str) -> String {
    let is_remote = path.contains("://") || path.starts_with("git@");
    if is_remote || path.starts_with(['/', '~']) || has_drive(path) {
        return path.to_owned();
    }
    let start = if folder.is_empty() { "." } else { folder };
    match clean(&format!("{start}/{path}")) {
        path if path.starts_with('/') || matches!(path.split('/').next(), Some("." | "..")) => path,
        path => format!("./{path}"),
    }
}

/// The shortest way to write `path`.
pub fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if is_absolute || parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    match parts.join("/") {
        path if is_absolute => format!("/{path}"),
        path if path.is_empty() => ".".to_owned(),
        path => path,
    }
}

/// Splits a command into words, and says whether it was cut. No shell runs it: Compose knows quotes
/// and backslashes, and ignores all that follows an operator such as `&&`.
pub fn split_words(line: &str) -> Result<(Vec<String>, bool), Why> {
    const INVALID: Why = "the command has an open quote, or a parenthesis outside quotes";
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The character that ends the quotation or substitution in which we are.
    let mut closer = None;
    let mut rest = line.chars();
    while let Some(c) = rest.next() {
        let mut kept = Some(c);
        match (closer, c) {
            (Some(end), _) if c == end => {
                closer = None;
                kept = if "`)".contains(c) { kept } else { None };
            }
            (Some('\''), _) => {}
            (_, '\\') => kept = Some(escaped(rest.next().ok_or(INVALID)?)),
            (Some(_), _) => {}
            (None, '\'' | '"') => {
                closer = Some(c);
                kept = None;
            }
            (None, '`') => closer = Some(c),
            (None, '(') if word.as_ref().is_some_and(|it| it.ends_with('$')) => closer = Some(')'),
            (None, '(' | ')') => return Err(INVALID),
            (None, ' ' | '\t' | '\r' | '\n') => {
                words.extend(word.take());
                continue;
            }
            (None, ';' | '&' | '|' | '<' | '>') => {
                let is_descriptor = |it: &String| c == '>' && it.parse::<u32>().is_ok();
                words.extend(word.filter(|it| !is_descriptor(it)));
                return Ok((words, true));
            }
            (None, _) => {}
        }
        word.get_or_insert_default().extend(kept);
    }
    words.extend(word);
    if closer.is_some() { Err(INVALID) } else { Ok((words, false)) }
}

fn escaped(c: char) -> char {
    match c {
        'n' => '\n',
        't' => '\t',
        _ => c,
    }
}
