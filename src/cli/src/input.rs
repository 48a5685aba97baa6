//! Converts the text of arguments into the names, ids and enums that requests hold. It applies the
//! same rules as the server, and fails with the same code.

use serde::de::{
    DeserializeOwned,
    value::{Error, StrDeserializer},
};

use crate::failure::{Exit, Failure, Result};

/// Parses `text` as the type of a request's field.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    T::deserialize(StrDeserializer::<Error>::new(text)).map_err(|error| {
        Failure::new(Exit::Usage, "invalid", error.to_string())
            .hint("correct the value and try again")
    })
}

/// Parses an argument that may have been omitted.
pub fn parse_optional<T: DeserializeOwned>(text: Option<impl AsRef<str>>) -> Result<Option<T>> {
    text.map(|text| parse(text.as_ref())).transpose()
}

/// Parses the values of an argument that can be repeated.
pub fn parse_all<T: DeserializeOwned, C: FromIterator<T>>(texts: &[String]) -> Result<C> {
    texts.iter().map(|text| parse(text)).collect()
}
