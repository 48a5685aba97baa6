//! This server's connection to the identity provider. Strangers can make the server use it, so
//! discovery is cached and the number of waiting requests is bounded.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{problem::Problem, secrets::Secrets};
use swell_integrations::oidc::{OidcError, Provider};
use swell_records::person::IdentityProvider;

/// How long a discovery is reused, whatever its result. It is short, because the provider may have
/// new keys.
const CACHED_FOR: Duration = Duration::from_secs(5);
/// Maximum number of requests that wait for the provider. Most of their request class stays free
/// for those who sign in with a token.
const WAITING_MAX: usize = 16;

/// The label with which the client's secret is sealed.
pub const CLIENT_SECRET: &str = "sso client secret";
/// The label with which refresh tokens are sealed.
pub const REFRESH_TOKEN: &str = "sso refresh token";

type Discovery = Shared<BoxFuture<'static, Result<Arc<Provider>, OidcError>>>;

struct Cached {
    settings: IdentityProvider,
    begun_at: Instant,
    discovery: Discovery,
}

/// Gives requests and renewals their access to the provider.
pub struct Connection {
    secrets: Arc<Secrets>,
    cached: Mutex<Option<Cached>>,
    waiting: Semaphore,
}

impl Connection {
    /// Contacts nobody until it is used.
    pub fn new(secrets: Arc<Secrets>) -> Self {
        Self { secrets, cached: Mutex::default(), waiting: Semaphore::new(WAITING_MAX) }
    }

    /// Lets an unauthenticated request wait for the provider.
    pub fn admit(&self) -> Result<SemaphorePermit<'_>, Problem> {
        self.waiting.try_acquire().map_err(|_| {
            Problem::from(OidcError::Unavailable("too many sign-ins wait for it".into()))
        })
    }

    /// The provider with these settings.
    pub async fn provider(&self, settings: &IdentityProvider) -> Result<Arc<Provider>, OidcError> {
        let discovery = self.discovery(settings)?;
        discovery.await
    }

    fn discovery(&self, settings: &IdentityProvider) -> Result<Discovery, OidcError> {
        let mut cached = self.cached.lock();
        if let Some(cached) = &*cached
            && cached.settings == *settings
            && cached.begun_at.elapsed() < CACHED_FOR
        {
            return Ok(cached.discovery.clone());
        }

        let secret = settings.client_secret.as_ref().map(|sealed| self.open(CLIENT_SECRET, sealed));
        let discovery = Provider::discover(settings.clone(), secret.transpose()?);
        let discovery = async move { discovery.await.map(Arc::new) }.boxed().shared();
        *cached = Some(Cached {
            settings: settings.clone(),
            begun_at: Instant::now(),
            discovery: discovery.clone(),
        });
        Ok(discovery)
    }

    /// Seals a secret for state, if there is one.
    pub fn seal(&self, label: &str, secret: Option<String>) -> Result<Option<Vec<u8>>, OidcError> {
        let sealed = secret.map(|secret| self.secrets.seal_key().seal(label, secret.as_bytes()));
        sealed.transpose().map_err(|error| OidcError::Unavailable(error.to_string()))
    }

    /// Opens what [`Self::seal`] made.
    pub fn open(&self, label: &str, sealed: &[u8]) -> Result<String, OidcError> {
        match self.secrets.seal_key().open(label, sealed) {
            Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => Err(OidcError::Unavailable(error.to_string())),
        }
    }
}

impl From<OidcError> for Problem {
    fn from(error: OidcError) -> Self {
        if !matches!(error, OidcError::Unavailable(_)) {
            return refused(&error.to_string());
        }
        let hint = "try again later, or sign in with a token";
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "provider_unavailable",
            error.to_string(),
            hint,
        )
        .retryable()
    }
}

/// The error for a sign-in that cannot be completed.
pub fn refused(detail: &str) -> Problem {
    let hint = "sign in again; if that fails too, show this message to an administrator";
    Problem::new(StatusCode::FORBIDDEN, "sign_in_refused", detail, hint)
}
