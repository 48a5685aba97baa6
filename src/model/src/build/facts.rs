//! All that an attempt learns beside its outcome, on its way from the runner to the build's record
//! and its provenance. Knows nothing of how any of it is found out.

use serde::{Deserialize, Serialize};

use super::cache::CacheOutcome;
use super::{egress::EgressLedger, test_results::TestSummary};
use crate::digest::Digest;

/// Findings of one attempt, as its runner reports them. They stay small: large things are content.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttemptFacts {
    /// None unless `[test]` ran and names reports.
    pub tests: Option<TestSummary>,
    /// Connections of all its phases to the outside.
    pub egress: EgressLedger,
    /// The image that its phases ran in. None for the runner's own system.
    pub image: Option<Digest>,
    /// Digest of the bill of materials in its artifact.
    pub sbom: Option<Digest>,
    /// One for each `[[cache]]`, in the order of the file.
    pub caches: Vec<CacheOutcome>,
}

impl AttemptFacts {
    /// Cuts each part to its bound, since a runner may report anything.
    pub fn bound(&mut self) {
        self.egress.bound();
        self.caches.truncate(crate::pipeline_file::CACHES_MAX);
        self.caches.iter_mut().for_each(CacheOutcome::bound);
    }
}
