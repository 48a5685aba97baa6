//! The identity provider, and the people who sign in through it.

mod action;
mod provider;
mod rejection;
mod state;

pub use self::{
    action::{Claims, PersonAction, RenewalResult},
    provider::IdentityProvider,
    rejection::SignInRejection,
    state::{ConfirmedLogin, Person, PersonByAccount, PersonByRenewal},
};
