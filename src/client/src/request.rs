//! A request as a value: method, path, query and body. It does not know how it is sent.

use std::marker::PhantomData;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use serde::Serialize;
use serde_json::{Map, Value};

use swell_api::fleet::lifecycle::{DryRun, ImpactView};

const ESCAPED_IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED_IN_QUERY.remove(b'@').remove(b':');

/// A request whose response is a `T`. Only the functions of [`crate::api`] create requests.
#[derive(Clone)]
#[must_use]
pub struct Request<T> {
    pub(crate) parts: Parts,
    response: PhantomData<fn() -> T>,
}

/// A request without the type of its response, so that the transport is compiled only once. It is
/// not `Debug`, because a body may hold a secret.
#[derive(Clone)]
pub(crate) struct Parts {
    pub method: Method,
    /// Already escaped.
    pub path: String,
    pub query: Map<String, Value>,
    pub body: Option<Value>,
}

impl<T> Request<T> {
    pub(crate) fn get(template: &str, arguments: &[&str]) -> Self {
        Self { parts: Parts::new(Method::GET, template, arguments), response: PhantomData }
    }

    pub(crate) fn post(template: &str, arguments: &[&str]) -> Self {
        Self { parts: Parts::new(Method::POST, template, arguments), response: PhantomData }
    }

    pub(crate) fn delete(template: &str, arguments: &[&str]) -> Self {
        Self { parts: Parts::new(Method::DELETE, template, arguments), response: PhantomData }
    }

    pub(crate) fn query(mut self, query: &impl Serialize) -> Self {
        self.parts.query.extend(given_fields(serde_json::json!(query)));
        self
    }

    pub(crate) fn json(mut self, body: &impl Serialize) -> Self {
        self.parts.body = Some(given_fields(serde_json::json!(body)).into());
        self
    }

    /// The HTTP method, for a caller that has its own connection.
    pub fn method(&self) -> Method {
        self.parts.method.clone()
    }

    /// The escaped path with the query, as in the first line of an HTTP request.
    pub fn target(&self) -> String {
        self.parts.target()
    }

    /// The JSON body, which every POST has.
    pub fn body(&self) -> Option<&Value> {
        self.parts.body.as_ref()
    }
}

impl Request<ImpactView> {
    /// Sets whether the server only reports what the change would do.
    pub fn dry_run(self, is_dry_run: bool) -> Self {
        self.query(&DryRun { dry_run: Some(is_dry_run) })
    }
}

impl Parts {
    /// Replaces each placeholder of `template`, such as `{id}`, with the next argument.
    fn new(method: Method, template: &str, arguments: &[&str]) -> Self {
        let mut arguments = arguments.iter().copied();
        let mut path = String::new();
        for mut segment in template.split('/').skip(1) {
            if segment.starts_with('{') {
                segment = arguments.next().unwrap_or_default();
            }
            // URL parsers resolve these segments even when they are escaped.
            if !matches!(segment, "." | "..") {
                path.push('/');
                path.extend(utf8_percent_encode(segment, ESCAPED_IN_PATH));
            }
        }

        let body = if method == Method::POST { Some(Map::new().into()) } else { None };
        Self { method, path, query: Map::new(), body }
    }

    pub(crate) fn target(&self) -> String {
        let mut target = self.path.clone();
        for (index, (name, value)) in self.query.iter().enumerate() {
            let text = match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            target.extend([if index == 0 { "?" } else { "&" }, name.as_str(), "="]);
            target.extend(utf8_percent_encode(&text, ESCAPED_IN_QUERY));
        }
        target
    }
}

/// The fields of `object` that are not null. An older server refuses a field that it does not know,
/// so a request names only the fields that it uses.
fn given_fields(object: Value) -> Map<String, Value> {
    let Value::Object(mut fields) = object else { return Map::new() };
    fields.retain(|_, value| !value.is_null());
    fields
}
