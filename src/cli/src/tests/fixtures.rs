//! Completes the responses that tests write. A test gives only the fields that matter to it. Every
//! other field that the server's OpenAPI document requires gets an empty value, or the first
//! variant of its enum.

use std::sync::LazyLock;

use serde_json::{Value, json};

static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../http/src/openapi.json")).unwrap());

/// `value` with all required fields of the schema `name`, such as `RolloutView`.
pub fn complete(name: &str, mut value: Value) -> Value {
    fill(&DOCUMENT["components"]["schemas"][name], &mut value);
    value
}

/// Completes the successful response of an endpoint, if the response has the given media type.
pub fn complete_answer(method: &str, path: &str, media_type: &str, value: &mut Value) {
    let is_path = |pattern: &str| {
        pattern.split('/').count() == path.split('/').count()
            && pattern
                .split('/')
                .zip(path.split('/'))
                .all(|(wanted, part)| wanted == part || wanted.starts_with('{'))
    };
    let Some((_, methods)) =
        DOCUMENT["paths"].as_object().unwrap().iter().find(|(pattern, _)| is_path(pattern))
    else {
        return;
    };
    let mut responses =
        methods[method.to_lowercase()]["responses"].as_object().into_iter().flatten();
    if let Some((_, response)) = responses.find(|(status, _)| status.starts_with('2')) {
        fill(&response["content"][media_type]["schema"], value);
    }
}

/// The answer of `/v1/overview` with the fields of `rest`, and a pipeline for each of
/// `deployments`.
pub fn overview(deployments: &Value, mut rest: Value) -> Value {
    let pipeline =
        |deployment: &Value| json!({ "name": deployment["pipeline"], "deployments": [deployment] });
    rest["pipelines"] = deployments.as_array().unwrap().iter().map(pipeline).collect();
    rest
}

fn resolved(schema: &Value) -> &Value {
    schema["$ref"].as_str().map_or(schema, |reference| DOCUMENT.pointer(&reference[1..]).unwrap())
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn fill(schema: &Value, value: &mut Value) {
    let schema = resolved(schema);
    list(&schema["allOf"]).for_each(|part| fill(part, value));
    // Choose the variant that has all given fields, or otherwise the first one that is not null.
    let variants = || list(&schema["oneOf"]).filter(|variant| variant["type"] != "null");
    let has_fields = |variant: &&Value| {
        value.as_object().into_iter().flatten().all(|(name, given)| {
            let field = &variant["properties"][name];
            !field.is_null() && field["enum"].as_array().is_none_or(|names| names.contains(given))
        })
    };

    if let Some(variant) = variants().find(has_fields).or_else(|| variants().next()) {
        fill(variant, value);
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| fill(&schema["items"], item)),
        Value::Object(fields) => {
            for name in list(&schema["required"]).filter_map(Value::as_str) {
                fields.entry(name).or_insert_with(|| empty(&schema["properties"][name]));
            }
            fields.iter_mut().for_each(|(name, field)| fill(&schema["properties"][name], field));
        }
        _ => {}
    }
}

fn empty(schema: &Value) -> Value {
    let schema = resolved(schema);
    match schema["type"].as_str() {
        Some("string") => list(&schema["enum"]).next().cloned().unwrap_or(json!("")),
        Some("integer" | "number") => json!(0),
        Some("boolean") => json!(false),
        Some("array") => json!([]),
        _ if schema["type"].is_array() => Value::Null,
        _ => json!({}),
    }
}
