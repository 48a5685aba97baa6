//! Records who holds how much of one resource, and decides who gives way when too much is held.
//! Every operation takes logarithmic time. This file is pure.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    net::{IpAddr, Ipv6Addr},
};

use swell_values::service::ServiceKey;

/// A client is heavy if it holds more than one part in this many.
const HEAVY_PARTS: u64 = 8;

/// An IPv4 address or an IPv6 /64, since one subscriber gets a whole /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client(IpAddr);

impl From<IpAddr> for Client {
    fn from(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V6(v6) => Self(Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into()),
            v4 => Self(v4),
        }
    }
}

impl std::fmt::Display for Client {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}{}", self.0, if self.0.is_ipv6() { "/64" } else { "" })
    }
}

/// The client and the service that a claim counts against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub client: Client,
    /// `None` until a request has named a service.
    pub service: Option<ServiceKey>,
}

/// The size and age of a claim. The greatest is the largest, and the oldest among equals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    pub amount: u64,
    /// Ids increase with time.
    pub id: Reverse<u64>,
}

/// The shares of one client.
#[derive(Debug, Default)]
struct Holding {
    total: u64,
    shares: BTreeSet<Share>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    total: u64,
    largest: Share,
}

impl Holding {
    fn rank(&self) -> Option<Rank> {
        Some(Rank { total: self.total, largest: *self.shares.last()? })
    }
}

/// Clients, ordered by how much they hold.
#[derive(Debug, Default)]
struct Ranking {
    total: u64,
    holdings: HashMap<Client, Holding>,
    ranks: BTreeSet<Rank>,
}

impl Ranking {
    fn add(&mut self, client: Client, share: Share) {
        self.total += share.amount;
        self.change(client, |holding| {
            holding.total += share.amount;
            holding.shares.insert(share);
        });
    }

    fn remove(&mut self, client: Client, share: Share) {
        self.total -= share.amount;
        self.change(client, |holding| {
            holding.total -= share.amount;
            holding.shares.remove(&share);
        });
    }

    fn change(&mut self, client: Client, change: impl FnOnce(&mut Holding)) {
        let holding = self.holdings.entry(client).or_default();
        if let Some(rank) = holding.rank() {
            self.ranks.remove(&rank);
        }

        change(holding);
        if let Some(rank) = holding.rank() {
            self.ranks.insert(rank);
        } else {
            self.holdings.remove(&client);
        }
    }
}

/// The shares of one resource.
#[derive(Debug, Default)]
pub struct Ledger {
    limit: u64,
    all: Ranking,
    without_service: BTreeSet<Share>,
    by_service: HashMap<ServiceKey, Ranking>,
    services_by_total: BTreeSet<(u64, ServiceKey)>,
}

impl Ledger {
    pub fn new(limit: u64) -> Self {
        Self { limit, ..Self::default() }
    }

    /// The sum of all shares.
    pub fn used(&self) -> u64 {
        self.all.total
    }

    /// Adds a share, even beyond the limit.
    pub fn add(&mut self, owner: &Owner, share: Share) {
        self.change(owner, |ranking| ranking.add(owner.client, share));
        if owner.service.is_none() {
            self.without_service.insert(share);
        }
    }

    /// Removes a share that was added with the same values.
    pub fn remove(&mut self, owner: &Owner, share: Share) {
        self.change(owner, |ranking| ranking.remove(owner.client, share));
        self.without_service.remove(&share);
    }

    fn change(&mut self, owner: &Owner, change: impl Fn(&mut Ranking)) {
        change(&mut self.all);
        let Some(service) = &owner.service else { return };

        let ranking = self.by_service.entry(service.clone()).or_default();
        self.services_by_total.remove(&(ranking.total, service.clone()));
        change(ranking);
        if ranking.holdings.is_empty() {
            self.by_service.remove(service);
        } else {
            self.services_by_total.insert((ranking.total, service.clone()));
        }
    }

    /// Whether a client holds so much that it gives way before any service does.
    pub fn has_heavy_client(&self) -> bool {
        self.all.ranks.last().is_some_and(|top| top.total > self.limit / HEAVY_PARTS)
    }

    /// The id of the share that must give way, or `None` within the limit.
    ///
    /// It is the largest share of the client that holds the most. If no client is heavy and one
    /// service holds more than half, only that service's clients are considered. That exception
    /// protects other services, so it spares no share without a service.
    pub fn next_to_evict(&self) -> Option<u64> {
        if self.used() <= self.limit {
            return None;
        }

        let mut top = self.all.ranks.last()?;
        if !self.has_heavy_client()
            && !self.without_service.contains(&top.largest)
            && let Some((total, service)) = self.services_by_total.last()
            && *total > self.limit / 2
        {
            top = self.by_service.get(service)?.ranks.last()?;
        }
        Some(top.largest.id.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(host: u8, service: &str) -> Owner {
        let service = format!("shop/prod/{service}").parse().ok();
        Owner { client: IpAddr::from([10, 0, 0, host]).into(), service }
    }

    fn share(id: u64, amount: u64) -> Share {
        Share { amount, id: Reverse(id) }
    }

    /// A ledger for 100, of which 45 clients of `web` hold 2 each.
    fn crowded() -> Ledger {
        let mut ledger = Ledger::new(100);
        for host in 1..=45 {
            ledger.add(&owner(host, "web"), share(host.into(), 2));
        }
        ledger
    }

    #[test]
    fn one_client_may_hold_everything_until_another_needs_some() {
        let mut ledger = Ledger::new(100);
        for (id, amount) in [(1, 20), (2, 40), (3, 40)] {
            ledger.add(&owner(1, "web"), share(id, amount));
        }
        assert_eq!(ledger.next_to_evict(), None);

        ledger.add(&owner(2, "web"), share(4, 50));
        assert_eq!(ledger.next_to_evict(), Some(2));
    }

    #[test]
    fn crowd_of_one_service_gives_way_to_another_service() {
        let mut ledger = crowded();
        ledger.add(&owner(99, "api"), share(99, 12));
        assert_eq!(ledger.next_to_evict(), Some(1));
    }

    #[test]
    fn heavy_client_cannot_hide_behind_a_popular_service() {
        let mut ledger = crowded();
        ledger.add(&owner(99, "api"), share(98, 7));
        ledger.add(&Owner { service: None, ..owner(99, "api") }, share(99, 7));
        assert_eq!(ledger.next_to_evict(), Some(98));
    }

    #[test]
    fn silent_connections_of_a_few_addresses_give_way_before_users() {
        let mut ledger = crowded();
        for host in 96..=99 {
            ledger.add(&Owner { service: None, ..owner(host, "web") }, share(host.into(), 3));
        }
        assert_eq!(ledger.next_to_evict(), Some(96));
    }

    #[test]
    fn removed_shares_leave_nothing_behind() {
        let mut ledger = crowded();
        for host in 1..=45 {
            ledger.remove(&owner(host, "web"), share(host.into(), 2));
        }
        assert_eq!(format!("{ledger:?}"), format!("{:?}", Ledger::new(100)));
    }

    #[test]
    fn ipv6_network_is_one_client_and_mapped_addresses_are_not() {
        let client = |text: &str| Client::from(text.parse::<IpAddr>().unwrap());
        assert_eq!(client("2001:db8::1"), client("2001:db8::ffff:0:0:2"));
        assert_ne!(client("2001:db8::1"), client("2001:db8:0:1::1"));
        assert_ne!(client("::ffff:192.0.2.1"), client("::ffff:192.0.2.2"));
    }
}
