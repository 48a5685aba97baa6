//! The names under which users reach services, and the maintenance pages that replace them.

mod action;
mod addresses;
mod frontend;
mod internal;
mod name;
mod rejection;
mod state;

pub use self::{
    action::{CertificateChoice, DomainAction, NewDomain},
    addresses::PublicAddresses,
    frontend::{Frontend, GatewayFrontend, Hosts},
    internal::{CallableService, Exposure, INTERNAL_PORTS, InternalSites, internal_address},
    name::{DomainName, HostPattern},
    rejection::DomainRejection,
    state::{Domain, DomainTarget, Maintenance, Site, Sites},
};
