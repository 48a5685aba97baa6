//! Reads types that are both a request and a part of a response. A server refuses an unknown field
//! in a request, since it may be a typo. In a response, such a field comes from a newer server.

use serde::{Deserialize, Deserializer, de};
use serde_json::Value;
use utoipa::{
    PartialSchema,
    openapi::{RefOr, Schema},
};

/// Deserializes a `Strict`, or an option or a list of it, and skips the fields that it lacks.
pub(crate) fn read<'de, Strict, T, D>(deserializer: D) -> Result<T, D::Error>
where
    Strict: PartialSchema,
    T: de::DeserializeOwned,
    D: Deserializer<'de>,
{
    let mut value = Value::deserialize(deserializer)?;
    let items = match &mut value {
        Value::Array(items) => items.as_mut_slice(),
        one => std::slice::from_mut(one),
    };

    if let RefOr::T(Schema::Object(schema)) = Strict::schema() {
        for fields in items.iter_mut().filter_map(Value::as_object_mut) {
            fields.retain(|name, _| schema.properties.contains_key(name));
        }
    }
    serde_json::from_value(value).map_err(de::Error::custom)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::read;
    use crate::access::protection::ProtectionView;

    #[test]
    fn unknown_field_is_refused_in_a_request_and_skipped_in_a_response() {
        let newer = json!({ "approvals": 2, "quorum": 3 });
        assert!(serde_json::from_value::<ProtectionView>(newer.clone()).is_err());

        let list = read::<ProtectionView, Vec<ProtectionView>, _>(json!([newer])).unwrap();
        assert_eq!(list[0].approvals, 2);
        let one = read::<ProtectionView, Option<ProtectionView>, _>(newer).unwrap();
        assert_eq!(one.unwrap().approvals, 2);
    }
}
