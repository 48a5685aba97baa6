//! Adds to the OpenAPI document what the handlers' types do not express: patterns and bounds of
//! inputs, and links from a created resource to the operations on it.
//!
//! A name means the same thing throughout the API, so all of this is derived from the names of
//! parameters and fields. A new endpoint gets its constraints by using the same names. This module
//! only documents constraints and does not enforce them.

use serde_json::{Map, Value, json};

use crate::reads::page::LIMIT_MAX;
use swell_pipeline_file::FILE_BYTES_MAX;
use swell_records::{build::BuildState, rollout::RolloutState, trigger::Provider};
use swell_values::{ids::NAME_BYTES_MAX, image::IMAGE_NAME_BYTES_MAX};

const NAME: &str = r"[a-z0-9](\.?[a-z0-9_-])*";
/// Pattern of a decimal number that always fits in 64 bits.
const NUMBER: &str = "[0-9]{1,19}";
const SUBJECT: &str = "(cluster|archive|[^,/]+/[^,]*)";

/// The constraints of a string named `word` in requests below `/v1/COLLECTION`.
fn of_text(collection: &str, word: &str) -> Option<Value> {
    let pattern = |pattern: &str| json!({ "pattern": format!("^{pattern}$") });
    let states = |names: &[&str]| json!({ "enum": ([&["open", "ended"], names].concat()) });
    Some(match (collection, word) {
        ("builds", "id") => pattern(&format!("b{NUMBER}")),
        ("rollouts", "id") | ("blobs", "rollout") => pattern(&format!("r{NUMBER}")),
        ("tasks", "id") => pattern(&format!("j{NUMBER}")),
        ("volumes", "id") => pattern("[0-9a-f]{16}"),
        ("volumes", "before") => pattern(&format!("r{NUMBER}")),
        ("why", "id") => pattern(&format!("[br]{NUMBER}")),
        ("releases", "id") | ("rollbacks", "to") | (_, "release") => {
            pattern(&format!(r"{NAME}(\+{NAME})?@{NUMBER}"))
        }
        ("pipelines", "name") | (_, "pipeline") => {
            json!({ "pattern": format!(r"^{NAME}(\+{NAME})?$"), "maxLength": NAME_BYTES_MAX })
        }
        ("builds", "state") => states(&BuildState::ALL.map(BuildState::name)),
        ("rollouts", "state") => states(&RolloutState::ALL.map(RolloutState::name)),
        ("forges", "provider") => json!({ "enum": Provider::ALL.map(Provider::name) }),
        ("certificates", "host") => {
            json!({ "pattern": r"^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*\.?$", "maxLength": 254 })
        }
        ("domains", "domain" | "redirect") => pattern(".+"),
        ("domains", "service") => pattern(&format!("{NAME}/{NAME}/{NAME}")),
        ("registries" | "package-hosts", "host") => pattern(".+"),
        ("gateways", "gateway") => pattern("[^/]+"),
        ("artifacts", "prefix") => pattern("[0-9a-f]{0,63}"),
        ("events", "after") => pattern(&format!(r"{NUMBER}\.[0-9]{{1,9}}")),
        ("events", "subject") => pattern(&format!("{SUBJECT}(,{SUBJECT}){{0,31}}")),
        ("pipelines", "secret" | "flag")
        | ("environments", "window" | "from")
        | ("domains", "base_of" | "eab_secret")
        | ("rollouts", "from")
        | ("rotations", "secret")
        | ("teams", "account" | "repository")
        | (_, "team")
        | (
            _,
            "name" | "to" | "environment" | "service" | "target" | "hosted" | "hook_secret"
            | "token_secret" | "submodule_repo",
        ) => {
            json!({ "pattern": format!("^{NAME}$"), "maxLength": NAME_BYTES_MAX })
        }
        (_, "digest" | "if_plan" | "peer_key") => pattern("(sha256:)?[0-9a-fA-F]{64}"),
        (_, "image" | "reference") => {
            json!({ "pattern": "^[A-Za-z0-9][A-Za-z0-9._:/@-]*$", "maxLength": IMAGE_NAME_BYTES_MAX })
        }
        (_, "commit") => pattern("[0-9a-f]{40}([0-9a-f]{24})?"),
        (_, "min_bake" | "poll" | "age" | "history" | "retention_age" | "retention_history") => {
            pattern("([0-9]{1,9}(ms|s|m|h|d)){1,5}")
        }
        (_, "max_first_wave") => pattern(r"([0-9]{1,9}|100%|[0-9]{1,2}(\.[0-9]{1,2})?%)"),
        _ => return None,
    })
}

/// The bounds of an integer named `word`. All integers of the API are unsigned.
fn of_integer(word: &str, format: &Value) -> Value {
    match word {
        "limit" => json!({ "minimum": 1, "maximum": LIMIT_MAX }),
        "file_bytes" => json!({ "minimum": 1, "maximum": FILE_BYTES_MAX }),
        _ if format == "int32" => json!({ "format": "uint32", "maximum": u32::MAX }),
        _ => json!({ "format": "uint64", "maximum": u64::MAX }),
    }
}

/// Adds constraints and links to every operation of `document`.
pub fn complete(document: &mut Value) {
    let mut schemas = document["components"]["schemas"].take();
    let paths = document["paths"].clone();
    for (path, item) in entries(document.get_mut("paths")) {
        let collection = path.split('/').nth(2).unwrap_or_default();
        for (_, operation) in entries(Some(item)) {
            for parameter in elements(operation.get_mut("parameters")) {
                let word = parameter["name"].as_str().unwrap_or_default().to_owned();
                constrain(&mut parameter["schema"], collection, &word, &mut schemas);
            }
            if let Some(body) = operation.get_mut("requestBody") {
                constrain_body(body, collection, &mut schemas);
            }
            if let Some(created) = operation.pointer_mut("/responses/201") {
                link(created, path, &paths, &schemas);
            }
        }
    }
    document["components"]["schemas"] = schemas;
}

fn constrain_body(body: &mut Value, collection: &str, schemas: &mut Value) {
    if let Some(bytes) = body["content"].get_mut("application/octet-stream") {
        bytes["schema"] = json!({ "type": "string", "format": "binary", "minLength": 1 });
    }
    if let Some(schema) = body.pointer_mut("/content/application~1json/schema") {
        constrain(schema, collection, "", schemas);
        // No body counts as `{}`.
        let is_required =
            referred(schema).is_none_or(|name| schemas[name].get("required").is_some());
        body["required"] = is_required.into();
    }
}

/// Recursively adds constraints to the schema of the value named `word`. A pattern or maximum that
/// a handler declares is kept.
fn constrain(schema: &mut Value, collection: &str, word: &str, schemas: &mut Value) {
    if let Some(name) = referred(schema) {
        // The schema is taken out during the recursion, so that a schema that refers to itself
        // cannot loop.
        let mut named = schemas[name].take();
        constrain(&mut named, collection, word, schemas);
        schemas[name] = named;
        return;
    }

    for (word, property) in entries(schema.get_mut("properties")) {
        constrain(property, collection, word, schemas);
    }
    for variant in elements(schema.get_mut("oneOf")) {
        constrain(variant, collection, word, schemas);
        // The object's only key names the variant.
        if variant["properties"].as_object().is_some_and(|properties| properties.len() == 1) {
            variant["additionalProperties"] = false.into();
        }
    }

    if let Some(item) = schema.get_mut("items") {
        constrain(item, collection, word.strip_suffix('s').unwrap_or(word), schemas);
    }
    if ["pattern", "enum", "maximum"].iter().any(|stated| schema.get(stated).is_some()) {
        return;
    }

    let mut constraints = match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("string") => of_text(collection, word),
        Some("integer") => Some(of_integer(word, &schema["format"])),
        _ => None,
    };
    for (keyword, value) in entries(constraints.as_mut()) {
        schema[keyword] = value.take();
    }
}

/// Links the response of a creation, such as `POST /v1/builds`, to all operations below
/// `/v1/builds/{id}`, if the response has the field `id`.
fn link(created: &mut Value, path: &str, paths: &Value, schemas: &Value) {
    let Some(name) = referred(&created["content"]["application/json"]["schema"]) else { return };
    let mut links = Map::new();
    for (other, item) in paths.as_object().into_iter().flatten() {
        let field =
            other.strip_prefix(path).and_then(|rest| rest.strip_prefix("/{")?.split('}').next());
        let Some(field) = field.filter(|field| schemas[name]["properties"].get(field).is_some())
        else {
            continue;
        };
        for id in item
            .as_object()
            .into_iter()
            .flatten()
            .filter_map(|(_, operation)| operation["operationId"].as_str())
        {
            links
                .insert(id.to_owned(), json!({ "operationId": id, "parameters": { field: format!("$response.body#/{field}") } }));
        }
    }

    if !links.is_empty() {
        created["links"] = links.into();
    }
}

fn referred(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/components/schemas/")
}

fn entries(object: Option<&mut Value>) -> impl Iterator<Item = (&String, &mut Value)> {
    object.and_then(Value::as_object_mut).into_iter().flatten()
}

fn elements(array: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    array.and_then(Value::as_array_mut).into_iter().flatten()
}
