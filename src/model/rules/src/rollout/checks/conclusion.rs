//! The result of a check, and how long a check may take to reach it.

use swell_records::rollout::{Evidence, Verdict};
use swell_values::units::Millis;

/// The maximum time for which a check continues after the end of its step, while more data could
/// still decide it.
pub const OVERTIME: Millis = Millis::from_secs(60);

/// A verdict with its evidence.
pub(super) type Conclusion = (Verdict, Evidence);
