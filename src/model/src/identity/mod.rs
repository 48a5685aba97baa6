//! Identities of machines that authenticate with a key: the cluster's CA, joining and renewal. The
//! cryptography is implemented elsewhere.

mod action;
pub(crate) mod apply;
mod authority;
pub mod join;
mod messages;
pub mod peer;
mod rejection;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::action::IdentityAction;
pub use self::authority::{AUTHORITIES_KEPT, Authority};
pub use self::messages::{
    Applicant, Claims, Credentials, JoinAnswer, RENEW_EVERY, certificate_lifetime, is_renewal_due,
};
pub use self::rejection::IdentityRejection;
