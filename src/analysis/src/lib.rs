//! Splits users between two releases and judges whether the new one is worse. Pure: no I/O, no
//! clock, no randomness.
//!
//! A gateway asks [`Shares::arm`] which release serves a user, and gives each outcome to a
//! [`Recorder`]. The leader merges the [`Report`]s of all gateways and calls [`examine`] every
//! second.
//!
//! - `split`: weights, users and arms
//! - `totals`, `histogram`, `recent`, `timeline`: counts and latencies of requests
//! - `observation`, `ending`, `route`, `source`: one exchange, its class, its route and its sender
//! - `profile`, `main_clients`: what a release usually serves, how fast, and to whom
//! - `recorder`, `report`, `bounded`: what a gateway measures during a bake
//! - `survey`, `outline`: what it samples through all bakes, and the names in one answer
//! - `judge`, `limits`, `concern`, `carried`: the judgment, and what a verdict stores of it
//! - `signal`, `signals`: the ways to compare two releases, behind one interface
//! - `sequential`, `plain`, `wide`, `warm_up`, `statistics`: the tests that signals share
//! - `fuse`, `failing`: simple rules that need no judge
//! - `coverage`: whether two releases were asked for the same things
//! - `flood`: whether one address makes most of the load
//! - `detectable`: how small a regression the judge can detect with a given amount of traffic
//! - `kayenta`: comparing two series of a metric

mod bounded;
mod carried;
mod concern;
mod coverage;
mod detectable;
mod ending;
mod failing;
mod flood;
mod fuse;
mod histogram;
mod judge;
pub mod kayenta;
mod limits;
mod main_clients;
mod observation;
mod outline;
mod plain;
mod profile;
mod recent;
mod recorder;
mod report;
mod route;
mod sequential;
mod signal;
mod signals;
mod source;
mod split;
mod statistics;
mod survey;
mod timeline;
mod totals;
mod warm_up;
mod wide;

pub use carried::Carried;
pub use concern::{Concern, Count, Details, RouteFigures, Severity, Symptom};
pub use coverage::Coverage;
pub use detectable::detectable_error_rate;
pub use ending::{Class, Ending};
pub use failing::{health_figures, is_failing};
pub use flood::Floods;
pub use fuse::Fuse;
pub use judge::{Assessment, Finding, Judgment, examine, judge};
pub use limits::{Limits, REQUESTS_MIN, Rules};
pub use observation::{Familiarity, Observation};
pub use outline::{Name, Outline};
pub use profile::{HANG_US_MIN, Profile};
pub use recent::Recent;
pub use recorder::Recorder;
pub use report::Report;
pub use report::routes::{Examples, ROUTES_MAX, RouteReport};
pub use route::Route;
pub use signal::Context;
pub use source::{Quota, Source, Sources};
pub use split::{Arm, Shares, User, Weight};
pub use survey::{Survey, Ticket};
pub use timeline::{Slot, TIMELINE_SECONDS, Timeline};
pub use totals::{Figures, Outcome, Totals};
