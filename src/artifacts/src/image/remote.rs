//! Sends requests to one repository of a registry: signs in when asked to, and follows redirects.
//!
//! oci-client's own client is not used, because it follows a redirect or a token realm to any
//! address, and reads documents of any size.

use std::{net::SocketAddr, time::Duration};

use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
};
use parking_lot::Mutex;
use reqwest::{
    Certificate, Client, RequestBuilder, Response, StatusCode, Url,
    header::{ACCEPT, HeaderName, LOCATION, WWW_AUTHENTICATE},
    redirect,
};
use serde_json::Value;
use tokio::{net::lookup_host, task::spawn_blocking, time::timeout};

use super::error::{ImageError, not_pulled, printable};
use swell_records::registry::Registry;
use swell_values::{image::DEFAULT_REGISTRY, secret::SecretValue};
use swell_wire::build::network::is_on_the_internet;

const ACCEPTED: [&str; 4] = [
    OCI_IMAGE_MEDIA_TYPE,
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
];

/// The host that serves the API of [`DEFAULT_REGISTRY`].
const DEFAULT_REGISTRY_API: &str = "registry-1.docker.io";

const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for an answer to begin, for a whole document, and between two chunks of a layer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;
/// Maximum size of a token, and of an error's body.
const SMALL_BYTES_MAX: u64 = 64 << 10;

/// What the registry has asked for so far.
#[derive(Clone)]
enum Credential {
    None,
    Login,
    Token(String),
}

/// One repository of a registry.
pub(super) struct Remote {
    registry: Registry,
    repository: String,
    /// User and password.
    login: Option<(String, String)>,
    /// The URL of the repository, which ends in a slash.
    base: Url,
    client: Client,
    credential: Mutex<Credential>,
}

impl Remote {
    pub async fn new(
        registry: &Registry,
        login: Option<SecretValue>,
        repository: &str,
    ) -> Result<Self, ImageError> {
        let scheme = if registry.plain_http { "http" } else { "https" };
        let is_default = registry.host == DEFAULT_REGISTRY;
        let host = if is_default { DEFAULT_REGISTRY_API } else { registry.host.as_str() };
        let base =
            Url::parse(&format!("{scheme}://{host}/v2/{repository}/")).map_err(not_pulled)?;
        Ok(Self {
            registry: registry.clone(),
            repository: repository.to_owned(),
            login: login.as_ref().map(user_and_password).transpose()?,
            client: client(registry, &base, None).await?,
            base,
            credential: Mutex::new(Credential::None),
        })
    }

    /// Fetches the whole body at `path` below the repository.
    pub async fn read(&self, path: &str, bytes_max: u64) -> Result<Vec<u8>, ImageError> {
        body(self.get(path).await?, bytes_max).await
    }

    /// Requests `path` below the repository, and returns a successful response.
    pub async fn get(&self, path: &str) -> Result<Response, ImageError> {
        let url = self.base.join(path).map_err(not_pulled)?;
        let mut response = self.send(url.clone()).await?;
        // This also replaces a token that has expired during a long pull.
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = header(&response, &WWW_AUTHENTICATE);
            let credential = self.sign_in(&challenge).await?;
            *self.credential.lock() = credential;
            response = self.send(url).await?;
        }

        for _ in 0..REDIRECTS_MAX {
            if !response.status().is_redirection() {
                break;
            }
            let next = response.url().join(&header(&response, &LOCATION)).map_err(not_pulled)?;
            response = self.send(next).await?;
        }
        self.successful(response).await
    }

    /// Sends one request. Only the registry itself gets the credential.
    async fn send(&self, url: Url) -> Result<Response, ImageError> {
        let is_registry = url.origin() == self.base.origin();
        let request = self.client_for(&url).await?.get(url);
        let request = request.header(ACCEPT, format!("{}, */*", ACCEPTED.join(", ")));
        let credential = self.credential.lock().clone();
        let request = match credential {
            Credential::Login if is_registry => self.with_login(request),
            Credential::Token(token) if is_registry => request.bearer_auth(token),
            _ => request,
        };
        request.send().await.map_err(unanswered)
    }

    fn with_login(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.login {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        }
    }

    /// Answers the registry's `WWW-Authenticate` header.
    async fn sign_in(&self, challenge: &str) -> Result<Credential, ImageError> {
        if !challenge.to_ascii_lowercase().starts_with("bearer ") {
            return Ok(Credential::Login);
        }
        let realm = parameter(challenge, "realm").and_then(|realm| Url::parse(realm).ok());
        let mut realm = realm.ok_or_else(|| refusal("it asks for a token, but not from where"))?;
        let scope = format!("repository:{}:pull", self.repository);
        realm.query_pairs_mut().append_pair("scope", &scope);
        if let Some(service) = parameter(challenge, "service") {
            realm.query_pairs_mut().append_pair("service", service);
        }

        let request = self.with_login(self.client_for(&realm).await?.get(realm));
        let response = self.successful(request.send().await.map_err(unanswered)?).await?;
        // Drop the parser's message, because it may quote the token.
        let answer: Value =
            serde_json::from_slice(&body(response, SMALL_BYTES_MAX).await?).unwrap_or_default();
        let token = answer["token"].as_str().or(answer["access_token"].as_str());
        let token = token.ok_or_else(|| refusal("its token service sent no token"))?;
        Ok(Credential::Token(token.to_owned()))
    }

    /// A client for a URL that the registry named. An unlisted host must be on the internet, and is
    /// then reached at exactly the addresses that were checked.
    async fn client_for(&self, url: &Url) -> Result<Client, ImageError> {
        if url.origin() == self.base.origin() {
            return Ok(self.client.clone());
        }
        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        let with_port = format!("{host}:{port}");
        let is_listed = self
            .registry
            .other_hosts
            .iter()
            .any(|listed| *listed == with_port || (listed == host && url.port().is_none()));
        let is_secure = url.scheme() == "https";
        if is_listed && (is_secure || self.registry.plain_http) {
            return client(&self.registry, url, None).await;
        }

        if is_secure && port == 443 {
            // A name without an address is left to the proxy, if there is one.
            let found = lookup_host(with_port.clone()).await.into_iter().flatten();
            let addresses: Vec<SocketAddr> = found.collect();
            if addresses.iter().all(|address| is_on_the_internet(address.ip())) {
                return client(&self.registry, url, Some(addresses)).await;
            }
        }
        Err(refusal(&format!(
            "it refers to {}://{with_port}, which is neither public HTTPS nor allowed with \
             `--other-host`",
            url.scheme()
        )))
    }

    async fn successful(&self, response: Response) -> Result<Response, ImageError> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let bytes = body(response, SMALL_BYTES_MAX).await.unwrap_or_default();
        let answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let said = answer["errors"][0]["message"].as_str().map(|said| format!(" ({said})"));
        let meaning = match status.as_u16() {
            401 | 403 if self.login.is_some() => "the login is wrong, or may not read this image",
            401 | 403 => "the image does not exist, or needs a login",
            404 => "the image does not exist",
            429 => "it limits the rate of pulls, which a login or a mirror avoids",
            _ => "it failed",
        };
        Err(refusal(&format!("{meaning}: {status}{}", said.unwrap_or_default())))
    }
}

/// A client for the host of `url`, which it reaches only at `addresses` if they are given.
async fn client(
    registry: &Registry,
    url: &Url,
    addresses: Option<Vec<SocketAddr>>,
) -> Result<Client, ImageError> {
    let mut builder = Client::builder()
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_WITHIN)
        .read_timeout(ANSWER_WITHIN)
        .user_agent(concat!("swell/", env!("CARGO_PKG_VERSION")));
    if let Some(addresses) = addresses {
        builder = builder.resolve_to_addrs(url.host_str().unwrap_or_default(), &addresses);
    }
    if url.scheme() == "http" {
        // The machine may have no authorities at all.
        builder = builder.tls_certs_only([]);
    } else if let Some(ca) = &registry.ca {
        let authorities = Certificate::from_pem_bundle(ca.as_bytes()).map_err(not_pulled)?;
        builder = builder.tls_certs_merge(authorities);
    }
    // Building blocks, because it reads the system's authorities from disk.
    spawn_blocking(move || builder.build().map_err(not_pulled)).await?
}

async fn body(mut response: Response, bytes_max: u64) -> Result<Vec<u8>, ImageError> {
    let read = async {
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unanswered)? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() as u64 > bytes_max {
                return Err(refusal(&format!("its answer is larger than {bytes_max} bytes")));
            }
        }
        Ok(bytes)
    };
    timeout(ANSWER_WITHIN, read).await.map_err(not_pulled)?
}

fn header(response: &Response, name: &HeaderName) -> String {
    let value = response.headers().get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default().to_owned()
}

/// A parameter of a challenge such as `Bearer realm="https://a.example/token",service="a"`.
fn parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = challenge.split_once(&format!("{name}="))?;
    match rest.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => rest.split([',', ' ']).next(),
    }
}

fn user_and_password(login: &SecretValue) -> Result<(String, String), ImageError> {
    let text = str::from_utf8(&login.0).unwrap_or_default().trim_end_matches(['\r', '\n']);
    let (user, password) = text
        .split_once(':')
        .ok_or_else(|| refusal("the secret for its login must have the form `USER:PASSWORD`"))?;
    Ok((user.to_owned(), password.to_owned()))
}

fn refusal(why: &str) -> ImageError {
    ImageError::Registry(printable(why))
}

/// Names the host and the first cause. The rest of the URL may hold a signature.
fn unanswered(error: reqwest::Error) -> ImageError {
    let host = error.url().and_then(Url::host_str).unwrap_or("it").to_owned();
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    refusal(&format!("{host} did not answer: {cause}"))
}
