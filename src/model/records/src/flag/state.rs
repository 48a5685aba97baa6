//! Feature flags, and the choice of the variant that each user gets.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, FlagName, PipelineName},
    principal::Principal,
    units::{BasisPoints, Timestamp},
};

use crate::tables::{Key, Record, Table, key};

/// The variant of a boolean flag that services read as true.
pub const ON: &str = "on";
/// The variant of a boolean flag that services read as false.
pub const OFF: &str = "off";
/// Users are hashed into one bucket for each basis point.
const BUCKETS: u32 = BasisPoints::ALL.0;

/// A boolean, or a choice between named variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flag {
    /// The variants, each with its share of the users. The shares add up to 100%.
    pub shares: BTreeMap<String, BasisPoints>,
    /// The assignment of buckets to variants, as consecutive runs: each entry has a variant and its
    /// number of buckets. A change reassigns as few buckets as possible.
    pub buckets: Vec<(String, u32)>,
    /// Users who get a fixed variant, regardless of their bucket.
    pub users: BTreeMap<String, String>,
}

/// The variant that a user gets, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evaluation<'f> {
    pub variant: &'f str,
    /// The reason as OpenFeature names it: `STATIC`, `TARGETING_MATCH` or `SPLIT`.
    pub reason: &'static str,
}

impl Flag {
    /// Whether its variants are `on` and `off`, so that its value is a boolean.
    pub fn is_boolean(&self) -> bool {
        self.shares.keys().eq([OFF, ON])
    }

    /// The variant of `user` for the flag `name`. None where the answer depends on a user and none
    /// is given.
    ///
    /// The bucket is the first eight bytes of the SHA-256 of the name, a zero byte and the user,
    /// modulo 10,000.
    pub fn evaluate(&self, name: &FlagName, user: Option<&str>) -> Option<Evaluation<'_>> {
        if let Some(variant) = user.and_then(|user| self.users.get(user)) {
            return Some(Evaluation { variant, reason: "TARGETING_MATCH" });
        }
        if let [(variant, _)] = self.buckets.as_slice() {
            return Some(Evaluation { variant, reason: "STATIC" });
        }

        let hash = Digest::of(format!("{name}\0{}", user?).as_bytes());
        let bucket = (u64::from_be_bytes(std::array::from_fn(|byte| hash.0[byte]))
            % u64::from(BUCKETS)) as u32;
        let mut end = 0;
        let (variant, _) = self.buckets.iter().find(|(_, count)| {
            end += count;
            bucket < end
        })?;
        Some(Evaluation { variant, reason: "SPLIT" })
    }

    /// Gives the variants new shares, which must add up to 100%. Users move only from a variant
    /// that shrinks to a variant that grows.
    pub fn set_shares(&mut self, shares: &BTreeMap<String, BasisPoints>) {
        let mut owners: Vec<Option<&String>> = self
            .buckets
            .iter()
            .flat_map(|(variant, count)| std::iter::repeat_n(Some(variant), *count as usize))
            .collect();
        owners.resize(BUCKETS as usize, None);

        let mut missing: BTreeMap<&String, u32> =
            shares.iter().map(|(variant, share)| (variant, share.0)).collect();
        // `off` keeps its last buckets and the other variants keep their first, so that a given
        // share of `on` always has the same users.
        let (off, others): (Vec<usize>, Vec<usize>) =
            (0..owners.len()).partition(|bucket| owners[*bucket].is_some_and(|owner| owner == OFF));
        for bucket in off.into_iter().rev().chain(others) {
            match owners[bucket]
                .and_then(|owner| missing.get_mut(owner))
                .filter(|count| **count > 0)
            {
                Some(count) => *count -= 1,
                None => owners[bucket] = None,
            }
        }

        let mut growing = missing
            .into_iter()
            .rev()
            .flat_map(|(variant, count)| std::iter::repeat_n(variant, count as usize));
        let owners: Vec<&String> =
            owners.into_iter().filter_map(|owner| owner.or_else(|| growing.next())).collect();
        self.buckets = owners
            .chunk_by(|one, next| one == next)
            .map(|run| (run[0].clone(), run.len() as u32))
            .collect();
        self.users.retain(|_, variant| shares.contains_key(variant));
        self.shares.clone_from(shares);
    }
}

/// Writes `on for 10%`, or `a 50%, b 50%`, and the number of listed users.
impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.buckets.as_slice() {
            [(only, _)] => f.write_str(only)?,
            _ if self.is_boolean() => write!(f, "on for {}", self.shares[ON])?,
            _ => f.write_str(
                &self
                    .shares
                    .iter()
                    .map(|(name, share)| format!("{name} {share}"))
                    .collect::<Vec<_>>()
                    .join(", "),
            )?,
        }

        match self.users.len() {
            0 => Ok(()),
            1 => f.write_str(", with 1 listed user"),
            count => write!(f, ", with {count} listed users"),
        }
    }
}

/// The revision of restored flags. Agents are not sent those, because theirs may be newer.
pub const FLAGS_WITHHELD: u64 = 0;

/// The flags of one deployment, as agents get them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagValues {
    pub environment: EnvironmentName,
    pub pipeline: PipelineName,
    pub flags: BTreeMap<FlagName, Flag>,
    /// The log index of the last change.
    pub revision: u64,
}

/// The flags of one deployment with their history. The record is emptied but never deleted, so that
/// an agent that was disconnected learns of every removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlagSet {
    pub values: FlagValues,
    /// Who changed each flag last, and when.
    pub changed: BTreeMap<FlagName, (Principal, Timestamp)>,
    /// The previous value of the flag for each recent change, oldest first. None if the change
    /// created the flag.
    pub undo: Vec<(FlagName, Option<Flag>)>,
}

impl FlagSet {
    /// The set of a deployment that has no flags.
    pub fn empty(environment: &EnvironmentName, pipeline: &PipelineName) -> Self {
        let values = FlagValues {
            environment: environment.clone(),
            pipeline: pipeline.clone(),
            flags: BTreeMap::new(),
            revision: 0,
        };
        Self { values, changed: BTreeMap::new(), undo: Vec::new() }
    }
}

/// A change of one flag: `flag.changed`. Proposed by people. In a protected environment, only
/// operators may change flags.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FlagAction {
    pub environment: EnvironmentName,
    pub pipeline: PipelineName,
    pub name: FlagName,
    pub edit: FlagEdit,
    pub why: Option<String>,
}

/// The ways in which a flag changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FlagEdit {
    /// Creates the flag or changes it. A new flag without `shares` is off.
    Set {
        /// The new shares of the variants. An empty map keeps the current shares.
        shares: BTreeMap<String, BasisPoints>,
        /// Users to list, each with a variant.
        users: BTreeMap<String, String>,
        /// Users who get their bucket's variant again.
        unlisted: BTreeSet<String>,
    },
    Remove,
    /// Undoes the flag's last change that has not been undone yet.
    Undo,
}

impl Record for FlagSet {
    const TABLE: Table = Table::Flags;

    fn key(&self) -> Key {
        key(self.values.environment.as_str()).then(self.values.pipeline.as_str())
    }
}
