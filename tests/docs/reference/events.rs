//! Generates the page of events from `EventKind` and the comments of its variants.

use std::collections::BTreeMap;

use swell_records::event::EventKind;

use super::text::{capitalized, code, documented_lines, table};
use crate::repository;

const INTRODUCTION: &str = "\
# Events

This page lists every kind of event that a cluster records, by the name that `swell events` and the
API show. Routine events are small steps and housekeeping, which `swell changes` leaves out.";

pub fn page() -> Vec<String> {
    let source = repository::read("src/model/records/src/event/kind.rs");
    let lines = documented_lines(&source);
    let mut by_noun: BTreeMap<&str, Vec<Vec<String>>> = BTreeMap::new();
    for kind in EventKind::ALL {
        let definition = format!("=> \"{kind}\"");
        let (_, meaning) = lines.iter().find(|(line, _)| line.contains(&definition)).unwrap();
        assert!(
            !meaning.is_empty(),
            "give `EventKind::{kind:?}` a doc comment that tells users what happened"
        );
        let (noun, _) = kind.as_str().split_once('.').unwrap();
        let routine = if kind.is_routine() { "yes" } else { "" };
        by_noun.entry(noun).or_default().push(vec![
            code(kind),
            meaning.clone(),
            routine.to_owned(),
        ]);
    }

    let mut blocks = vec![INTRODUCTION.to_owned()];
    for (noun, rows) in by_noun {
        blocks.extend([
            format!("## {}", capitalized(noun)),
            table(&["Kind", "Meaning", "Routine"], rows),
        ]);
    }
    blocks
}
