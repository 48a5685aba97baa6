//! The simulated service: its users, its two targets, and its faults. It is independent of the
//! judge.

use fastrand::Rng;
use swell_analysis::{Arm, Ending, Observation, Outline, Route, Shares, Source, User, Weight};

use crate::scenarios::{ASSET, Change, ERROR_RATE, Noise, PATHS, Scenario};

/// The time for which the old release runs alone.
pub const BASELINE_SECONDS: u64 = 60;

const LATENCY_MS: f64 = 50.0;

const PROXY: Source = Source(0);

struct Person {
    source: Source,
    user: User,
    /// Some users ask for more expensive pages than others.
    latency_factor: f64,
    always_fails: bool,
}

/// One request as the gateway saw it.
pub struct Request {
    pub user: User,
    pub seen: Observation<'static>,
    pub is_asset: bool,
    pub at_ms: u64,
    /// Whether the release's defect made it fail or slow.
    pub is_harmed: bool,
    has_all_names: bool,
}

impl Request {
    /// The names in the answer. One key is optional, one depends on the user, and the list may be
    /// empty.
    pub fn outline(&self) -> Outline {
        let mut random = Rng::with_seed(self.user.0 ^ self.at_ms);
        let mut outline = Outline::default();
        let mut item = serde_json::json!({"id": 1});
        if self.has_all_names && self.seen.ending == Ending::Status(302) {
            outline.add_cookie("session");
        }
        for (key, is_given) in [
            ("price", self.has_all_names),
            ("sale", random.f64() < 0.9),
            ("member", !(self.user.0 >> 32).is_multiple_of(5)),
        ] {
            if is_given {
                item[key] = 1.into();
            }
        }

        if self.seen.ending == Ending::Status(200) {
            let items = Vec::from_iter((random.f64() < 0.8).then_some(item));
            outline.add_json(serde_json::json!({"items": items}));
        }
        outline
    }
}

/// Generates the requests of one rollout.
pub struct Traffic<'a> {
    scenario: &'a Scenario,
    random: Rng,
    people: Vec<Person>,
    /// One entry for each percent of the requests.
    paths: Vec<(&'static str, Route)>,
    phase: f64,
    /// End of the current stall, for the old and the new instance of each target.
    stalled_until_ms: [[u64; 2]; 2],
    /// The requests that the new instance of each target has served.
    served: [f64; 2],
}

/// Draws from a logistic distribution, which is close to the standard normal one but has somewhat
/// heavier tails.
fn bell(random: &mut Rng) -> f64 {
    let uniform = random.f64().max(1e-12);
    0.55 * libm::log(uniform / (1.0 - uniform))
}

impl<'a> Traffic<'a> {
    /// The same seed gives the same users and requests.
    pub fn new(scenario: &'a Scenario, seed: u64) -> Self {
        let mut random = Rng::with_seed(User::of(&[0; 16], &seed.to_le_bytes()).0);
        let is_direct = |number: usize| !(scenario.has_proxy && number.is_multiple_of(2));
        let person = |number| Person {
            source: if scenario.has_addresses && is_direct(number) {
                Source(random.u8(..))
            } else {
                PROXY
            },
            user: User(random.u64(..)),
            latency_factor: libm::exp(0.3 * bell(&mut random)),
            always_fails: scenario.noise == Noise::UsersWhoAlwaysFail && random.f64() < 0.01,
        };
        let people = (0..scenario.users).map(person).collect();
        let mut paths = Vec::new();
        for (path, percent) in PATHS {
            paths.extend((0..percent).map(|_| (path, Route::of("GET", path))));
        }
        let phase = random.f64();
        let stalled_until_ms = [[0; 2]; 2];
        Self { scenario, paths, phase, random, people, stalled_until_ms, served: [0.0; 2] }
    }

    /// The requests of one second.
    pub fn second(&mut self, second: u64, shares: Shares) -> Vec<Request> {
        let wave = libm::sin(std::f64::consts::TAU * (second as f64 / 420.0 + self.phase));
        let load = if self.scenario.noise == Noise::Drift { wave } else { 0.0 };
        for until_ms in self.stalled_until_ms.as_flattened_mut() {
            if self.scenario.noise == Noise::Stalls && self.random.u32(..180) == 0 {
                *until_ms = second * 1000 + self.random.u64(1000..=3000);
            }
        }

        let count = (self.scenario.per_second * (1.0 + load / 2.0) + self.random.f64()) as u64;
        let outage = BASELINE_SECONDS + (self.phase * 720.0) as u64;
        let is_down =
            self.scenario.noise == Noise::Outage && (outage..outage + 180).contains(&second);
        let error_rate = if is_down { 0.5 } else { ERROR_RATE * libm::exp(load) };
        let latency_ms = LATENCY_MS * libm::exp(load / 2.0);

        let mut requests = Vec::new();
        for n in 0..count {
            let at_ms = second * 1000 + n * 1000 / count;
            requests.extend(self.request(at_ms, shares, error_rate, latency_ms));
            if self.scenario.noise == Noise::Scanner {
                requests.push(self.scan(at_ms));
            }
        }
        if self.scenario.noise == Noise::FewerFields {
            requests.push(self.ask_for_fewer_fields(second * 1000 + 999));
        }
        requests
    }

    /// A request of a user whom the new release serves from the first step on.
    fn ask_for_fewer_fields(&mut self, at_ms: u64) -> Request {
        let seen = Observation {
            shape: Route::of("GET", "/report"),
            ..Observation::of(Ending::Status(200), Some(50_000))
        };
        let user = User(self.random.u64(..1 << 40) * 1_000_000);
        Request { user, seen, is_asset: false, at_ms, is_harmed: false, has_all_names: false }
    }

    fn scan(&mut self, at_ms: u64) -> Request {
        let ending = Ending::Status(if self.random.bool() { 404 } else { 500 });
        let seen = Observation {
            shape: Route::of("GET", "/wp-admin"),
            ..Observation::of(ending, Some(1000))
        };
        let user = User(self.random.u64(..));
        Request { user, seen, is_asset: false, at_ms, is_harmed: false, has_all_names: true }
    }

    fn request(
        &mut self,
        at_ms: u64,
        shares: Shares,
        mut error_rate: f64,
        mut latency_ms: f64,
    ) -> Option<Request> {
        let random = &mut self.random;
        // Of 20,000 users, the most active one sends 4 % of the requests, and the top 1 % send 22
        // %.
        let draw = random.f64();
        let person = &self.people[(draw * draw * draw * self.people.len() as f64) as usize];
        let arm = shares.arm(person.user);
        let target = if shares.paired == Weight::ALL {
            random.usize(..2)
        } else {
            usize::from(arm == Arm::Rest)
        };
        if self.scenario.noise == Noise::UnequalHosts && target == 0 {
            error_rate *= 3.0;
            latency_ms *= 1.6;
        }

        if self.scenario.noise == Noise::ColdCache && arm == Arm::New {
            let age_ms = at_ms - BASELINE_SECONDS * 1000;
            latency_ms *= 1.0 + 9.0 * libm::exp(age_ms as f64 / -7000.0);
        }

        latency_ms *= person.latency_factor * libm::exp(0.4 * bell(random));
        let mut failed = person.always_fails || random.f64() < error_rate;
        let stalled_ms =
            self.stalled_until_ms[target][usize::from(arm == Arm::New)].saturating_sub(at_ms);
        failed |= stalled_ms > 0 && random.u32(..3) == 0;

        let (path, shape) = self.paths[random.usize(..self.paths.len())];
        let mut ending = if failed { Ending::Status(500) } else { usual_ending(path, random) };
        let is_changed = arm == Arm::New
            && self.scenario.path.is_none_or(|only| only == path)
            && (!self.scenario.has_proxy || person.source == PROXY);
        let is_harmed = match self.scenario.change {
            Change::Ends(share, changed) if is_changed && !failed && random.f64() < share => {
                ending = changed;
                true
            }
            Change::Slow(share, factor) if is_changed && random.f64() < share => {
                latency_ms *= factor;
                true
            }
            Change::Skips(share) if is_changed && random.f64() < share => return None,
            Change::LosesNames => is_changed,
            _ => false,
        };
        if self.scenario.noise == Noise::WarmUp && arm == Arm::New {
            latency_ms += 400.0 * libm::exp(self.served[target] / -300.0);
            self.served[target] += 1.0;
        }

        let latency_us = Some((latency_ms * 1000.0) as u64 + stalled_ms * 1000);
        let seen = Observation {
            shape,
            source: person.source,
            is_identified: true,
            ..Observation::of(ending, latency_us)
        };
        let is_asset = path == ASSET && !failed;
        let has_all_names = !(is_harmed && matches!(self.scenario.change, Change::LosesNames));
        Some(Request { user: person.user, seen, is_asset, at_ms, is_harmed, has_all_names })
    }
}

/// A working service gives some unusual answers too.
fn usual_ending(path: &str, random: &mut Rng) -> Ending {
    Ending::Status(match path {
        "/login" if random.f64() < 0.2 => 401,
        "/login" => 302,
        "/items/7" if random.f64() < 0.1 => 404,
        _ => 200,
    })
}
