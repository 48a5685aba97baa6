//! A service's users while two releases run: who a user is, which release serves that user, and the
//! outcomes that the judge receives. The servers reach the verdict.

pub mod asset;
pub mod inspection;
pub mod tally;
pub mod trial;
pub mod visitor;
