//! The simulated service: its users, its two targets, and its faults. It is independent of the
//! judge.

use fastrand::Rng;
use swell_analysis::{Arm, Outcome, Shares, User, Weight};

const REQUESTS_PER_SECOND: f64 = 100.0;
const ERROR_RATE: f64 = 0.01;
const LATENCY_MS: f64 = 50.0;

/// A disturbance that can mislead a judge, although both releases are equally good.
#[derive(Clone, Copy, PartialEq)]
enum Noise {
    None,
    Drift,
    UnequalHosts,
    Stalls,
    UsersWhoAlwaysFail,
}

/// How the new release is worse.
#[derive(Clone, Copy)]
enum Defect {
    None,
    /// This additional share of the requests fails.
    Errors(f64),
    /// The first value is the share of requests that are slowed down, and the second is the factor.
    Slow(f64, f64),
}

/// A kind of rollout that is tried with many seeds.
pub struct Scenario {
    pub name: &'static str,
    /// Empty if the name needs no explanation.
    pub description: &'static str,
    users: usize,
    noise: Noise,
    defect: Defect,
}

const fn good(name: &'static str, noise: Noise, description: &'static str) -> Scenario {
    Scenario { name, description, users: 20_000, noise, defect: Defect::None }
}

const fn bad(name: &'static str, defect: Defect, description: &'static str) -> Scenario {
    Scenario { defect, ..good(name, Noise::None, description) }
}

/// Releases that should pass.
pub const GOOD: [Scenario; 5] = [
    good("no difference", Noise::None, ""),
    good(
        "drifting load",
        Noise::Drift,
        "traffic, errors and latency rise and fall every seven minutes, errors by a factor of 7.",
    ),
    good(
        "unequal hosts",
        Noise::UnequalHosts,
        "the target that changes first is 1.6 times as slow and has three times the errors.",
    ),
    good(
        "stalls of one instance",
        Noise::Stalls,
        "each instance freezes for one to three seconds about every three minutes, and fails a third of the waiting requests.",
    ),
    good(
        "users who always fail",
        Noise::UsersWhoAlwaysFail,
        "every request of 1 % of the users fails, in both releases.",
    ),
];

/// Releases that should be stopped.
pub const BAD: [Scenario; 6] = [
    bad("2 × errors", Defect::Errors(ERROR_RATE), ""),
    bad("10 × errors", Defect::Errors(9.0 * ERROR_RATE), ""),
    bad("half fail", Defect::Errors(0.5), ""),
    bad("3 × latency", Defect::Slow(1.0, 3.0), "the time includes a warm-up of ten seconds."),
    bad("slow tail", Defect::Slow(0.05, 20.0), "5 % of the requests take 20 times as long."),
    Scenario {
        users: 50,
        ..bad(
            "10 × errors, 50 users",
            Defect::Errors(9.0 * ERROR_RATE),
            "the same traffic comes from only 50 users.",
        )
    },
];

struct Person {
    user: User,
    /// Some users ask for more expensive pages than others.
    latency_factor: f64,
    always_fails: bool,
}

/// One request as the gateway saw it.
pub struct Request {
    pub user: User,
    pub outcome: Outcome,
    pub at_ms: u64,
    /// Whether the release's defect made it fail or slow.
    pub is_harmed: bool,
}

/// Generates the requests of one rollout.
pub struct Traffic<'a> {
    scenario: &'a Scenario,
    random: Rng,
    people: Vec<Person>,
    phase: f64,
    /// End of the current stall, for the old and the new instance of each target.
    stalled_until_ms: [[u64; 2]; 2],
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
        let person = |_| Person {
            user: User(random.u64(..)),
            latency_factor: libm::exp(0.3 * bell(&mut random)),
            always_fails: scenario.noise == Noise::UsersWhoAlwaysFail && random.f64() < 0.01,
        };
        let people = (0..scenario.users).map(person).collect();
        Self { scenario, phase: random.f64(), random, people, stalled_until_ms: [[0; 2]; 2] }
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
        let count = (REQUESTS_PER_SECOND * (1.0 + load / 2.0)) as u64;
        let error_rate = ERROR_RATE * libm::exp(load);
        let latency_ms = LATENCY_MS * libm::exp(load / 2.0);
        (0..count)
            .map(|n| self.request(second * 1000 + n * 1000 / count, shares, error_rate, latency_ms))
            .collect()
    }

    fn request(
        &mut self,
        at_ms: u64,
        shares: Shares,
        mut error_rate: f64,
        mut latency_ms: f64,
    ) -> Request {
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

        latency_ms *= person.latency_factor * libm::exp(0.4 * bell(random));
        let mut failed = person.always_fails || random.f64() < error_rate;
        let stalled_ms =
            self.stalled_until_ms[target][usize::from(arm == Arm::New)].saturating_sub(at_ms);
        failed |= stalled_ms > 0 && random.u32(..3) == 0;

        let is_harmed = match self.scenario.defect {
            Defect::Errors(share) if arm == Arm::New && !failed && random.f64() < share => {
                failed = true;
                true
            }
            Defect::Slow(share, factor) if arm == Arm::New && random.f64() < share => {
                latency_ms *= factor;
                true
            }
            _ => false,
        };

        let outcome =
            Outcome { failed, latency_us: Some((latency_ms * 1000.0) as u64 + stalled_ms * 1000) };
        Request { user: person.user, outcome, at_ms, is_harmed }
    }
}
