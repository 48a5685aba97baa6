//! Generates the page of the pipeline file from the schema that is published as
//! config/swell.schema.json.

use serde_json::Value;
use swell_pipeline_file::json_schema;

use super::text::{capitalized, code, link, prose, split_default, table};

const INTRODUCTION: &str = "\
# swell.toml

This page lists every key of the pipeline file with its type, its default and its meaning.
`swell validate` checks a file, and `swell schema` prints the same keys as a JSON Schema for editors.";

pub fn page() -> Vec<String> {
    let root = json_schema();
    let mut blocks = vec![INTRODUCTION.to_owned(), "## Top level".to_owned()];
    describe(&root, "", &root, &mut blocks);
    let types = root["$defs"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(_, definition)| is_named_type(definition));
    let rows = types.map(|(name, definition)| {
        vec![type_name(name), form(&root, definition), prose(description(definition))]
    });
    blocks.extend(["## Types".to_owned(), table(&["Type", "Written as", "Meaning"], rows)]);
    blocks
}

/// Adds the keys of a table, and then a section for each table below it. `prefix` is the table's
/// path with a final dot.
fn describe(root: &Value, prefix: &str, schema: &Value, blocks: &mut Vec<String>) {
    let mut rows = Vec::new();
    let mut sections = Vec::new();
    for (key, property) in schema["properties"].as_object().unwrap() {
        let path = format!("{prefix}{key}");
        let ways_down = [
            (property, format!("[{path}]")),
            (&property["items"], format!("[[{path}]]")),
            (&property["additionalProperties"], format!("[{path}.NAME]")),
        ];
        match ways_down
            .into_iter()
            .find(|(inner, _)| resolve(root, inner).get("properties").is_some())
        {
            Some((inner, header)) => {
                rows.push(vec![
                    code(key),
                    link(&code(&header), &header),
                    String::new(),
                    prose(description(property)),
                ]);
                sections.push((resolve(root, inner), header));
            }
            None => rows.push(row(root, schema, key)),
        }
    }

    blocks.push(table(&["Key", "Type", "Default", "Meaning"], rows));
    for (inner, header) in sections {
        if header == "[accessory.NAME]" {
            let about = "See [the guide](../guides/accessories.md), and the keys of a service.";
            blocks.extend([format!("## `{header}`"), about.to_owned()]);
            continue;
        }

        // Some descriptions begin with the table's header.
        let about = description(inner);
        let about = match about.split_once("`: ") {
            Some((_, rest)) if about.starts_with('`') => rest,
            _ => about,
        };
        let level = if prefix.is_empty() { "##" } else { "###" };
        blocks.extend([format!("{level} `{header}`"), prose(&capitalized(about))]);
        describe(root, &format!("{}.", header.trim_matches(['[', ']'])), inner, blocks);
    }
}

fn row(root: &Value, parent: &Value, key: &str) -> Vec<String> {
    let property = &parent["properties"][key];
    let (mut meaning, in_words) = split_default(description(property));
    for choice in
        choices(resolve(root, property)).iter().filter(|choice| choice.get("description").is_some())
    {
        meaning += &format!("<br>{}: {}", form(root, choice), prose(description(choice)));
    }

    let is_required = parent["required"]
        .as_array()
        .is_some_and(|keys| keys.iter().any(|other| other.as_str() == Some(key)));
    let without = if is_required { "required" } else { "none" };
    let default = in_words
        .or_else(|| property.get("default").map(literal))
        .unwrap_or_else(|| without.to_owned());
    vec![code(key), form(root, property), default, meaning]
}

/// How a value is written, such as "list of strings".
fn form(root: &Value, schema: &Value) -> String {
    let any_of = |forms: Vec<String>| forms.join(" or ");
    if let Some(name) = reference(schema) {
        let definition = resolve(root, schema);
        if is_named_type(definition) {
            link(&type_name(name), "Types")
        } else {
            form(root, definition)
        }
    } else if !choices(schema).is_empty() {
        any_of(choices(schema).iter().map(|choice| form(root, choice)).collect())
    } else if let Some(values) = schema["enum"].as_array() {
        any_of(values.iter().map(literal).collect())
    } else if let Some(value) = schema.get("const") {
        literal(value)
    } else if let Some(properties) = schema["properties"].as_object() {
        format!(
            "`{{ {} }}`",
            properties.keys().map(|key| format!("{key} = …")).collect::<Vec<_>>().join(", ")
        )
    } else {
        match schema["type"].as_str().unwrap() {
            "array" => format!("list of {}s", form(root, &schema["items"])),
            "object" => format!("table of {}s", form(root, &schema["additionalProperties"])),
            plain => plain.to_owned(),
        }
    }
}

/// Whether a definition is explained in the section of types. Tables and described choices are
/// explained where they are used.
fn is_named_type(definition: &Value) -> bool {
    definition.get("properties").is_none()
        && choices(definition).iter().all(|choice| choice.get("description").is_none())
}

/// Turns `SizeText` into "size", and `SecretUse` into "secret use".
fn type_name(definition: &str) -> String {
    let mut name = String::new();
    for letter in definition.trim_end_matches("Text").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push(' ');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/$defs/")
}

fn resolve<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    reference(schema).map_or(schema, |name| &root["$defs"][name])
}

fn choices(schema: &Value) -> &[Value] {
    schema["oneOf"].as_array().or(schema["anyOf"].as_array()).map(Vec::as_slice).unwrap_or_default()
}

fn description(schema: &Value) -> &str {
    schema["description"]
        .as_str()
        .unwrap_or_else(|| panic!("give this part of the pipeline file a doc comment: {schema}"))
}

fn literal(value: &Value) -> String {
    code(value.to_string().replace(',', ", "))
}
