//! A split that is on trial at this gateway. It assigns users to arms, and feeds their outcomes to
//! a recorder and a fuse. The verdict is reached elsewhere.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use hyper::HeaderMap;
use parking_lot::Mutex;
use swell_analysis::{
    Arm, Class, Ending, Familiarity, Floods, Fuse, Observation, Recorder, Route, Shares, Source,
    Sources, Survey, User, Weight,
};
use swell_records::rollout::Split;
use swell_system::clock::unix_ms;
use swell_values::{ids::RolloutId, service::ServiceKey, units::Millis};
use swell_wire::routing::{
    measurement::AssetCounts,
    traffic::{TrialAssets, TrialReport},
};
use tokio::sync::Notify;

use super::{
    inspection::Inspection,
    visitor::{IdSource, Visitor},
};
use crate::{
    clock,
    instances::pools::Wanted,
    telemetry::measure::{Meters, ReleaseMeter, unix_second},
};

/// How much of the old release's recent traffic serves as the baseline of a bake.
const BASELINE: Millis = Millis::from_secs(300);

/// How many times as long a request may wait during the warm-up, before it counts as hung.
const WARM_UP_SLACK: u64 = 3;

/// The instances and the trial that a request belongs to.
#[derive(Debug)]
pub struct Assignment {
    pub wanted: Wanted,
    /// The trial in which the request's outcome counts, and the request's user in that trial.
    pub judged: Option<(Arc<LiveTrial>, User)>,
}

/// One version of a service's trial. The next version inherits the fuse, the recorder and the
/// survey if they still apply.
#[derive(Debug)]
pub struct LiveTrial {
    service: ServiceKey,
    rollout: RolloutId,
    round: u32,
    region: Option<String>,
    shares: Shares,
    salt: [u8; 16],
    preview_token: String,
    id_source: IdSource,
    bake: Option<Arc<Bake>>,
    survey: Arc<Mutex<Survey>>,
    fuse: Arc<SharedFuse>,
    /// Whether outcomes count toward the fuse. A blown fuse stays blown either way.
    is_fuse_active: bool,
    /// The load on the new release. A flood's backlog can outlast its bake, so bakes share this.
    floods: Arc<Mutex<Floods>>,
    /// The old release's meter, whose profile is the standard for both releases.
    old: Arc<ReleaseMeter>,
    /// Those from before the trial, so that a stranger cannot become one by looking for the canary.
    main_clients: Sources,
    old_assets: AssetMeter,
    new_assets: AssetMeter,
}

/// A release's requests for assets since the trial began.
#[derive(Debug, Clone)]
struct AssetMeter {
    meter: Arc<ReleaseMeter>,
    at_start: AssetCounts,
}

impl AssetMeter {
    fn start(meter: Arc<ReleaseMeter>) -> Self {
        Self { at_start: meter.judged_assets(), meter }
    }

    fn read(&self) -> AssetCounts {
        self.meter.judged_assets().since(self.at_start)
    }
}

/// The measurements at one weight.
#[derive(Debug)]
struct Bake {
    first_round: u32,
    began: Instant,
    warm_up: Millis,
    recorder: Mutex<Recorder>,
}

/// A fuse that needs no lock as long as the new release's requests succeed.
#[derive(Debug)]
struct SharedFuse {
    fuse: Mutex<Fuse>,
    /// Whether the new release's latest request failed.
    is_failing: AtomicBool,
    is_blown: AtomicBool,
    on_blown: Arc<Notify>,
}

impl LiveTrial {
    /// The trial of `split` at a gateway in `region`; `None` unless the split is on trial. `before`
    /// is the version that it replaces.
    pub fn of(
        service: &ServiceKey,
        split: &Split,
        region: &str,
        before: Option<&Self>,
        meters: &Meters,
    ) -> Option<Self> {
        let preview_token = split.preview_token()?;
        let here = split.at_gateway(region);
        let before = before.filter(|before| before.rollout == split.rollout);
        let bake = here.round.map(|round| {
            before
                .and_then(|before| before.continued_bake(round.first, here.shares, split.rounds))
                .unwrap_or_else(|| {
                    let baseline = meters.of(service, &split.old).recent(BASELINE);
                    let recorder = Recorder::new(
                        here.shares,
                        round.limits,
                        round.warm_up.0,
                        baseline,
                        unix_ms(),
                    );
                    Arc::new(Bake {
                        first_round: round.first,
                        began: Instant::now(),
                        warm_up: round.warm_up,
                        recorder: Mutex::new(recorder),
                    })
                })
        });

        // A pause takes the users off the new release. Counting then starts again, because a person
        // may remove the cause.
        let continued = before.filter(|before| before.shares.weight <= here.shares.weight);
        let survey = continued.map(|before| Arc::clone(&before.survey)).unwrap_or_default();

        let has_both_arms = Weight::ZERO < here.shares.weight && here.shares.weight < Weight::ALL;
        Some(Self {
            service: service.clone(),
            rollout: split.rollout,
            round: split.rounds,
            region: here.region.map(str::to_owned),
            shares: here.shares,
            salt: split.salt(),
            preview_token,
            id_source: IdSource::of(split.sticky.as_ref()),
            bake,
            survey,
            fuse: before.map_or_else(|| SharedFuse::new(meters), |before| Arc::clone(&before.fuse)),
            is_fuse_active: split.has_fuse && !split.is_irreversible && has_both_arms,
            floods: before.map(|before| Arc::clone(&before.floods)).unwrap_or_default(),
            old: meters.of(service, &split.old),
            main_clients: match before {
                Some(before) => before.main_clients,
                None => meters.of(service, &split.old).main_clients(),
            },
            old_assets: match before {
                Some(before) => before.old_assets.clone(),
                None => AssetMeter::start(meters.of(service, &split.old)),
            },
            new_assets: match before {
                Some(before) => before.new_assets.clone(),
                None => AssetMeter::start(meters.of(service, &split.new)),
            },
        })
    }

    /// Returns this version's bake, advanced to `round`, if the next version continues the same
    /// bake.
    fn continued_bake(&self, first_round: u32, shares: Shares, round: u32) -> Option<Arc<Bake>> {
        // A recorder derives each user's arm from the shares that it began with.
        let bake = self
            .bake
            .as_ref()
            .filter(|bake| bake.first_round == first_round && self.shares == shares)?;
        if self.round != round {
            bake.recorder.lock().next_round();
        }
        Some(Arc::clone(bake))
    }

    /// Decides where a request goes. Returns its user too, if its outcome counts.
    pub fn assign(&self, visitor: &mut Visitor, headers: &HeaderMap) -> (Wanted, Option<User>) {
        if visitor.is_tester(&self.preview_token) {
            return (Wanted::Preview, None);
        }
        if self.is_fuse_blown() {
            // The old release's answers must not be credited to the new arm.
            return (Wanted::Old, None);
        }
        let user = visitor.user(&self.id_source, &self.salt, headers);
        (Wanted::Arm(self.shares.arm(user)), Some(user))
    }

    /// Whether `user` is assigned to the new release.
    pub fn is_new(&self, user: User) -> bool {
        self.shares.arm(user) == Arm::New
    }

    /// Whether a request has waited far longer than the old release takes for its route.
    pub fn is_hung(&self, shape: &Route, wait_us: u64) -> bool {
        let bake = self.bake.as_ref();
        let is_cold = bake.is_some_and(|bake| bake.began.elapsed() < bake.warm_up.as_duration());
        // With all users on the new release, hangs only start a withdrawal, which must not wait.
        let has_slack = is_cold && self.shares.weight < Weight::ALL;
        self.old.is_hung(shape, if has_slack { wait_us / WARM_UP_SLACK } else { wait_us })
    }

    /// Begins to inspect an answer whose `headers` have come, if it is sampled.
    pub fn inspect(
        &self,
        user: User,
        seen: &Observation<'_>,
        headers: &HeaderMap,
    ) -> Option<Inspection> {
        let familiarity = self.old.familiarity(seen);
        let arm = self.shares.arm(user);
        let ticket = self.survey.lock().ticket(arm, seen, &familiarity, unix_second())?;
        Some(Inspection::begin(Arc::clone(&self.survey), ticket, headers))
    }

    /// Records an exchange for the fuse, and for the judge if a round is running. `familiarity`
    /// comes from the release that handled the exchange.
    pub fn record(
        &self,
        user: User,
        seen: &Observation<'_>,
        mut familiarity: Familiarity,
        now_ms: u64,
    ) {
        let own_route = familiarity.route;
        if self.is_new(user) {
            let has_many_sources = familiarity.has_many_sources;
            familiarity = self.old.familiarity(seen);
            familiarity.has_many_sources |= has_many_sources;
        }
        familiarity.is_main_client = self.main_clients.contains(seen.source);

        let waited = Duration::from_micros(seen.latency_us.unwrap_or_default());
        self.note_load(user, seen.source, waited);

        if let Some(bake) = &self.bake {
            bake.recorder.lock().observe(user, seen, &familiarity, now_ms);
            self.survey.lock().observe(user, self.shares.weight, seen, &familiarity, own_route);
        }
        if self.is_fuse_active {
            self.record_for_fuse(user, seen, &familiarity);
        }
    }

    /// Notes that a request has waited, at an instance or for its turn in the gateway.
    pub fn note_load(&self, user: User, source: Source, waited: Duration) {
        if !self.is_new(user) {
            return;
        }
        // Among a few addresses, one of them often has most of the load.
        let is_usual = || self.main_clients.contains(source) || !self.old.has_many_sources();
        self.floods.lock().note(source, waited.as_millis() as u64, clock::now_ms(), is_usual);
    }

    /// Whether a flood may have affected the new release within the last `period`.
    fn was_flooded_within(&self, period: Duration) -> bool {
        let since_ms = clock::now_ms().saturating_sub(period.as_millis() as u64);
        self.floods.lock().has_effect_since(since_ms)
    }

    fn record_for_fuse(&self, user: User, seen: &Observation<'_>, familiarity: &Familiarity) {
        // These show neither that a release works, nor that it is plainly broken.
        if familiarity.is_stray
            || seen.is_late
            || matches!(seen.ending, Ending::Abandoned | Ending::Hung)
        {
            return;
        }

        let is_new = self.is_new(user);
        let failed = familiarity.class_of(seen.ending) == Class::Failed;
        // A blown fuse is final. Under a flood the judge decides, since it can repeat the bake.
        if is_new && failed && self.was_flooded_within(Duration::ZERO) {
            return;
        }

        let is_pooled = failed && familiarity.has_many_sources;
        let witness = if is_pooled { User(seen.source.0.into()) } else { user };
        if self.fuse.record(witness, is_new, failed) {
            let service = &self.service;
            let rollout = self.rollout;
            tracing::warn!(%service, %rollout, "fuse blown: the new release fails every request, sending all users to the old one");
        }
    }

    /// Whether the fuse is blown, so that this gateway sends no more users to the new release.
    pub fn is_fuse_blown(&self) -> bool {
        self.fuse.is_blown.load(Relaxed)
    }

    /// Everything measured so far.
    pub fn report(&self) -> TrialReport {
        let bake = self.bake.as_deref();
        let mut report = bake.map(|bake| bake.recorder.lock().report()).unwrap_or_default();
        report.is_flooded = bake.is_some_and(|bake| self.was_flooded_within(bake.began.elapsed()));
        if bake.is_some() {
            self.survey.lock().add_to(&mut report);
        }
        TrialReport {
            service: self.service.clone(),
            rollout: self.rollout,
            round: self.round,
            region: self.region.clone(),
            watched: Millis(
                bake.map_or(0, |bake| (bake.began.elapsed().as_millis() as u64).max(1)),
            ),
            is_fuse_blown: self.is_fuse_blown(),
            assets: TrialAssets { old: self.old_assets.read(), new: self.new_assets.read() },
            report,
        }
    }
}

impl SharedFuse {
    fn new(meters: &Meters) -> Arc<Self> {
        let on_blown = Arc::clone(&meters.fuse_blown);
        Arc::new(Self {
            fuse: Mutex::default(),
            is_failing: false.into(),
            is_blown: false.into(),
            on_blown,
        })
    }

    /// Returns whether this request blew the fuse.
    fn record(&self, user: User, is_new: bool, failed: bool) -> bool {
        if !(self.is_failing.load(Relaxed) || is_new && failed) {
            return false;
        }
        let mut fuse = self.fuse.lock();
        fuse.record(user, is_new, failed);
        if is_new {
            self.is_failing.store(failed, Relaxed);
        }
        let blows = fuse.is_blown() && !self.is_blown.swap(true, Relaxed);
        if blows {
            self.on_blown.notify_one();
        }
        blows
    }
}
