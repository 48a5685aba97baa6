//! Receivers of notifications over HTTP, signed as Standard Webhooks says (standardwebhooks.com). Addresses and secrets come from the server's
//! file and reach neither state nor the log. Knows nothing of what is sent when.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::future::BoxFuture;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{self, Destination};
use swell_model::{
    event::Event,
    ids::ReceiverName,
    interfaces::NotificationReceiver,
    notification::{Notification, Topic},
};
use swell_security::hook_signatures::hmac_sha256;
use swell_system::{clock::unix_ms, error_chain};

/// Each receiver reads the event log for itself.
const RECEIVERS_MAX: usize = 16;
/// How long a receiver may take to answer. Only the head of its answer is read.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The lengths of a secret that the standard allows. The longest is a block of SHA-256.
const SECRET_BYTES_MIN: usize = 24;
const SECRET_BYTES_MAX: usize = 64;

/// A `[[webhook]]` of the server's file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookSettings {
    name: ReceiverName,
    url: String,
    secret_file: PathBuf,
    /// All, unless set.
    topics: Option<BTreeSet<Topic>>,
}

/// A mistake in the webhooks of the server's file.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("there are more than {RECEIVERS_MAX} webhooks; let one receiver pass notifications on")]
    TooMany,
    #[error("two webhooks are called {0}; give each its own name")]
    SameName(ReceiverName),
    #[error("the `url` of webhook {0} is not valid; write http://HOST:PORT/PATH or https://HOST/PATH")]
    Url(ReceiverName),
    #[error("failed to read the secret of a webhook in {0}; name a file that the server may read")]
    Unreadable(PathBuf, #[source] io::Error),
    #[error(
        "{0} does not hold `whsec_` and {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes in base64; `echo whsec_$(head -c 32 /dev/urandom | base64)` makes a secret"
    )]
    Secret(PathBuf),
    #[error("failed to set up the HTTP client of webhooks; for https install ca-certificates, or set SSL_CERT_FILE")]
    Client(#[from] reqwest::Error),
}

/// Renders an event as the API shows it.
pub type RenderEvent = fn(Event) -> Value;

/// The receivers that `settings` describe, with their secrets read.
///
/// # Errors
/// The first mistake in them.
pub fn receivers(settings: &[WebhookSettings], render: RenderEvent) -> Result<Vec<Arc<dyn NotificationReceiver>>, WebhookError> {
    if settings.len() > RECEIVERS_MAX {
        return Err(WebhookError::TooMany);
    }
    let mut names = BTreeSet::new();
    if let Some(second) = settings.iter().find(|webhook| !names.insert(&webhook.name)) {
        return Err(WebhookError::SameName(second.name.clone()));
    }
    settings.iter().map(|settings| Ok(Arc::new(Webhook::open(settings.clone(), render)?) as _)).collect()
}

struct Webhook {
    name: ReceiverName,
    url: Url,
    topics: BTreeSet<Topic>,
    key: SigningKey,
    client: Client,
    render: RenderEvent,
}

impl Webhook {
    fn open(
        WebhookSettings { name, url, secret_file, topics }: WebhookSettings,
        render: RenderEvent,
    ) -> Result<Self, WebhookError> {
        let Ok(url) = Url::parse(&url) else { return Err(WebhookError::Url(name)) };
        let Some(destination) = Destination::of_scheme(url.scheme()) else { return Err(WebhookError::Url(name)) };
        let secret = fs::read_to_string(&secret_file).map_err(|error| WebhookError::Unreadable(secret_file.clone(), error))?;
        let key = SigningKey::parse(&secret).ok_or(WebhookError::Secret(secret_file))?;
        let client = client::build(destination, ANSWER_WITHIN)?;
        Ok(Self { name, url, topics: topics.unwrap_or_else(|| Topic::ALL.into()), key, client, render })
    }
}

impl NotificationReceiver for Webhook {
    fn name(&self) -> &ReceiverName {
        &self.name
    }

    fn topics(&self) -> &BTreeSet<Topic> {
        &self.topics
    }

    fn deliver(&self, notification: &Notification) -> BoxFuture<'static, Result<(), String>> {
        let (id, now_secs, body) =
            (format!("msg_{}", notification.id.hex()), unix_ms() / 1000, payload(notification, self.render));
        let request = self.client.post(self.url.clone()).header("webhook-signature", self.key.sign(&id, now_secs, &body));
        let request = request.header("webhook-id", id).header("webhook-timestamp", now_secs);
        let request = request.header("content-type", "application/json").body(body);
        Box::pin(async move {
            // The address may hold a secret of the receiver.
            let status = request.send().await.map_err(|error| error_chain::chain(&error.without_url()))?.status();
            if status.is_success() { Ok(()) } else { Err(format!("the receiver answered {status}")) }
        })
    }
}

fn payload(notification: &Notification, render: RenderEvent) -> String {
    let events: Vec<Value> = notification.events.iter().cloned().map(render).collect();
    let at = jiff::Timestamp::from_millisecond(notification.at.0.cast_signed()).unwrap_or_default();
    json!({ "type": notification.topic, "timestamp": at, "data": { "count": notification.count, "events": events } }).to_string()
}

/// The decoded bytes of a secret.
struct SigningKey(Vec<u8>);

impl SigningKey {
    fn parse(text: &str) -> Option<Self> {
        let secret = STANDARD.decode(text.trim().strip_prefix("whsec_")?).ok()?;
        (SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&secret.len()).then_some(Self(secret))
    }

    fn sign(&self, id: &str, at_secs: u64, body: &str) -> String {
        format!("v1,{}", STANDARD.encode(hmac_sha256(&self.0, &[format!("{id}.{at_secs}.{body}").as_bytes()])))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_that_of_the_standards_example() {
        let key = SigningKey::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signature = key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn wrong_webhook_is_refused_without_showing_its_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "whsec_hush").unwrap();
        for (url, times, words) in [
            ("https://chat/hush", 1, "makes a secret"),
            ("file:///hush", 1, "write http://"),
            ("http://chat", 1, "makes a secret"),
            ("http://chat", 2, "two webhooks"),
            ("http://chat", 17, "more than 16"),
        ] {
            let settings = serde_json::from_value(json!({ "name": "chat", "url": url, "secret_file": file.path() })).unwrap();
            let error = receivers(&vec![settings; times], |_| Value::Null).err().unwrap().to_string();
            assert!(error.contains(words) && !error.contains("hush"), "{error}");
        }
    }
}
