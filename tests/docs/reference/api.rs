//! Generates the page of the HTTP API from the OpenAPI document, which a test of `swell_http`
//! compares with the handlers.

use std::collections::BTreeMap;

use serde_json::Value;

use super::text::{capitalized, code, link, prose, table};
use crate::repository;

const INTRODUCTION: &str = "\
# HTTP API

This page lists every operation of the API, followed by the types of its requests and responses.
[Use the API](../guides/api.md) explains tokens, pages, retries and streams. Each server has the
same information at `/openapi.json`, with the patterns and limits of all inputs.

Times are milliseconds since 1970. Any operation can fail with a [Problem](#problem), whose `code`
is one of the [error codes](errors.md).";

pub fn page() -> Vec<String> {
    let document: Value =
        serde_json::from_str(&repository::read("src/http/src/openapi.json")).unwrap();
    let mut sections: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let section = sections.entry(capitalized(text(&operation["tags"][0]))).or_default();
            section.extend(operation_blocks(method, path, operation));
        }
    }

    let headings = sections.keys().map(String::as_str).chain(["Types"]);
    let contents = Vec::from_iter(headings.map(|heading| format!("- {}", link(heading, heading))));
    let mut blocks = vec![INTRODUCTION.to_owned(), contents.join("\n")];
    for (heading, section) in sections {
        blocks.push(format!("## {heading}"));
        blocks.extend(section);
    }

    blocks.push("## Types".to_owned());
    for (name, schema) in named_types(&document) {
        blocks.push(format!("### {name}"));
        blocks.extend(type_blocks(schema));
    }
    blocks.retain(|block| !block.is_empty());
    blocks
}

fn operation_blocks(method: &str, path: &str, operation: &Value) -> Vec<String> {
    let mut facts = vec![format!("- Operation: {}", code(text(&operation["operationId"])))];
    if let Some(permission) = operation["x-permission"].as_str() {
        facts.push(format!("- Permission: `{permission}`"));
    }
    if let Some(body) = operation.get("requestBody") {
        facts.push(format!("- Body: {}", content(body)));
    }
    for (status, response) in entries(&operation["responses"]) {
        if status != "default" {
            facts.push(format!("- Response {status}: {}", content(response)));
        }
    }

    let query = items(&operation["parameters"]).filter(|parameter| parameter["in"] == "query");
    let rows = query.map(|parameter| {
        let is_required = parameter["required"] == true;
        row(text(&parameter["name"]), &parameter["schema"], is_required, description(parameter))
    });
    vec![
        format!("### `{} {path}`", method.to_uppercase()),
        prose(text(&operation["summary"])),
        description(operation),
        facts.join("\n"),
        field_table("Query parameter", rows.collect()),
    ]
}

/// The forms that the body of a request or response can have.
fn content(body: &Value) -> String {
    let mut forms = Vec::new();
    for (media_type, form) in entries(&body["content"]) {
        forms.push(match media_type.as_str() {
            "application/json" | "application/problem+json" => type_name(&form["schema"]),
            "application/x-ndjson" => format!("one {} per line", type_name(&form["schema"])),
            other => code(other),
        });
    }
    if forms.is_empty() { "no body".to_owned() } else { forms.join(", or ") }
}

/// The types by name. A page counts as the type of its items, which may have no schema of its own.
fn named_types(document: &Value) -> BTreeMap<&str, &Value> {
    let mut types = BTreeMap::new();
    for (name, schema) in entries(&document["components"]["schemas"]) {
        if let Some(item) = name.strip_prefix("Page_") {
            types.entry(item).or_insert(&schema["properties"]["items"]["items"]);
        } else {
            types.insert(name.as_str(), schema);
        }
    }
    types
}

fn type_blocks(schema: &Value) -> Vec<String> {
    if schema.get("$ref").is_some() {
        return vec![format!("It includes the fields of {}.", type_name(schema))];
    }

    let mut blocks = vec![description(schema)];
    if schema.get("enum").is_some() {
        blocks.push(format!("Values: {}.", type_name(schema)));
    }
    blocks.extend(items(&schema["allOf"]).flat_map(type_blocks));
    for (index, variant) in items(&schema["oneOf"]).enumerate() {
        blocks.push(format!("**Form {}**", index + 1));
        blocks.extend(type_blocks(variant));
    }

    let rows = entries(&schema["properties"]).map(|(name, field)| {
        let is_required = items(&schema["required"]).any(|required| required == name);
        row(name, field, is_required, description(field))
    });
    blocks.push(field_table("Field", rows.collect()));
    blocks
}

fn type_name(schema: &Value) -> String {
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        return match name.strip_prefix("Page_") {
            Some(item) => format!("page of {}", link(item, item)),
            None => link(name, name),
        };
    }
    if schema.get("enum").is_some() {
        return Vec::from_iter(items(&schema["enum"]).filter_map(Value::as_str).map(code))
            .join(", ");
    }
    if schema.get("oneOf").is_some() {
        let variants = items(&schema["oneOf"]).filter(|variant| variant["type"] != "null");
        return Vec::from_iter(variants.map(type_name)).join(" or ");
    }

    let values = &schema["additionalProperties"];
    match schema["type"].as_str().or(schema["type"][0].as_str()).unwrap_or("any") {
        "array" => format!("list of {}", type_name(&schema["items"])),
        "object" if values.is_object() => format!("map of {}", type_name(values)),
        other => other.to_owned(),
    }
}

/// The description of a schema. That of an optional reference is inside its `oneOf`.
fn description(schema: &Value) -> String {
    let mut places = [schema].into_iter().chain(items(&schema["oneOf"]));
    let comment = places.find_map(|place| place["description"].as_str()).unwrap_or_default();
    // A link to Rust documentation leads nowhere in the manual.
    prose(&comment.replace("[`", "`").replace("`]", "`"))
}

fn row(name: &str, schema: &Value, is_required: bool, meaning: String) -> Vec<String> {
    let optional = if is_required { "" } else { " (optional)" };
    vec![code(name), type_name(schema) + optional, meaning]
}

fn field_table(noun: &str, rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() { String::new() } else { table(&[noun, "Type", "Meaning"], rows) }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
