//! What is wrong now, and who is told.
//!
//! - `health`: how a deployment is doing
//! - `oversize`: a stable release that is too large to be sent
//! - `failure_rise`: whether failures have risen above their usual rate
//! - `failing_requests`: whether a deployment fails its users
//! - `diagnosis`: why a deployment is not well, the likeliest cause first
//! - `condition`: the one list of what is wrong
//! - `remedy`: what would help
//! - `notification`: which events are sent to people

pub mod condition;
pub mod diagnosis;
pub mod failing_requests;
pub mod failure_rise;
pub mod health;
pub mod notification;
pub mod oversize;
pub mod remedy;
