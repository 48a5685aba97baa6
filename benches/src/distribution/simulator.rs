//! Simulates the spread of one artifact through a fleet, with the agent's own choice of neighbors
//! and pieces.
//!
//! Time advances in short steps. In each step every link is divided among the transfers that use
//! it. The simulator does not model packets, disks, processors, permissions, or limits on
//! connections. A request costs at least one step, which stands in for a round trip.

use std::collections::VecDeque;

use swell_distribution::selector::{
    ANNOUNCE_EVERY_MS, CACHE_UPLOADS_MAX, Outcome, Request, Selector, Source, UPLOAD_WAIT_MS,
    UPLOADS_MAX,
};
use swell_rules::artifact::distribution::Neighborhood;
use swell_wire::distribution::{FetchRole, PieceSet, stall_spread_ms};

/// The simulated time after which a run is abandoned.
const LIMIT_MS: u64 = 3_600_000;

/// A fleet, its links and an artifact. Rates are in bytes a second.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub pieces: u32,
    pub piece_bytes: f64,
    pub regions: usize,
    pub zones_each: usize,
    pub targets_each: usize,
    /// Whether each region has a cache. Without one the targets ask the origin.
    pub has_caches: bool,
    pub origin_rate: f64,
    pub cache_rate: f64,
    pub upload_rate: f64,
    pub download_rate: f64,
    /// One in this many targets uploads ten times more slowly. 0 means none.
    pub slow_one_in: usize,
    /// One in this many targets dies silently when half of the lower bound on the time has passed.
    /// 0 means none.
    pub dead_one_in: usize,
    /// One in this many targets fetches the artifact. The others take no part.
    pub fetching_one_in: usize,
    /// Whether all targets ask the cache at once, as those of a first wave and of a rollback do.
    pub is_direct: bool,
}

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    /// Time at which the first target had every piece.
    pub first_ms: u64,
    /// Time at which the last living target had every piece.
    pub last_ms: u64,
    /// The copies of the artifact that the origin sent, per region.
    pub origin_copies: f64,
    /// The copies of the artifact that the caches sent, per zone.
    pub cache_copies: f64,
}

impl Scenario {
    /// The least time in which any protocol could serve all targets: max(S/u_source, S/d,
    /// N·S/(u_source + N·u)), after Kumar and Ross, "Peer-assisted file distribution: the minimum
    /// distribution time" (2006). Here u is the mean upload rate, slow targets included.
    pub fn bound_ms(&self) -> f64 {
        let size = self.size();
        let targets = (self.regions * self.zones_each * self.targets_each) as f64;
        let slow = if self.slow_one_in == 0 { 0.0 } else { 1.0 / self.slow_one_in as f64 };
        let all_uploads = self.origin_rate + targets * self.upload_rate * (1.0 - 0.9 * slow);
        1000.0
            * (size / self.origin_rate)
                .max(size / self.download_rate)
                .max(targets * size / all_uploads)
    }

    fn size(&self) -> f64 {
        f64::from(self.pieces) * self.piece_bytes
    }

    /// Runs until every living target has the artifact.
    pub fn run(&self) -> Spread {
        let mut world = World::new(*self);
        let step_ms = ((250.0 * self.piece_bytes / self.upload_rate.min(self.download_rate))
            as u64)
            .clamp(1, ANNOUNCE_EVERY_MS);
        let mut first_ms = None;
        while world.now < LIMIT_MS && world.targets.iter().any(Target::is_fetching) {
            world.ask();
            world.start_uploads();
            world.now += step_ms;
            world.transfer(step_ms);
            world.announce();
            if world.now as f64 >= self.bound_ms() / 2.0 {
                for target in &mut world.targets {
                    target.is_dead = target.will_die;
                }
            }
            first_ms = first_ms.or(world
                .targets
                .iter()
                .any(|target| target.selector.pieces().is_complete())
                .then_some(world.now));
        }

        let sent = |links: &[Link]| links.iter().map(|link| link.sent).sum::<f64>() / self.size();
        let (origin, caches) = world.links[world.targets.len()..].split_at(1);
        Spread {
            first_ms: first_ms.unwrap_or(world.now),
            last_ms: world.now,
            origin_copies: sent(origin) / self.regions as f64,
            cache_copies: sent(caches) / (self.regions * self.zones_each) as f64,
        }
    }
}

struct Target {
    selector: Selector,
    role: FetchRole,
    neighbors: Vec<u32>,
    /// The index of the machine that this target uses as its upstream.
    upstream: usize,
    takes_part: bool,
    will_die: bool,
    is_dead: bool,
    /// Whether anything has changed since the target's selector last ran.
    has_news: bool,
    has_unannounced: bool,
    announced_at: u64,
    /// Its open requests, each with the number of its transfer.
    open: Vec<(Request, u64)>,
}

impl Target {
    fn is_fetching(&self) -> bool {
        self.takes_part && !self.is_dead && !self.selector.pieces().is_complete()
    }
}

/// The network link of one machine. Targets come first, then the origin, then the caches.
struct Link {
    upload_rate: f64,
    download_rate: f64,
    uploads_max: usize,
    uploads: Vec<Transfer>,
    waiting: VecDeque<Transfer>,
    sent: f64,
    /// For a cache: the pieces that it has, and the pieces that it has requested from the origin.
    cached: Option<(PieceSet, PieceSet)>,
}

#[derive(Clone, Copy)]
struct Transfer {
    number: u64,
    to: usize,
    request: Request,
    asked_at: u64,
    left: f64,
    /// The bytes allotted in the current step.
    share: f64,
}

struct World {
    scenario: Scenario,
    targets: Vec<Target>,
    links: Vec<Link>,
    now: u64,
    transfers: u64,
}

impl World {
    fn new(scenario: Scenario) -> Self {
        let zones = scenario.regions * scenario.zones_each;
        let none = PieceSet::empty(scenario.pieces);
        let origin = zones * scenario.targets_each;
        let link = |upload_rate, download_rate, uploads_max, cached| Link {
            upload_rate,
            download_rate,
            uploads_max,
            uploads: Vec::new(),
            waiting: VecDeque::new(),
            sent: 0.0,
            cached,
        };

        let mut targets = Vec::new();
        let mut links = Vec::new();
        for zone in 0..zones {
            let members = zone * scenario.targets_each..(zone + 1) * scenario.targets_each;
            let mut neighborhood = Neighborhood::default();
            for number in members.clone() {
                neighborhood.insert(number as u32);
            }
            for number in members {
                let is_one_in =
                    |many: usize, place: usize| many > 0 && number % many == place % many;
                let is_seed = neighborhood.seeds().any(|seed| seed as usize == number);
                targets.push(Target {
                    selector: Selector::new(
                        none.clone(),
                        !scenario.is_direct,
                        stall_spread_ms(scenario.targets_each),
                        number as u64,
                    ),
                    role: FetchRole::new(scenario.is_direct, is_seed),
                    neighbors: neighborhood.neighbors(number as u32),
                    upstream: if scenario.has_caches {
                        origin + 1 + zone / scenario.zones_each
                    } else {
                        origin
                    },
                    takes_part: is_one_in(scenario.fetching_one_in, 0),
                    will_die: is_one_in(scenario.dead_one_in, 1),
                    is_dead: false,
                    has_news: true,
                    has_unannounced: false,
                    announced_at: 0,
                    open: Vec::new(),
                });

                let upload_rate = scenario.upload_rate
                    / if is_one_in(scenario.slow_one_in, 2) { 10.0 } else { 1.0 };
                links.push(link(upload_rate, scenario.download_rate, UPLOADS_MAX, None));
            }
        }

        links.push(link(scenario.origin_rate, 0.0, usize::MAX, None));
        let cache = |_| {
            link(
                scenario.cache_rate,
                scenario.cache_rate,
                CACHE_UPLOADS_MAX,
                Some((none.clone(), none.clone())),
            )
        };
        links.extend((0..scenario.regions).map(cache));
        Self { scenario, targets, links, now: 0, transfers: 0 }
    }

    fn enqueue(&mut self, from: usize, to: usize, request: Request) -> u64 {
        self.transfers += 1;
        let number = self.transfers;
        let asked_at = self.now;
        let left = self.scenario.piece_bytes;
        self.links[from].waiting.push_back(Transfer {
            number,
            to,
            request,
            asked_at,
            left,
            share: 0.0,
        });
        number
    }

    fn ask(&mut self) {
        for to in 0..self.targets.len() {
            let is_tick = self.now % 100 < ANNOUNCE_EVERY_MS;
            if !(std::mem::take(&mut self.targets[to].has_news) || is_tick)
                || !self.targets[to].is_fetching()
            {
                continue;
            }
            let Target { role, upstream, ref selector, .. } = self.targets[to];
            let upstream =
                if selector.has_left_caches(self.now) { self.targets.len() } else { upstream };
            while let Some(request) = self.targets[to].selector.next(role, self.now) {
                let from = if let Source::Neighbor(neighbor) = request.source {
                    neighbor as usize
                } else {
                    upstream
                };
                let number = self.enqueue(from, to, request);
                self.targets[to].open.push((request, number));
            }
        }
    }

    /// Drops canceled transfers, gives free upload slots to waiting transfers, and refuses those
    /// that have waited too long.
    fn start_uploads(&mut self) {
        let origin = self.targets.len();
        let mut pulls = Vec::new();
        let mut refused = Vec::new();
        for (from, link) in self.links.iter_mut().enumerate() {
            let is_open = |transfer: &Transfer| {
                self.targets
                    .get(transfer.to)
                    .is_none_or(|to| to.open.iter().any(|(_, number)| *number == transfer.number))
            };
            link.uploads.retain(is_open);
            while let Some(transfer) = link.waiting.front().copied() {
                if !is_open(&transfer) {
                } else if link.uploads.len() < link.uploads_max {
                    link.uploads.push(transfer);
                    if let Some((_, asked)) = link
                        .cached
                        .as_mut()
                        .filter(|(_, asked)| !asked.contains(transfer.request.piece))
                    {
                        asked.insert(transfer.request.piece);
                        pulls.push((from, transfer.request));
                    }
                } else if self.now - transfer.asked_at >= UPLOAD_WAIT_MS {
                    refused.push(transfer);
                } else {
                    break;
                }
                link.waiting.pop_front();
            }
        }

        for (cache, request) in pulls {
            self.enqueue(origin, cache, request);
        }
        for transfer in refused {
            self.end(transfer, Outcome::Busy);
        }
    }

    /// Divides each sender's link evenly among its transfers. If a receiver cannot take that much,
    /// its shares shrink, and the senders offer the rest to their other receivers.
    fn transfer(&mut self, step_ms: u64) {
        let seconds = step_ms as f64 / 1000.0;
        let is_dead =
            |machine: usize| self.targets.get(machine).is_some_and(|target| target.is_dead);
        let mut can_send: Vec<f64> =
            self.links.iter().map(|link| link.upload_rate * seconds).collect();
        let mut can_take: Vec<f64> =
            self.links.iter().map(|link| link.download_rate * seconds).collect();
        for _ in 0..2 {
            let mut offered = vec![0.0; self.links.len()];
            for (from, Link { uploads, cached, .. }) in self.links.iter_mut().enumerate() {
                let flows = |transfer: &Transfer| {
                    let is_there =
                        cached.as_ref().is_none_or(|(has, _)| has.contains(transfer.request.piece));
                    is_there
                        && transfer.left > 0.0
                        && can_take[transfer.to] > 1.0
                        && !is_dead(from)
                        && !is_dead(transfer.to)
                };
                let even = can_send[from]
                    / uploads.iter().filter(|transfer| flows(transfer)).count().max(1) as f64;
                for transfer in uploads {
                    transfer.share = if flows(transfer) { even.min(transfer.left) } else { 0.0 };
                    offered[transfer.to] += transfer.share;
                }
            }

            let fits: Vec<f64> = offered
                .iter()
                .zip(&can_take)
                .map(|(offered, free)| (free / offered.max(1e-9)).min(1.0))
                .collect();
            for (from, link) in self.links.iter_mut().enumerate() {
                for transfer in &mut link.uploads {
                    let bytes = transfer.share * fits[transfer.to];
                    transfer.left -= bytes;
                    link.sent += bytes;
                    can_send[from] -= bytes;
                    can_take[transfer.to] -= bytes;
                }
            }
        }

        let done = self
            .links
            .iter_mut()
            .flat_map(|link| link.uploads.extract_if(.., |transfer| transfer.left < 1.0));
        for transfer in done.collect::<Vec<_>>() {
            self.end(transfer, Outcome::Received);
        }
    }

    fn end(&mut self, Transfer { to, request, .. }: Transfer, outcome: Outcome) {
        if let Some((has, _)) = &mut self.links[to].cached {
            return has.insert(request.piece);
        }
        let target = &mut self.targets[to];
        let useless = target.selector.ended(request, outcome, self.now);
        target.open.retain(|(open, _)| *open != request && !useless.contains(open));
        target.has_news = true;
        target.has_unannounced |= outcome == Outcome::Received;
    }

    fn announce(&mut self) {
        for from in 0..self.targets.len() {
            let target = &mut self.targets[from];
            if !target.has_unannounced || self.now < target.announced_at + ANNOUNCE_EVERY_MS {
                continue;
            }
            target.has_unannounced = false;
            target.announced_at = self.now;
            let has = target.selector.pieces().clone();
            for neighbor in target.neighbors.clone() {
                let neighbor = &mut self.targets[neighbor as usize];
                neighbor.selector.announced(from as u32, &has);
                neighbor.has_news = true;
            }
        }
    }
}
