//! The good and bad releases that the simulation tries.

use swell_analysis::Ending::{self, Status};

/// The share of requests that the service normally fails.
pub const ERROR_RATE: f64 = 0.01;

/// The paths that users ask for, each with its percentage of the requests.
pub const PATHS: [(&str, u32); 9] = [
    ("/", 33),
    ("/items/7", 25),
    ("/search", 15),
    (ASSET, 10),
    ("/cart", 5),
    ("/socket", 5),
    ("/login", 3),
    ("/checkout", 2),
    ("/report", 2),
];

/// The path of a fingerprinted file.
pub const ASSET: &str = "/assets/app.3f9a1c2e.js";

/// A disturbance that can mislead a judge, although both releases are equally good.
#[derive(Clone, Copy, PartialEq)]
pub enum Noise {
    None,
    Drift,
    UnequalHosts,
    Stalls,
    UsersWhoAlwaysFail,
    /// Both releases fail half of their requests for three minutes.
    Outage,
    /// One client without cookies doubles the traffic, and gets 404s and 500s.
    Scanner,
    /// The new release is ten times as slow at first, and recovers within about 20 seconds.
    ColdCache,
    /// Each new instance is 400 ms slower at first, which fades over several hundred requests.
    WarmUp,
    /// One client asks the new release for fewer fields, as ever new users.
    FewerFields,
}

/// How the new release differs.
#[derive(Clone, Copy)]
pub enum Change {
    None,
    /// This additional share of the requests ends in this way.
    Ends(f64, Ending),
    /// The first value is the share of requests that are slowed down, and the second is the factor.
    Slow(f64, f64),
    /// Answers lack a cookie and a JSON key.
    LosesNames,
    /// Users leave out this share of their requests.
    Skips(f64),
}

/// A kind of rollout that is tried with many seeds.
#[derive(Clone, Copy)]
pub struct Scenario {
    pub name: &'static str,
    /// Empty if the name needs no explanation.
    pub description: &'static str,
    pub users: usize,
    pub per_second: f64,
    /// Whether each user has an address of their own.
    pub has_addresses: bool,
    /// Whether half of the users share one address. The change then affects only them.
    pub has_proxy: bool,
    pub noise: Noise,
    pub change: Change,
    /// The only path that the change affects, if any.
    pub path: Option<&'static str>,
}

const fn good(name: &'static str, noise: Noise, description: &'static str) -> Scenario {
    Scenario {
        name,
        description,
        users: 20_000,
        per_second: 100.0,
        has_addresses: false,
        has_proxy: false,
        noise,
        change: Change::None,
        path: None,
    }
}

const fn bad(name: &'static str, change: Change, description: &'static str) -> Scenario {
    Scenario { change, ..good(name, Noise::None, description) }
}

const fn errors(share: f64) -> Change {
    Change::Ends(share, Status(500))
}

const fn always(ending: Ending) -> Change {
    Change::Ends(1.0, ending)
}

/// A release of a smaller site.
const fn small(name: &'static str, change: Change) -> Scenario {
    Scenario { users: 1000, per_second: 40.0, ..bad(name, change, "") }
}

impl Scenario {
    const fn on(self, path: &'static str) -> Self {
        Self { path: Some(path), ..self }
    }

    const fn with(self, noise: Noise) -> Self {
        Self { noise, ..self }
    }

    const fn every(self, seconds: f64) -> Self {
        Self { per_second: 1.0 / seconds, ..self }
    }

    const fn with_proxy(self) -> Self {
        Self { has_proxy: true, ..self.with_addresses() }
    }

    const fn with_addresses(self) -> Self {
        Self { has_addresses: true, ..self }
    }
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
    bad("2 × errors", errors(ERROR_RATE), ""),
    bad("10 × errors", errors(9.0 * ERROR_RATE), ""),
    bad("half fail", errors(0.5), ""),
    bad("3 × latency", Change::Slow(1.0, 3.0), "the time includes a warm-up of ten seconds."),
    bad("slow tail", Change::Slow(0.05, 20.0), "5 % of the requests take 20 times as long."),
    Scenario {
        users: 50,
        ..bad(
            "10 × errors, 50 users",
            errors(9.0 * ERROR_RATE),
            "the same traffic comes from only 50 users.",
        )
    },
];

/// Releases of a smaller site that should pass.
pub const SMALL_GOOD: [Scenario; 18] = [
    small("users from many addresses", Change::None).with_addresses(),
    small("shared outage", Change::None).with(Noise::Outage),
    small("shared outage, many addresses", Change::None).with(Noise::Outage).with_addresses(),
    small("shared outage, one request in 10 s", Change::None).with(Noise::Outage).every(10.0),
    small("scanner", Change::None).with(Noise::Scanner),
    small("cold cache", Change::None).with(Noise::ColdCache),
    small("removed route with 15 % of the traffic", always(Status(404))).on("/search"),
    small("moved route", always(Status(301))).on("/cart"),
    small("one request in 3 s", Change::None).every(3.0),
    small("one request a minute", Change::None).every(60.0),
    small("half of the users behind a proxy", Change::None).with_proxy(),
    small("a proxy, and a shared outage", Change::None).with(Noise::Outage).with_proxy(),
    small("a proxy, and stalls", Change::None).with(Noise::Stalls).with_proxy(),
    small("slow warm-up", Change::None).with(Noise::WarmUp),
    small("slow warm-up, 13 requests a second", Change::None).with(Noise::WarmUp).every(1.0 / 13.0),
    small("a client asks for fewer fields", Change::None).with(Noise::FewerFields).with_addresses(),
    small("many addresses, one request in 3 s", Change::None).with_addresses().every(3.0),
    Scenario {
        users: 30,
        ..small("30 users at their own addresses", Change::None).with_addresses()
    },
];

/// Releases of a smaller site that should be stopped, or raise a warning.
pub const SMALL_BAD: [Scenario; 23] = [
    small("half 500s", errors(0.5)),
    small("a tenth 500s", errors(0.1)),
    small("a tenth 500s, and a scanner", errors(0.1)).with(Noise::Scanner),
    small("a fifth hang", Change::Ends(0.2, Ending::Hung)),
    small("truncated body", always(Ending::BrokenBody)),
    small("rare route always 500", errors(1.0)).on("/checkout"),
    small("rare route always 500, many addresses", errors(1.0)).on("/checkout").with_addresses(),
    small("rare route 20 times slower", Change::Slow(1.0, 20.0)).on("/report"),
    small("login always 403", always(Status(403))).on("/login"),
    small("WebSocket closes at once", always(Ending::ClosedAtOnce)).on("/socket"),
    small("all 500, one request in 3 s", errors(1.0)).every(3.0),
    small("all 500, one request a minute", errors(1.0)).every(60.0),
    small("all 404", always(Status(404))),
    small("all 404, one request in 10 s", always(Status(404))).every(10.0),
    small("redirect loop, many addresses", always(Status(302))).with_addresses(),
    small("every answer takes 3 s", Change::Slow(1.0, 60.0)),
    small("no assets", always(Status(404))).on(ASSET),
    small("half 500s, only behind a proxy", errors(0.5)).with_proxy(),
    small("3 × latency, 13 requests a second", Change::Slow(1.0, 3.0)).every(1.0 / 13.0),
    small("3 × latency after a slow warm-up", Change::Slow(1.0, 3.0)).with(Noise::WarmUp),
    small("login loses its cookie", Change::LosesNames).on("/login").with_addresses(),
    small("search loses a JSON key", Change::LosesNames).on("/search").with_addresses(),
    small("search is called a quarter as often", Change::Skips(0.75)).on("/search"),
];
