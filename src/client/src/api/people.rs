//! The operations of single sign-on.

use serde::de::IgnoredAny;

use crate::request::Request;
use swell_api::{
    access::sso::{
        LoginTokenView, LoginView, PersonView, ProviderView, RedeemLogin, SetProvider,
        SignInOptionsView,
    },
    page::Page,
    request::Why,
};

/// Says whether people can sign in through an identity provider.
pub fn get_sign_in_options() -> Request<SignInOptionsView> {
    Request::get("/v1/sso", &[])
}

/// Begins a login that a person confirms in a browser.
pub fn begin_login() -> Request<LoginView> {
    Request::post("/v1/logins", &[])
}

/// Returns the token of a login once it is confirmed.
pub fn redeem_login(body: &RedeemLogin) -> Request<LoginTokenView> {
    Request::post("/v1/logins/redeem", &[]).json(body)
}

/// Ends the caller's sign-in.
pub fn end_login() -> Request<IgnoredAny> {
    Request::delete("/v1/logins", &[])
}

/// Shows the identity provider.
pub fn get_identity_provider() -> Request<ProviderView> {
    Request::get("/v1/identity-provider", &[])
}

/// Sets or changes the identity provider.
pub fn set_identity_provider(body: &SetProvider) -> Request<ProviderView> {
    Request::post("/v1/identity-provider", &[]).json(body)
}

/// Removes the identity provider.
pub fn remove_identity_provider() -> Request<IgnoredAny> {
    Request::delete("/v1/identity-provider", &[])
}

/// Lists the people who have signed in.
pub fn list_people() -> Request<Page<PersonView>> {
    Request::get("/v1/people", &[])
}

/// Revokes a person's tokens and grants.
pub fn remove_person(person: &str, body: &Why) -> Request<IgnoredAny> {
    Request::post("/v1/people/{person}/remove", &[person]).json(body)
}
