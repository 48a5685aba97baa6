//! Property tests over generated histories, in which instances die, probes fail, agents restart,
//! servers come and go, and the desired state changes. Every history must satisfy these properties:
//!
//! - In the end, exactly the desired instances run.
//! - A serving instance is not stopped before its successor is proven.
//! - No instance is stopped while a gateway may send requests to it.
//! - An instance that is to run beside the desired release stays in the routes while it answers.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Happens {
    /// The number of a release, whether it has a worker, and what is to run beside it.
    Desired(Option<(u64, bool, Earlier)>),
    /// Changes only the release that runs beside the desired one.
    Beside(Earlier),
    /// The release of a warm instance is desired again.
    GoesBack(Earlier),
    /// The secrets of kept instances have changed.
    SecretRevoked,
    RestartAsked,
    /// Changes the number of instances of `api`.
    Scaled(u32),
    Broken(u64),
    Mended,
    Dies(usize),
    IsKilled(usize),
    Hangs(usize),
    Applies,
    TimePasses,
    /// Enough time passes for a switch.
    MuchTimePasses,
    AgentRestarts,
    ServersGo,
    ServersReturn,
}

/// An index into the journal's instances. It selects the release of that instance, if there is one.
type Earlier = Option<usize>;

fn earlier() -> impl Strategy<Value = Earlier> {
    proptest::option::weighted(0.7, 0..3_usize)
}

/// Makes release `number` the desired one. The number determines the release's services, so they
/// never change.
fn desire(world: &mut World, number: u64, earlier: Earlier) {
    let release = match number % 2 == 1 {
        true if number > 5 => release_with_two_in_place(number),
        with_worker => release(number, with_worker),
    };
    let earlier = earlier
        .and_then(|index| world.journal.instances.get(index))
        .map(|instance| instance.release.number);
    let release = earlier.filter(|earlier| *earlier != number).into_iter().fold(release, beside);
    let count = world.desired.release().map_or(1, apis);
    world.desire(Desired::Release(Box::new(release)));
    world.scale(count);
}

fn apis(release: &DesiredRelease) -> u32 {
    release.services[&"api".parse().unwrap()].count
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        3 => proptest::option::weighted(0.9, (1..5_u64, any::<bool>(), earlier())).prop_map(Happens::Desired),
        1 => earlier().prop_map(Happens::Beside),
        2 => earlier().prop_map(Happens::GoesBack),
        1 => prop_oneof![Just(Happens::SecretRevoked), Just(Happens::RestartAsked)],
        3 => (1..4_u32).prop_map(Happens::Scaled),
        2 => Just(Happens::MuchTimePasses),
        1 => (2..10_u64).prop_map(Happens::Broken),
        1 => Just(Happens::Mended),
        1 => (0..4_usize).prop_map(Happens::Dies),
        1 => (0..4_usize).prop_map(Happens::IsKilled),
        1 => (0..4_usize).prop_map(Happens::Hangs),
        4 => Just(Happens::Applies),
        6 => Just(Happens::TimePasses),
        1 => Just(Happens::AgentRestarts),
        1 => Just(Happens::ServersGo),
        1 => Just(Happens::ServersReturn),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, ..ProptestConfig::default() })]

    #[test]
    fn target_runs_what_is_desired_after_any_history(history in proptest::collection::vec(happens(), 0..60)) {
        let mut world = World::new();
        for event in history {
            match event {
                Happens::Desired(None) => world.desire(Desired::Nothing),
                Happens::Desired(Some((number, with_worker, earlier))) => {
                    desire(&mut world, number * 2 + u64::from(with_worker), earlier);
                }
                Happens::Beside(earlier) => {
                    let number = world.desired.release().map(|release| release.release.number);
                    if let Some(number) = number { desire(&mut world, number, earlier) }
                }
                Happens::GoesBack(earlier) => {
                    let warm = world.journal.instances.iter().find(|instance| instance.role == Role::Warm);
                    if let Some(number) = warm.map(|warm| warm.release.number) { desire(&mut world, number, earlier) }
                }
                Happens::Scaled(count) => world.scale(count),
                Happens::SecretRevoked => {
                    world.journal.instances.iter_mut().for_each(|instance| instance.is_outdated |= instance.is_kept());
                }
                Happens::RestartAsked => world.journal.begin_restart(1),
                Happens::MuchTimePasses => for _ in 0..8 {
                    world.complete_pending();
                    if let Some(at) = world.reconcile() { world.now = at }
                },
                Happens::Broken(number) => drop(world.broken.insert(number)),
                Happens::Mended => world.mend(),
                Happens::Dies(index) => {
                    let id = world.journal.instances.get(index).map(|instance| instance.id);
                    if let Some(id) = id { world.die(id) }
                }
                Happens::IsKilled(index) => {
                    let id = world.journal.instances.get(index).map(|instance| instance.id);
                    if let Some(id) = id { world.kill(id) }
                }
                Happens::Hangs(index) => world.undead.extend(world.journal.instances.get(index).map(|instance| instance.id)),
                Happens::Applies => world.complete_pending(),
                Happens::TimePasses => {
                    if let Some(at) = world.reconcile() { world.now = at }
                }
                Happens::AgentRestarts => world.restart_agent(),
                Happens::ServersGo => world.has_server = false,
                Happens::ServersReturn => world.has_server = true,
            }
            world.reconcile();
            world.check();
        }
        world.mend();
        world.rest();
        match world.desired.clone() {
            Desired::Unknown => prop_assert!(world.journal.instances.is_empty()),
            Desired::Nothing => {
                prop_assert!(world.journal.instances.is_empty());
                prop_assert_eq!(progress(&world.view()).0, Progress::Stopped);
                prop_assert!(world.on_disk.is_empty(), "{:?}", world.on_disk);
            }
            Desired::Release(release) => {
                prop_assert_eq!(progress(&world.view()).0, Progress::Healthy, "{:#?}", world.journal);
                prop_assert!(is_serving(&world.view()));
                let (warm, running): (Vec<_>, Vec<_>) = world.journal.instances.iter().partition(|instance| instance.role == Role::Warm);
                prop_assert!(warm.len() <= 2 * 3 && warm.iter().all(|warm| warm.is_kept_by(&release) && world.is_routable(warm)));
                prop_assert_eq!(running.len() + 1, release.services.len() + apis(&release) as usize);
                prop_assert!(running.iter().all(|instance| instance.is_of(&release)));
                prop_assert!(world.on_disk.len() <= 3 + 1);
            }
        }
    }
}
