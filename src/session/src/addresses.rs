//! Parses lists of server addresses, and keeps the order in which a machine tries them.

/// Maximum number of servers that a machine learns.
const SERVERS_MAX: usize = 32;
const ADDRESS_BYTES_MAX: usize = 260;

/// Parses one address from each line of `text`. Returns `None` if there is no valid address, so
/// that a machine never forgets all its servers.
pub(crate) fn parse(text: &str) -> Option<Vec<String>> {
    let servers: Vec<String> = text
        .lines()
        .filter(|line| host(line).is_some())
        .take(SERVERS_MAX)
        .map(str::to_owned)
        .collect();
    (!servers.is_empty()).then_some(servers)
}

/// The host part of a HOST:PORT. `None` for any other text, including characters that would change
/// the meaning of a URL.
pub(crate) fn host(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    let is_plain = !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    (is_plain
        && address.len() <= ADDRESS_BYTES_MAX
        && port.parse::<u16>().is_ok_and(|port| port > 0))
    .then_some(host)
}

/// Updates `order` to hold the servers that are configured or learned. New servers are appended in
/// random order, so that a fleet spreads across them.
pub(crate) fn update(order: &mut Vec<String>, configured: &[String], learned: &[String]) {
    order.retain(|server| configured.contains(server) || learned.contains(server));
    let known = order.len();
    for server in learned {
        if !order.contains(server) {
            order.insert(fastrand::usize(known..=order.len()), server.clone());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn list_has_only_addresses_and_is_bounded() {
        assert_eq!(parse("a.example:1\n[::1]:2\n").unwrap(), ["a.example:1", "[::1]:2"]);
        assert_eq!(parse("\na\na:\n:1\na:0\na:70000\na/b:1\na@b:1\nhttp://a:1"), None);
        assert_eq!(parse(&"a:1\n".repeat(1000)).unwrap().len(), SERVERS_MAX);
    }

    #[test]
    fn learned_servers_come_and_go_and_configured_ones_stay() {
        let mut order = parse("given:1\nremoved:1\nkept:1").unwrap();
        update(&mut order, &parse("given:1").unwrap(), &parse("new:1\nkept:1").unwrap());
        assert_eq!(order, ["given:1", "kept:1", "new:1"]);
    }
}
