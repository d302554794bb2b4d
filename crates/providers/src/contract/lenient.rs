//! Parses push metadata as upstream's YAML decoder does: any scalar is accepted where a string is expected.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value as Json};

use super::Result;
use super::error::invalid_field;

/// Parses `spec`. The error starts with `prefix` and names the field, never its value.
pub(super) fn parse<T: DeserializeOwned>(spec: &Json, prefix: &str) -> Result<T> {
    serde_path_to_error::deserialize(Lenient(spec)).map_err(|error| invalid_field(prefix, &error))
}

struct Lenient<'a>(&'a Json);

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Json::Object(members) => {
                let members = members.iter().map(|(name, value)| (name.as_str(), Lenient(value)));
                MapDeserializer::new(members).deserialize_any(visitor)
            }
            Json::Array(items) => SeqDeserializer::new(items.iter().map(Lenient)).deserialize_any(visitor),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Json::Number(number) if number.is_f64() => {
                visitor.visit_string(float(number.as_f64().unwrap_or_default()))
            }
            Json::Number(_) | Json::Bool(_) => visitor.visit_string(self.0.to_string()),
            Json::Null => visitor.visit_str(""),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_newtype_struct(name, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Go's shortest `%g` form of a 32-bit float, which has an exponent below 1e-4 and from 1e6 on.
fn float(number: f64) -> String {
    let number = number as f32;
    let scientific = format!("{number:e}");
    match scientific.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?))) {
        Some((digits, power)) if !(-4..6).contains(&power) => format!("{digits}e{power:+03}"),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    #[derive(Debug, Deserialize, PartialEq)]
    enum Policy {
        Merge,
    }

    #[derive(Debug, Deserialize, PartialEq)]
    struct Name(String);

    #[test]
    fn enums_and_newtypes_parse_beside_lenient_strings() {
        let parsed = super::parse::<(Policy, Name, String)>(&json!(["Merge", "a", 1234]), "metadata");
        assert_eq!(parsed, Ok((Policy::Merge, Name("a".to_owned()), "1234".to_owned())));
    }
}
