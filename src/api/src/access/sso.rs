//! The API's types for single sign-on: the provider, people, and the steps of a sign-in.

use serde::{Deserialize, Serialize};
use swell_records::person::{IdentityProvider, Person};
use swell_values::principal::Role;
use utoipa::ToSchema;

use crate::open::Open;

/// The page of the dashboard to which the provider sends a browser back.
pub const REDIRECT_PATH: &str = "/ui/sign-in";
/// The page of the dashboard on which a person confirms the code of `swell login`.
pub const LOGIN_PATH: &str = "/ui/login";

/// Settings of the OpenID Connect provider. A field that is left out keeps its value.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetProvider {
    /// Issuer URL, exactly as the provider writes it. Required the first time.
    pub issuer: Option<String>,
    /// Id of the client that is registered at the provider. Required the first time.
    pub client_id: Option<String>,
    /// Secret of the client. An empty text removes it, and so does another issuer or client.
    pub client_secret: Option<String>,
    /// CA certificates of the provider, as PEM. An empty text trusts those of the system.
    pub ca: Option<String>,
    /// Scopes to request beside `openid`. An empty list requests the usual ones.
    pub scopes: Option<Vec<String>>,
    /// Whether `prompt=consent` accompanies the scope `offline_access`.
    pub prompt_consent: Option<bool>,
    /// Claim that names a person at the first sign-in.
    pub name_claim: Option<String>,
    /// Claim that lists a person's groups.
    pub groups_claim: Option<String>,
    /// Groups whose members are administrators.
    pub admin_groups: Option<Vec<String>>,
    /// Groups that may sign in beside administrators. An empty list allows everyone.
    pub allowed_groups: Option<Vec<String>>,
    /// How long a sign-in lasts after the provider last confirmed it.
    pub lifetime_ms: Option<u64>,
    /// Interval at which the provider is asked about each person.
    pub renew_every_ms: Option<u64>,
}

/// The OpenID Connect provider, without the client's secret.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ProviderView {
    /// Issuer URL.
    pub issuer: String,
    /// Id of the client that is registered at the provider.
    pub client_id: String,
    /// Whether the client has a secret.
    pub has_client_secret: bool,
    /// Whether the provider is verified with CA certificates of its own.
    pub has_ca: bool,
    /// Scopes that are requested beside `openid`. Empty for the usual ones.
    pub scopes: Vec<String>,
    /// Whether `prompt=consent` accompanies the scope `offline_access`.
    pub prompt_consent: bool,
    /// Claim that names a person at the first sign-in.
    pub name_claim: String,
    /// Claim that lists a person's groups.
    pub groups_claim: String,
    /// Groups whose members are administrators.
    pub admin_groups: Vec<String>,
    /// Groups that may sign in beside administrators. Empty if everyone may.
    pub allowed_groups: Vec<String>,
    /// How long a sign-in lasts after the provider last confirmed it.
    pub lifetime_ms: u64,
    /// Interval at which the provider is asked about each person.
    pub renew_every_ms: u64,
    /// Why this server cannot reach the provider. Null if it can.
    pub error: Option<String>,
}

impl ProviderView {
    /// The view of `provider`.
    pub fn new(provider: IdentityProvider, error: Option<String>) -> Self {
        Self {
            issuer: provider.issuer,
            client_id: provider.client_id,
            has_client_secret: provider.client_secret.is_some(),
            has_ca: provider.ca.is_some(),
            scopes: Vec::from_iter(provider.scopes),
            prompt_consent: provider.prompts_consent,
            name_claim: provider.name_claim,
            groups_claim: provider.groups_claim,
            admin_groups: Vec::from_iter(provider.admin_groups),
            allowed_groups: Vec::from_iter(provider.allowed_groups),
            lifetime_ms: provider.lifetime.0,
            renew_every_ms: provider.renew_every.0,
            error,
        }
    }
}

/// A person who has signed in through the provider.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PersonView {
    /// Name of the person in grants, approvals and events.
    pub name: String,
    /// Issuer URL of the provider.
    pub issuer: String,
    /// Id of the person's account at the provider.
    pub subject: String,
    /// Groups that the provider last reported.
    pub groups: Vec<String>,
    /// Role of the person's sign-ins. Null if the person has to sign in again.
    #[schema(value_type = Option<Role>)]
    pub role: Option<Open<Role>>,
    /// Time at which the provider last confirmed the person.
    pub confirmed_at: u64,
    /// Whether the cluster has a refresh token with which to ask the provider again.
    pub renewable: bool,
}

impl PersonView {
    /// The view of `person`, who now has `role`.
    pub fn new(person: Person, role: Option<Role>) -> Self {
        Self {
            name: person.name,
            issuer: person.issuer,
            subject: person.subject,
            groups: Vec::from_iter(person.groups),
            role: role.map(Open::Known),
            confirmed_at: person.confirmed_at.0,
            renewable: person.refresh_token.is_some(),
        }
    }
}

/// What a client needs to know before it signs in.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SignInOptionsView {
    /// Whether an identity provider is set.
    pub sso: bool,
    /// Certificate of the cluster's CA as PEM, for a client that knows only its hash.
    pub ca: Option<String>,
}

/// A sign-in that a browser has begun.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SsoFlowView {
    /// Address at the provider to which the browser goes next.
    pub url: String,
    /// Secret that the page keeps until the browser is back. It is valid for ten minutes.
    pub flow: String,
}

/// What a browser has when it comes back from the provider.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FinishSso {
    /// The secret that the page kept.
    pub flow: String,
    /// The provider's parameter `code`.
    pub code: String,
    /// The provider's parameter `state`.
    pub state: String,
    /// The provider's parameter `iss`, if it sent one.
    pub iss: Option<String>,
}

/// A login that a program has begun. It is valid for ten minutes.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct LoginView {
    /// Code that the person enters at `/ui/login`.
    pub code: String,
    /// Secret with which the program asks for its token.
    pub flow: String,
}

/// A person's consent to a login.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmLogin {
    /// The code that the program shows.
    pub code: String,
}

/// A program's request for the token of its login.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedeemLogin {
    /// The secret of the login.
    pub flow: String,
}

/// The result of a login so far.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct LoginTokenView {
    /// The token. Null until a person has confirmed the code.
    pub token: Option<String>,
}
