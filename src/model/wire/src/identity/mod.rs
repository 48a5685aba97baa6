//! What a machine and a server exchange when the machine joins.

mod messages;

pub use self::messages::{
    Credentials, JoinAnswer, RENEW_EVERY, certificate_lifetime, is_renewal_due,
};
