//! Applies changes of flags.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    event::{DataKey, EventKind},
    flag::{FLAGS_WITHHELD, Flag, FlagAction, FlagEdit, FlagSet, FlagValues, OFF, ON},
    rejection::RuleError,
    tables::{Record, SCAN_RECORDS_MAX, Scan, Tables},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName},
    subject::Subject,
    units::BasisPoints,
};

use crate::context::{Context, invalid};

const VARIANTS_MAX: usize = 20;
/// The longest name of a variant or a user, in bytes.
const TEXT_BYTES_MAX: usize = 200;
/// The maximum size in bytes of all flags of a deployment, because every change sends them all to
/// each target. The undo history has the same limit.
const SET_BYTES_MAX: usize = 64 << 10;
const UNDO_MAX: usize = 50;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &FlagAction,
) -> Result<Subject, RuleError> {
    let FlagAction { environment, pipeline, name, edit, why } = action;
    context.environment(environment)?;
    context.pipeline(pipeline)?;
    let empty = FlagSet::empty(environment, pipeline);
    let subject = Subject::Environment(environment.clone());
    let mut set = context.tables.get(&empty.key())?.unwrap_or(empty);
    let before = set.values.flags.remove(name);
    let after = match edit {
        FlagEdit::Set { shares, users, unlisted } => {
            Some(edited(before.clone(), shares, users, unlisted)?)
        }
        FlagEdit::Remove if before.is_none() => {
            return Err(invalid("flag", format!("{pipeline} has no flag {name} in {environment}")));
        }
        FlagEdit::Remove => None,
        FlagEdit::Undo => {
            let last = set.undo.iter().rposition(|(changed, _)| changed == name);
            set.undo
                .remove(last.ok_or_else(|| {
                    invalid("flag", format!("no change of {name} is left to undo"))
                })?)
                .1
        }
    };

    if *edit != FlagEdit::Undo {
        // After a restore, the targets may have another value than the state.
        if after == before && set.values.revision != FLAGS_WITHHELD {
            return Ok(subject);
        }
        set.undo.push((name.clone(), before.clone()));
    }

    let text = |flag: &Option<Flag>| flag.as_ref().map_or("absent".to_owned(), Flag::to_string);
    let event =
        context.event(subject.clone(), EventKind::FlagChanged).moved(text(&before), text(&after));
    event.data(DataKey::Pipeline, pipeline).data(DataKey::Flag, name).why_given(why.as_ref());
    set.changed.remove(name);
    if let Some(flag) = after {
        set.values.flags.insert(name.clone(), flag);
        set.changed.insert(name.clone(), (context.principal.clone(), context.at));
    }
    if size(&set.values) > SET_BYTES_MAX {
        return Err(invalid(
            "flag",
            "the flags of a deployment can have up to 64 KiB; remove flags or listed users",
        ));
    }

    while set.undo.len() > UNDO_MAX || set.undo.len() > 1 && size(&set.undo) > SET_BYTES_MAX {
        set.undo.remove(0);
    }
    set.values.revision = context.index;
    context.tables.put(&set)?;
    super::watch::note_change(context, action)?;
    Ok(subject)
}

fn size(value: &impl serde::Serialize) -> usize {
    rmp_serde::to_vec_named(value).map_or(usize::MAX, |bytes| bytes.len())
}

fn edited(
    before: Option<Flag>,
    shares: &BTreeMap<String, BasisPoints>,
    users: &BTreeMap<String, String>,
    unlisted: &BTreeSet<String>,
) -> Result<Flag, RuleError> {
    let is_text = |text: &String| {
        (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
    };
    if shares.len() > VARIANTS_MAX || !shares.keys().chain(users.keys()).all(is_text) {
        return Err(invalid(
            "flag",
            format!(
                "a flag can have up to {VARIANTS_MAX} variants, and names of 1 to \
                 {TEXT_BYTES_MAX} printable bytes"
            ),
        ));
    }

    let mut flag = before.unwrap_or_else(|| {
        let shares = [(ON.to_owned(), BasisPoints(0)), (OFF.to_owned(), BasisPoints::ALL)].into();
        Flag { shares, buckets: vec![(OFF.to_owned(), BasisPoints::ALL.0)], users: BTreeMap::new() }
    });
    if !shares.is_empty() {
        if shares.values().map(|share| u64::from(share.0)).sum::<u64>()
            != u64::from(BasisPoints::ALL.0)
        {
            return Err(invalid("variants", "their shares must add up to 100%"));
        }
        flag.set_shares(shares);
    }

    if let Some(variant) = users.values().find(|variant| !flag.shares.contains_key(*variant)) {
        let known: Vec<&str> = flag.shares.keys().map(String::as_str).collect();
        return Err(invalid(
            "users",
            format!("the flag has no variant `{variant:.200}`, only {}", known.join(", ")),
        ));
    }

    flag.users.retain(|user, _| !unlisted.contains(user));
    flag.users.extend(users.clone());
    Ok(flag)
}

/// Moves the flags of a renamed pipeline or environment, or empties those of a removed one.
/// `new_place` returns `None` for an unaffected deployment, and `Some(None)` for a removed one.
pub(crate) fn relocate<T: Tables>(
    context: &mut Context<'_, T>,
    new_place: impl Fn(&FlagValues) -> Option<Option<(EnvironmentName, PipelineName)>>,
) -> Result<(), RuleError> {
    for set in context.tables.scan::<FlagSet>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let Some(place) = new_place(&set.values) else { continue };
        let mut empty = FlagSet::empty(&set.values.environment, &set.values.pipeline);
        empty.values.revision = context.index;
        context.tables.put(&empty)?;
        if let Some((environment, pipeline)) = place {
            let values = FlagValues {
                environment,
                pipeline,
                revision: context.index,
                flags: set.values.flags,
            };
            context.tables.put(&FlagSet { values, ..set })?;
        }
    }
    Ok(())
}
