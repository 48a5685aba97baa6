//! The goals that measured figures must meet.

use std::fmt;

/// The bound of a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Goal {
    /// Our figure is at most this, in its unit.
    Max(f64),
    /// Our figure is at least this, in its unit.
    Min(f64),
    /// Our figure is at most this many times the peer's.
    MaxRatio(f64),
    /// Our figure is at least this many times the peer's.
    MinRatio(f64),
}

impl Goal {
    /// Whether a figure meets the goal. `ratio` is ours divided by the peer's. Without a peer, a
    /// goal on the ratio is never met.
    pub fn is_met(self, ours: f64, ratio: Option<f64>) -> bool {
        match self {
            Self::Max(bound) => ours <= bound,
            Self::MaxRatio(bound) => ratio.is_some_and(|ratio| ratio <= bound),
            Self::Min(bound) => ours >= bound,
            Self::MinRatio(bound) => ratio.is_some_and(|ratio| ratio >= bound),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Max(bound) => write!(f, "≤ {bound}"),
            Self::MaxRatio(bound) => write!(f, "≤ {bound} ×"),
            Self::Min(bound) => write!(f, "≥ {bound}"),
            Self::MinRatio(bound) => write!(f, "≥ {bound} ×"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Goal;

    #[test]
    fn goal_is_met_up_to_its_bound() {
        assert!(Goal::Max(5.0).is_met(5.0, None) && !Goal::Max(5.0).is_met(5.1, None));
        assert!(
            Goal::MaxRatio(1.5).is_met(30.0, Some(1.5))
                && !Goal::MaxRatio(1.5).is_met(0.0, Some(1.6))
        );
        assert!(
            Goal::MinRatio(1.5).is_met(0.0, Some(1.5))
                && !Goal::MinRatio(1.5).is_met(30.0, Some(1.4))
        );
        assert!(!Goal::MaxRatio(1.5).is_met(0.0, None));
    }
}
