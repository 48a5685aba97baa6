//! Generated histories: instances die, probes fail, agents restart, servers go away and come back, and what is desired changes. Whatever
//! happened, in the end just what is desired runs; what serves is not stopped before its successor is proven; and nothing is stopped that
//! a gateway may send requests to.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Happens {
    Desired(Option<(u64, bool)>),
    Broken(u64),
    Mended,
    Dies(usize),
    IsKilled(usize),
    Hangs(usize),
    Obeys,
    TimePasses,
    AgentRestarts,
    ServersGo,
    ServersReturn,
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        3 => proptest::option::weighted(0.9, (1..5_u64, any::<bool>())).prop_map(Happens::Desired),
        1 => (2..10_u64).prop_map(Happens::Broken),
        1 => Just(Happens::Mended),
        1 => (0..4_usize).prop_map(Happens::Dies),
        1 => (0..4_usize).prop_map(Happens::IsKilled),
        1 => (0..4_usize).prop_map(Happens::Hangs),
        4 => Just(Happens::Obeys),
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
                // A release never changes: whether it has a worker is part of its number.
                Happens::Desired(Some((number, with_worker))) => {
                    let number = number * 2 + u64::from(with_worker);
                    let release = match with_worker {
                        true if number > 5 => release_with_two_in_place(number),
                        _ => release(number, with_worker),
                    };
                    world.desire(Desired::Release(Box::new(release)));
                }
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
                Happens::Obeys => world.obey(),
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
                let running: Vec<_> = world.journal.instances.iter().map(|instance| &instance.service).collect();
                prop_assert_eq!(running.len(), release.services.len());
                prop_assert!(world.journal.instances.iter().all(|instance| instance.release == release.release));
                prop_assert!(world.on_disk.len() <= 3 + 1);
            }
        }
    }
}
