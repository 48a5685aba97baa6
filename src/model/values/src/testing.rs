//! Test support for all crates.

#![allow(clippy::unwrap_used)]

use crate::ids::IdError;

pub fn name<N: std::str::FromStr<Err = IdError>>(text: &str) -> N {
    text.parse().unwrap()
}
