//! Routes, in a form that lets a gateway be sent only the changes. [`Routes`] has the instances of
//! every service that takes traffic, and [`GatewayRoutes`] tracks which of them one gateway has.
//! Sessions and load balancing are implemented elsewhere.

mod changes;
mod gateway;
mod inherited;
mod instances;
mod projection;
mod sites;

pub use gateway::{GatewayRoutes, Step};
pub use inherited::HeldRoutes;
pub use projection::Routes;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
