//! The published JSON Schema of `swell.toml`, for editors and other tools. It is generated from the
//! types and their doc comments. The schema does not check that the parts are consistent with each
//! other; only [`super::PipelineFile::parse`] does.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};
use serde_json::Value;

use crate::{
    Image, Network, PipelineFile, Port, SecretUse,
    written_forms::{
        AmountText, DataDirectories, DirectoryOr, DurationText, Number, ShareText, SizeText,
    },
};

/// The schema (JSON Schema 2020-12) of a pipeline file. Unknown keys are refused everywhere.
pub fn json_schema() -> Value {
    let schema =
        SchemaSettings::draft2020_12().into_generator().into_root_schema_for::<PipelineFile>();
    let mut schema = schema.to_value();
    if let Value::Object(root) = &mut schema {
        root.insert("title".to_owned(), Value::from("swell.toml"));
        root.insert(
            "description".to_owned(),
            Value::from("How a repository is built, run and rolled out by Groundswell."),
        );
    }
    tidy(&mut schema);
    schema
}

/// Removes default values that are meaningless in TOML.
fn tidy(value: &mut Value) {
    match value {
        Value::Object(object) => {
            if object.get("default").is_some_and(is_no_news) {
                object.remove("default");
            }
            object.values_mut().for_each(tidy);
        }
        Value::Array(items) => items.iter_mut().for_each(tidy),
        _ => {}
    }
}

/// Whether a default value is useless. TOML has no null, and a section's default only repeats the
/// defaults of its keys.
fn is_no_news(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Object(_))
}

/// Implements [`JsonSchema`] for types whose written form differs from their fields.
macro_rules! written_as {
    ($($(#[$doc:meta])* $type:ident => $schema:tt;)*) => {$(
        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    )*};
}

written_as! {
    DurationText => {
        "description": "A length of time, such as \"250ms\", \"10s\", \"5m\" or \"1h30m\".",
        "type": "string",
        "pattern": "^([0-9]+(ms|s|m|h|d))+$"
    };
    SizeText => {
        "description": "A size, such as \"512MiB\", \"4GiB\" or \"200MB\".",
        "type": "string",
        "pattern": "^[0-9]+ ?(B|[kK]B|[MGT]B|[KMGT]iB)?$"
    };
    ShareText => {
        "description": "A share, such as \"10%\" or \"99.5%\".",
        "type": "string",
        "pattern": "^[0-9]+([.][0-9]{0,2})? ?%$"
    };
    AmountText => {
        "description": "A count such as 3, or a share such as \"10%\".",
        "anyOf": [
            { "type": "integer", "minimum": 0, "maximum": 4294967295u32 },
            { "type": "string", "pattern": "^([0-9]+|[0-9]+([.][0-9]{0,2})? ?%)$" }
        ]
    };
    Number => { "description": "A number with up to three decimals.", "type": "number", "minimum": 0 };
    Image => {
        "description": "\"host\": the runner's own system, read-only; or an imported OCI image, by name or `sha256:` digest.",
        "type": "string",
        "minLength": 1
    };
    Network => {
        "description": "\"none\", \"packages\" for the cluster's package hosts, or a list of host:port and \"packages\"; a host alone means port 443.",
        "anyOf": [{ "const": "none" }, { "const": "packages" }, { "type": "array", "items": { "type": "string" }, "maxItems": 64 }]
    };
    DataDirectories => {
        "description": "A list of directories, or a table of directories and their paths in the instance.",
        "anyOf": [
            { "type": "array", "items": { "type": "string" }, "maxItems": 32 },
            { "type": "object", "additionalProperties": { "type": "string" } }
        ]
    };
    Port => {
        "description": "\"auto\": one of two that each target keeps for the service; or a number.",
        "anyOf": [{ "const": "auto" }, { "type": "integer", "minimum": 1, "maximum": 65535 }]
    };
    SecretUse => {
        "description": "The name of a secret; with `file`, the variable is the path of a file that holds it.",
        "anyOf": [
            { "type": "string" },
            {
                "type": "object",
                "properties": { "file": { "type": "string" } },
                "required": ["file"],
                "additionalProperties": false
            }
        ]
    };
}

impl<T: JsonSchema> JsonSchema for DirectoryOr<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("DirectoryOr{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let directory = json_schema!({ "type": "string", "description": "The directory." });
        let mut table = generator.subschema_for::<T>();
        table.insert("description".into(), "The keys mean what they mean in `[build]`.".into());
        json_schema!({ "anyOf": [directory, table] })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::tidy;

    #[test]
    fn defaults_that_say_nothing_are_removed_from_alternatives_too() {
        let mut schema = json!({ "default": {}, "anyOf": [{ "default": null }, { "default": 0 }] });
        tidy(&mut schema);
        assert_eq!(schema, json!({ "anyOf": [{}, { "default": 0 }] }));
    }
}
