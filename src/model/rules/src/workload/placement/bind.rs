//! Places a service with `data`. Its instances run on their bound targets or not at all. These
//! rules add bindings, but never replace one: only a person's move does that.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{Target, cordoned_of, existing_of},
    placement::{Absence, BoundData, Counts, Shortfall},
    tables::{ReadTables, TablesError, key},
};

use super::{pool::Pool, spread::Spread};

/// Binds targets until a counted service has enough, and returns the targets of its instances.
/// Targets in `preferred` are bound before others, in that order.
pub(super) fn counted(
    data: &mut BoundData,
    pool: &Pool,
    eligible: &RoaringBitmap,
    preferred: &[RoaringBitmap],
    spread: &Spread<'_>,
) -> RoaringBitmap {
    let bound = data.targets();
    let ordered: RoaringBitmap = data.order.iter().copied().collect();

    let mut chosen = Counts::each(&ordered, 1);
    if bound.is_empty() || is_present(&data.owners(), pool, eligible) {
        let ready = pool.ready(eligible) - &data.vacated;
        let mut offers = Vec::new();
        let vacated = pool.ready(eligible) & &data.vacated;
        for candidates in [&bound & eligible, ready, vacated] {
            offers.extend(preferred.iter().map(|first| Counts::each(&(first & &candidates), 1)));
            offers.push(Counts::each(&candidates, 1));
        }
        spread.fill(&mut chosen, &offers);
    }
    if chosen.is_empty() {
        // The service had no count before, and waits for one of its targets to return.
        return bound.iter().take(spread.wanted as usize).collect();
    }

    let added = chosen.targets() - ordered;
    data.order.extend(&added & &bound);
    data.order.extend(&added - &bound);
    data.bind_vacated(&added);
    data.bind(&added);
    data.order.iter().copied().take(spread.wanted as usize).collect()
}

/// Whether a release changes which targets a service asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selector {
    Same,
    /// Releases with different demands may run.
    Changing,
    /// One demand is left, which was not the only one before.
    Changed,
}

/// Binds the targets of a service without a count, and returns the targets of its instances.
///
/// Data that lives on one target stays on that one, because users of a second instance would find
/// it empty. A service that already has several targets follows its selector to new ones.
pub(super) fn uncounted<T: ReadTables>(
    tables: &T,
    data: &mut BoundData,
    pool: &Pool,
    eligible: &RoaringBitmap,
    selector: Selector,
) -> Result<RoaringBitmap, TablesError> {
    let bound = data.targets();
    if bound.is_empty() || bound.len() > 1 && is_present(&bound, pool, eligible) {
        data.bind(&(eligible - &pool.lost));
    }

    let bound = data.targets();
    let staying = &pool.members - &pool.leaving;
    let drained = cordoned_of(tables, &(&bound - staying))?;
    let selected = (&bound & eligible) | drained;
    if selector != Selector::Same && !selected.is_empty() {
        if selector == Selector::Changed {
            // Their data falls behind from now on, so they must never stand in for the others.
            data.unbind(&(bound - &selected));
        }
        return Ok(selected);
    }
    let existing = existing_of(tables, &bound)?;
    Ok(if existing.is_empty() { bound } else { existing })
}

/// Whether some of the data can be served now. Otherwise a further instance would stand in for it.
fn is_present(bound: &RoaringBitmap, pool: &Pool, eligible: &RoaringBitmap) -> bool {
    !(bound & eligible).is_disjoint(&pool.connected)
}

/// Explains the first of the `bound` targets that cannot run its instance, if there is one.
pub(super) fn absence<T: ReadTables>(
    tables: &T,
    bound: &RoaringBitmap,
    pool: &Pool,
    eligible: &RoaringBitmap,
) -> Result<Option<Shortfall>, TablesError> {
    let Some(index) = (bound - eligible).min().or((bound & &pool.lost).min()) else {
        return Ok(None);
    };
    let Some(target) = tables.get::<Target>(&key(index))? else {
        return Ok(Some(Shortfall::DataRemoved));
    };

    let absence = if target.is_drained {
        Absence::Drained
    } else if eligible.contains(index) {
        Absence::Lost
    } else {
        Absence::NotSelected
    };
    Ok(Some(Shortfall::DataAway { target: target.info.name, absence }))
}
