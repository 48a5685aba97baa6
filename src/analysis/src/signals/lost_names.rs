//! The signal for answers that have lost a JSON key or a cookie. It only pauses, because an
//! interface may change on purpose.

use std::collections::BTreeMap;

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    outline::Name,
    report::survey::Loss,
    route::Route,
    signal::{Case, Notes, Signal},
};

/// A client decides what it is answered, so fewer addresses prove nothing.
const ADDRESSES_MIN: u32 = 4;

/// Standard deviations that a loss needs at the end of a bake. It is high, because an answer may
/// have many optional keys.
const DEVIATIONS_MIN: f64 = 4.5;

/// The most names that a concern lists.
const NAMES_MAX: usize = 8;

pub(super) struct LostNames;

impl Signal for LostNames {
    fn budget(&self) -> f64 {
        0.03
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let mut concerns = BTreeMap::<Route, Concern>::new();
        for loss in case.report.surveyed.losses.0.iter().filter(|loss| !is_accepted(case, loss)) {
            let Some(found) = concern(case, loss, notes) else { continue };
            let concern = concerns.entry(loss.route).or_insert(found);
            if concern.lost.len() < NAMES_MAX {
                concern.lost.push(loss.name.clone());
            }
        }
        concerns.into_values().collect()
    }
}

/// One change, such as a renamed field, often shows on many routes. It is accepted for all of them.
fn is_accepted(case: &Case<'_>, loss: &Loss) -> bool {
    let covers = |name: &Name| *name == loss.name || loss.name.is_inside(name);
    case.accepted(Symptom::LostNames).any(|accepted| {
        accepted.route.as_deref() == Some(loss.route.as_str()) || accepted.lost.iter().any(covers)
    })
}

fn concern(case: &Case<'_>, loss: &Loss, notes: &mut Notes) -> Option<Concern> {
    // One address may not even prolong a bake.
    if loss.new_lacking < 2 {
        return None;
    }
    let new = Count::new(loss.new_lacking.into(), loss.new_lacking.into());
    let old_lacking = u64::from(loss.old_lacking);
    let old = Count::new(old_lacking, old_lacking + u64::from(loss.old_having));

    let names = case.report.surveyed.names as usize;
    let severity = if notes.proves(new.rate().evidence_above(old.rate(), 0.0), names) {
        Severity::Pause
    } else if new.rate().deviations_above(old.rate(), 0.0) >= DEVIATIONS_MIN {
        Severity::PauseAtEnd
    } else {
        return None;
    };
    (loss.new_lacking >= ADDRESSES_MIN)
        .then(|| Concern::new(Symptom::LostNames, severity, new, old).on(&loss.route))
}
