//! The client of an OpenID Connect provider: discovery, the code flow with PKCE, and refresh
//! tokens. It returns only verified claims, and does not decide who may sign in.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use futures::future::BoxFuture;
use openidconnect::{
    AdditionalClaims, AsyncHttpClient, AuthType, AuthorizationCode, ClientId, ClientSecret,
    CsrfToken, EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl,
    Nonce, NonceVerifier, OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier,
    RedirectUrl, RefreshToken, RequestTokenError, Scope, StandardErrorResponse, SubjectIdentifier,
    TokenResponse as _, UserInfoClaims,
    core::{
        CoreAuthPrompt, CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod,
        CoreErrorResponseType, CoreGenderClaim, CoreIdToken, CoreProviderMetadata,
        CoreTokenResponse,
    },
};
use reqwest::{Certificate, Url};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::client::{self, Destination};
use swell_records::person::{Claims, IdentityProvider};
use swell_system::{error_chain::chain, sockets::is_loopback};
use swell_values::{text::cut, units::Millis};

const TIMEOUT: Millis = Millis::from_secs(10);
/// Maximum size of an answer. It also bounds the claims and the refresh token that state keeps.
const ANSWER_BYTES_MAX: usize = 128 << 10;
const ERROR_BYTES_MAX: usize = 300;
const OFFLINE_ACCESS: &str = "offline_access";
/// The scopes that are requested by default, as far as the provider has them.
const USUAL_SCOPES: [&str; 4] = ["email", "profile", "groups", OFFLINE_ACCESS];
/// The errors with which providers refuse a code or a refresh token. Dex uses the second.
const REFUSALS: [&str; 3] = ["invalid_grant", "invalid_request", "access_denied"];

/// Why the provider did not confirm a person.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OidcError {
    /// The provider is down, or the settings are wrong. This says nothing about the person.
    #[error("cannot use the identity provider: {0}")]
    Unavailable(String),
    #[error("the identity provider refused: {0}")]
    Refused(String),
    #[error("the identity provider's answer is not valid: {0}")]
    Invalid(String),
}

/// The values that tie the two halves of one sign-in together.
pub struct Flow {
    pub redirect_uri: String,
    pub state: String,
    pub nonce: String,
    /// The PKCE verifier, of 43 to 128 characters.
    pub verifier: String,
}

/// A sign-in that the provider has confirmed.
pub struct SignedIn {
    pub claims: Claims,
    pub refresh_token: Option<String>,
}

/// The answer to a refresh token that the provider accepted.
pub struct Refreshed {
    /// The token to use next time. It replaces the used one even if `groups` is an error.
    pub refresh_token: Option<String>,
    pub groups: Result<BTreeSet<String>, OidcError>,
}

type DiscoveredClient = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

/// A provider whose endpoints and keys are known.
pub struct Provider {
    settings: IdentityProvider,
    scopes: BTreeSet<String>,
    client: DiscoveredClient,
    http: Http,
}

impl Provider {
    /// Reads the provider's configuration and its current keys.
    pub async fn discover(
        settings: IdentityProvider,
        client_secret: Option<String>,
    ) -> Result<Self, OidcError> {
        let issuer = IssuerUrl::new(settings.issuer.clone()).map_err(unavailable)?;
        let http = Http::new(issuer.url(), settings.ca.as_deref())?;
        let metadata =
            CoreProviderMetadata::discover_async(issuer, &http).await.map_err(unavailable)?;
        check_secure(metadata.authorization_endpoint().url()).map_err(unavailable)?;

        let scopes = if settings.scopes.is_empty() {
            usual_scopes(&metadata)
        } else {
            settings.scopes.clone()
        };
        let has_basic = metadata
            .token_endpoint_auth_methods_supported()
            .is_none_or(|methods| methods.contains(&CoreClientAuthMethod::ClientSecretBasic));
        let client_id = ClientId::new(settings.client_id.clone());
        let client = CoreClient::from_provider_metadata(
            metadata,
            client_id,
            client_secret.map(ClientSecret::new),
        )
        .set_auth_type(if has_basic { AuthType::BasicAuth } else { AuthType::RequestBody });
        Ok(Self { settings, scopes, client, http })
    }

    /// The address at which a browser signs in.
    pub fn authorization_url(&self, flow: &Flow) -> Result<String, OidcError> {
        let client = self.client_for(flow)?;
        let state = CsrfToken::new(flow.state.clone());
        let nonce = Nonce::new(flow.nonce.clone());
        let verifier = PkceCodeVerifier::new(flow.verifier.clone());
        let mut request = client
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .add_scopes(self.scopes.iter().cloned().map(Scope::new));
        if self.settings.prompts_consent && self.scopes.contains(OFFLINE_ACCESS) {
            request = request.add_prompt(CoreAuthPrompt::Consent);
        }
        Ok(request.url().0.to_string())
    }

    /// Exchanges the code with which the browser came back.
    pub async fn exchange(&self, flow: &Flow, code: String) -> Result<SignedIn, OidcError> {
        let client = self.client_for(flow)?;
        let request = client.exchange_code(AuthorizationCode::new(code)).map_err(unavailable)?;
        let request = request.set_pkce_verifier(PkceCodeVerifier::new(flow.verifier.clone()));
        let answer = request.request_async(&self.http).await.map_err(token_error)?;

        let id_token = answer.id_token().ok_or_else(|| lacks("an ID token"))?;
        let mut claims = self.verify(id_token, &Nonce::new(flow.nonce.clone()))?;
        let subject = claims.text("sub")?;
        self.complete(&mut claims, &answer, &subject).await?;

        let is_email = self.settings.name_claim == "email";
        let claims = Claims {
            issuer: self.settings.issuer.clone(),
            subject,
            name: claims.text(&self.settings.name_claim)?.to_ascii_lowercase(),
            is_name_verified: if is_email { claims.flag("email_verified") } else { None },
            groups: claims.list(&self.settings.groups_claim),
        };
        Ok(SignedIn { claims, refresh_token: refresh_token_of(&answer) })
    }

    /// Asks whether the account `subject` still has access, and for its groups.
    pub async fn refresh(&self, subject: &str, token: String) -> Result<Refreshed, OidcError> {
        let token = RefreshToken::new(token);
        let request = self.client.exchange_refresh_token(&token).map_err(unavailable)?;
        let answer = request.request_async(&self.http).await.map_err(token_error)?;
        let groups = self.refreshed_groups(&answer, subject).await;
        Ok(Refreshed { refresh_token: refresh_token_of(&answer), groups })
    }

    async fn refreshed_groups(
        &self,
        answer: &CoreTokenResponse,
        subject: &str,
    ) -> Result<BTreeSet<String>, OidcError> {
        let mut claims = AllClaims::default();
        if let Some(id_token) = answer.id_token() {
            // No browser takes part in a renewal, so there is no nonce to check.
            claims = self.verify(id_token, |_: Option<&Nonce>| Ok::<(), String>(()))?;
        }
        self.complete(&mut claims, answer, subject).await?;
        if claims.text("sub")? != subject {
            return Err(OidcError::Invalid("it is about another account".into()));
        }
        Ok(claims.list(&self.settings.groups_claim))
    }

    fn client_for(&self, flow: &Flow) -> Result<DiscoveredClient, OidcError> {
        let redirect_uri = RedirectUrl::new(flow.redirect_uri.clone()).map_err(invalid)?;
        Ok(self.client.clone().set_redirect_uri(redirect_uri))
    }

    /// Checks an ID token's signature, issuer, audience, expiry and nonce.
    fn verify(
        &self,
        token: &CoreIdToken,
        nonce: impl NonceVerifier,
    ) -> Result<AllClaims, OidcError> {
        token.claims(&self.client.id_token_verifier(), nonce).map_err(invalid)?;

        // The library keeps only standard claims, so the verified payload is parsed again.
        let text = token.to_string();
        let payload = text.split('.').nth(1).unwrap_or_default();
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).map_err(invalid)?).map_err(invalid)
    }

    /// Adds the claims of the UserInfo endpoint, if the ID token lacks the name or the groups.
    async fn complete(
        &self,
        claims: &mut AllClaims,
        answer: &CoreTokenResponse,
        subject: &str,
    ) -> Result<(), OidcError> {
        let IdentityProvider { name_claim, groups_claim, .. } = &self.settings;
        if claims.get(name_claim).is_some() && claims.get(groups_claim).is_some() {
            return Ok(());
        }
        let subject = Some(SubjectIdentifier::new(subject.to_owned()));
        let Ok(request) = self.client.user_info(answer.access_token().clone(), subject) else {
            return Ok(());
        };

        let info: UserInfoClaims<AllClaims, CoreGenderClaim> =
            request.request_async(&self.http).await.map_err(unavailable)?;
        if let Value::Object(more) = serde_json::to_value(info).map_err(invalid)? {
            claims.by_name.extend(more);
        }
        Ok(())
    }
}

fn usual_scopes(metadata: &CoreProviderMetadata) -> BTreeSet<String> {
    let is_supported = |wanted: &&str| {
        metadata.scopes_supported().is_none_or(|all| all.iter().any(|one| one.as_str() == *wanted))
    };
    USUAL_SCOPES.into_iter().filter(is_supported).map(str::to_owned).collect()
}

fn refresh_token_of(answer: &CoreTokenResponse) -> Option<String> {
    answer.refresh_token().map(|token| token.secret().clone())
}

/// Claims of any name, because the settings choose the ones that matter.
#[derive(Debug, Default, Serialize, Deserialize)]
struct AllClaims {
    #[serde(flatten)]
    by_name: Map<String, Value>,
}

impl AdditionalClaims for AllClaims {}

impl AllClaims {
    /// The claim with exactly this name, or else the one at a path such as `realm_access.roles`.
    fn get(&self, name: &str) -> Option<&Value> {
        self.by_name.get(name).or_else(|| {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.by_name.get(first)?, |value, part| value.get(part))
        })
    }

    fn text(&self, name: &str) -> Result<String, OidcError> {
        let text = self.get(name).and_then(Value::as_str).filter(|text| is_printable(text));
        text.map(str::to_owned).ok_or_else(|| lacks(&format!("the claim `{name}`")))
    }

    /// Some providers write a boolean as text.
    fn flag(&self, name: &str) -> Option<bool> {
        self.get(name).map(|value| value.as_bool().unwrap_or(value.as_str() == Some("true")))
    }

    /// Some providers write a single item without a list, and leave an empty list out.
    fn list(&self, name: &str) -> BTreeSet<String> {
        let items: &[Value] = match self.get(name) {
            Some(Value::Array(items)) => items,
            Some(single) => std::slice::from_ref(single),
            None => &[],
        };
        let texts = items.iter().filter_map(Value::as_str);
        texts.filter(|text| is_printable(text)).map(str::to_owned).collect()
    }
}

fn is_printable(text: &str) -> bool {
    (1..=255).contains(&text.len()) && !text.contains(char::is_control)
}

/// Sends the library's requests according to the crate's rule for proxies and certificates.
struct Http(reqwest::Client);

impl Http {
    fn new(issuer: &Url, ca: Option<&str>) -> Result<Self, OidcError> {
        let destination = match ca {
            _ if issuer.scheme() == "http" => Destination::Http,
            Some(pem) => Destination::HttpsVerifiedBy(
                Certificate::from_pem_bundle(pem.as_bytes()).map_err(unavailable)?,
            ),
            None => Destination::HttpsPublic,
        };
        client::build(destination, TIMEOUT.as_duration()).map(Self).map_err(unavailable)
    }
}

impl AsyncHttpClient<'_> for Http {
    type Error = std::io::Error;
    type Future = BoxFuture<'static, std::io::Result<HttpResponse>>;

    fn call(&self, request: HttpRequest) -> Self::Future {
        Box::pin(send(self.0.clone(), request))
    }
}

async fn send(http: reqwest::Client, request: HttpRequest) -> std::io::Result<HttpResponse> {
    let failed = |error: reqwest::Error| std::io::Error::other(client::describe(error, TIMEOUT));
    let request = reqwest::Request::try_from(request).map_err(failed)?;
    check_secure(request.url())?;

    let response = http.execute(request).await.map_err(failed)?;
    let status = response.status();
    // Whatever its body says, such an answer is not a refusal of the person.
    if status.is_server_error() || status == reqwest::StatusCode::TOO_MANY_REQUESTS {
        return Err(std::io::Error::other(format!("status {status}")));
    }

    let headers = response.headers().clone();
    let body = client::body(response, ANSWER_BYTES_MAX).await.map_err(failed)?;
    let mut answer =
        HttpResponse::new(body.ok_or_else(|| std::io::Error::other("the answer is too long"))?);
    *answer.status_mut() = status;
    *answer.headers_mut() = headers;
    Ok(answer)
}

fn check_secure(url: &Url) -> std::io::Result<()> {
    let is_local = url.scheme() == "http" && url.host_str().is_some_and(is_loopback);
    if is_local || url.scheme() == "https" {
        return Ok(());
    }
    Err(std::io::Error::other("its addresses must begin with https://"))
}

fn token_error(
    error: RequestTokenError<std::io::Error, StandardErrorResponse<CoreErrorResponseType>>,
) -> OidcError {
    if let RequestTokenError::ServerResponse(response) = &error
        && REFUSALS.contains(&response.error().to_string().as_str())
    {
        return OidcError::Refused(cut(&response.to_string(), ERROR_BYTES_MAX));
    }
    unavailable(error)
}

fn unavailable(error: impl std::error::Error + 'static) -> OidcError {
    OidcError::Unavailable(cut(&chain(&error), ERROR_BYTES_MAX))
}

fn invalid(error: impl std::error::Error + 'static) -> OidcError {
    OidcError::Invalid(cut(&chain(&error), ERROR_BYTES_MAX))
}

fn lacks(what: &str) -> OidcError {
    OidcError::Invalid(format!("it lacks {what}"))
}
