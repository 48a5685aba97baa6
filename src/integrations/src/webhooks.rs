//! Delivers notifications to webhooks over HTTP, signed according to Standard Webhooks
//! (standardwebhooks.com). URLs and secrets come from the server's configuration file, and never
//! reach the replicated state or the log.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::future::BoxFuture;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    chat,
    client::{self, Destination},
};
use swell_records::{
    event::Event,
    notification::{Notification, Topic},
};
use swell_security::hook_signatures::hmac_sha256;
use swell_system::{clock::unix_ms, error_chain};
use swell_values::ids::ReceiverName;
use swell_wire::interfaces::NotificationReceiver;

/// Maximum number of webhooks. Each one reads the event log separately.
const RECEIVERS_MAX: usize = 16;
/// How long a receiver may take to answer. Only the head of its answer is read.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The minimum length of a secret that the standard allows. The maximum is one SHA-256 block.
const SECRET_BYTES_MIN: usize = 24;
const SECRET_BYTES_MAX: usize = 64;

/// A `[[webhook]]` section of the server's configuration file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookSettings {
    name: ReceiverName,
    url: String,
    /// The file with the secret that signs each delivery. A chat webhook has none.
    secret_file: Option<PathBuf>,
    #[serde(default)]
    format: Format,
    /// The address at which people reach the dashboard, for the links in a chat's messages.
    dashboard_url: Option<String>,
    /// The topics to deliver. The default is all topics.
    topics: Option<BTreeSet<Topic>>,
}

/// The form of a webhook's deliveries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Format {
    /// The events as JSON, signed.
    #[default]
    Events,
    /// A message for Slack or Mattermost.
    Chat,
}

/// A [`Format`] together with the settings that it needs.
enum Delivery {
    Events(SigningKey),
    Chat { dashboard: Url },
}

/// A mistake in the webhooks of the server's configuration file.
#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error("there are more than {RECEIVERS_MAX} webhooks; let one receiver pass notifications on")]
    TooMany,
    #[error("two webhooks are called {0}; give each its own name")]
    SameName(ReceiverName),
    #[error(
        "the `url` of webhook {0} is not valid; write http://HOST:PORT/PATH or https://HOST/PATH"
    )]
    Url(ReceiverName),
    #[error(
        "webhook {0} needs either `secret_file`, or `format = \"chat\"` with a `dashboard_url` such as https://HOST:PORT"
    )]
    Format(ReceiverName),
    #[error("failed to read the secret of a webhook in {0}; name a file that the server may read")]
    Unreadable(PathBuf, #[source] io::Error),
    #[error(
        "{0} does not hold `whsec_` and {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes in base64; `echo whsec_$(head -c 32 /dev/urandom | base64)` makes a secret"
    )]
    Secret(PathBuf),
    #[error(
        "failed to set up the HTTP client of webhooks; for https install ca-certificates, or set SSL_CERT_FILE"
    )]
    Client(#[from] reqwest::Error),
}

/// Renders an event as the API shows it.
pub type RenderEvent = fn(Event) -> Value;

/// Builds the receivers that `settings` describe, and reads their secrets.
///
/// # Errors
/// The first mistake in the settings.
pub fn receivers(
    settings: &[WebhookSettings],
    render: RenderEvent,
) -> Result<Vec<Arc<dyn NotificationReceiver>>, WebhookError> {
    if settings.len() > RECEIVERS_MAX {
        return Err(WebhookError::TooMany);
    }
    let mut names = BTreeSet::new();
    if let Some(second) = settings.iter().find(|webhook| !names.insert(&webhook.name)) {
        return Err(WebhookError::SameName(second.name.clone()));
    }
    settings
        .iter()
        .map(|settings| Ok(Arc::new(Webhook::open(settings.clone(), render)?) as _))
        .collect()
}

struct Webhook {
    name: ReceiverName,
    url: Url,
    topics: BTreeSet<Topic>,
    delivery: Delivery,
    client: Client,
    render: RenderEvent,
}

impl Webhook {
    fn open(
        WebhookSettings { name, url, secret_file, format, dashboard_url, topics }: WebhookSettings,
        render: RenderEvent,
    ) -> Result<Self, WebhookError> {
        let Ok(url) = Url::parse(&url) else { return Err(WebhookError::Url(name)) };
        let Some(destination) = Destination::of_scheme(url.scheme()) else {
            return Err(WebhookError::Url(name));
        };
        let delivery = match (format, secret_file, dashboard_url.map(|url| Url::parse(&url))) {
            (Format::Events, Some(file), None) => {
                let secret = fs::read_to_string(&file)
                    .map_err(|error| WebhookError::Unreadable(file.clone(), error))?;
                Delivery::Events(SigningKey::parse(&secret).ok_or(WebhookError::Secret(file))?)
            }
            (Format::Chat, None, Some(Ok(dashboard))) => Delivery::Chat { dashboard },
            _ => return Err(WebhookError::Format(name)),
        };

        let client = client::build(destination, ANSWER_WITHIN)?;
        Ok(Self {
            name,
            url,
            topics: topics.unwrap_or_else(|| Topic::ALL.into()),
            delivery,
            client,
            render,
        })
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
        let request = self.client.post(self.url.clone()).header("content-type", "application/json");
        let events: Vec<Value> = notification.events.iter().cloned().map(self.render).collect();
        let request = match &self.delivery {
            Delivery::Chat { dashboard } => {
                request.body(chat::payload(&events, notification.count, dashboard.as_str()))
            }
            Delivery::Events(key) => {
                let id = format!("msg_{}", notification.id.hex());
                let now_secs = unix_ms() / 1000;
                let body = payload(notification, &events);
                let request = request.header("webhook-signature", key.sign(&id, now_secs, &body));
                request.header("webhook-id", id).header("webhook-timestamp", now_secs).body(body)
            }
        };

        Box::pin(async move {
            // Leave the URL out of errors, because it may contain a secret of the receiver.
            let status = request
                .send()
                .await
                .map_err(|error| error_chain::chain(&error.without_url()))?
                .status();
            if status.is_success() {
                Ok(())
            } else {
                Err(format!("the receiver answered {status}"))
            }
        })
    }
}

fn payload(notification: &Notification, events: &[Value]) -> String {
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
        format!(
            "v1,{}",
            STANDARD.encode(hmac_sha256(&self.0, &[format!("{id}.{at_secs}.{body}").as_bytes()]))
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_that_of_the_standards_example() {
        let key = SigningKey::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signature =
            key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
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
            let settings = serde_json::from_value(
                json!({ "name": "chat", "url": url, "secret_file": file.path() }),
            )
            .unwrap();
            let error =
                receivers(&vec![settings; times], |_| Value::Null).err().unwrap().to_string();
            assert!(error.contains(words) && !error.contains("hush"), "{error}");
        }
    }
}
