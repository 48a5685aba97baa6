//! How requests and calls find an instance.
//!
//! - `gateway`: whether a gateway is connected or lost
//! - `routing`: the routes that follow from the state
//! - `domain`: domains and maintenance pages
//! - `addresses`: where users reach a deployment, and what its programs are told of that
//! - `certificate`: the certificates of host names
//! - `service_names`: what the services of a deployment can call by name
//! - `instance_addresses`: where healthy instances listen

pub mod addresses;
pub mod certificate;
pub mod domain;
pub(crate) mod gateway;
pub mod instance_addresses;
pub mod routing;
pub mod service_names;
