//! Who is asking: a person, a program or a machine.
//!
//! - `token`: tokens, and who holds them
//! - `person`: people who sign in through the identity provider
//! - `identity`: the keys of machines, and how they join

pub mod identity;
pub(crate) mod person;
pub mod token;
