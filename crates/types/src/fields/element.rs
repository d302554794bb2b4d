//! One step of a field path, with its forms in `FieldsV1` and in messages.

use std::cmp::Ordering;
use std::fmt;

use crate::Value;
use crate::codec::{json, text};
use crate::fields::error::SetError;
use crate::fields::name::Name;
use crate::fields::numbers::read_numbers;
use crate::go::float::go_float;
use crate::validation::field::go_quote;

/// One step of a field path. The order is that in which Go prints them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathElement {
    /// A field of an object: `f:name`.
    Field(Name),
    /// An item of a list that is keyed: `k:{"uid":"…"}`, ordered by name.
    Key(Vec<(String, Scalar)>),
    /// An item of a set: `v:"x"`.
    Value(Scalar),
    /// An item by its position: `i:0`.
    Index(i64),
}

/// A value inside a path element, compared as structured-merge-diff compares values.
#[derive(Debug, Clone)]
pub struct Scalar(pub Value);

impl PartialEq for Scalar {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Scalar {}

impl PartialOrd for Scalar {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scalar {
    fn cmp(&self, other: &Self) -> Ordering {
        order(&self.0, &other.0)
    }
}

/// Orders values like structured-merge-diff. Integers and floats compare by value, and sort before strings,
/// booleans, lists, objects and null.
fn order(left: &Value, right: &Value) -> Ordering {
    let rank = |value: &Value| match value {
        Value::Int(_) | Value::Float(_) => 0,
        Value::String(_) | Value::Bytes(_) => 1,
        Value::Bool(_) => 2,
        Value::Array(_) => 3,
        Value::Object(_) => 4,
        Value::Null => 5,
    };
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => left.cmp(right),
        (left @ (Value::Int(_) | Value::Float(_)), right @ (Value::Int(_) | Value::Float(_))) => {
            as_float(left).partial_cmp(&as_float(right)).unwrap_or(Ordering::Equal)
        }
        (Value::String(left), Value::String(right)) => left.cmp(right),
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Array(left), Value::Array(right)) => {
            let unequal =
                left.iter().zip(right).map(|(left, right)| order(left, right)).find(|it| it.is_ne());
            unequal.unwrap_or_else(|| left.len().cmp(&right.len()))
        }
        (left, right) if rank(left) == rank(right) => json_text(left).cmp(&json_text(right)),
        (left, right) => rank(left).cmp(&rank(right)),
    }
}

fn as_float(value: &Value) -> f64 {
    match value {
        #[allow(clippy::cast_precision_loss, reason = "as structured-merge-diff compares them")]
        Value::Int(number) => *number as f64,
        Value::Float(number) => *number,
        _ => 0.0,
    }
}

fn json_text(value: &Value) -> String {
    let mut bytes = Vec::new();
    json::encode_untyped(value, &mut bytes);
    String::from_utf8(bytes).unwrap_or_else(|error| text::lossy(error.as_bytes()))
}

impl PathElement {
    /// Creates the element for the field `name` of an object.
    pub fn field(name: &str) -> Self {
        Self::Field(name.into())
    }

    /// Encodes the element as a key of `fieldsV1`, such as `f:name`.
    pub fn serialize(&self) -> String {
        match self {
            Self::Field(name) => ["f:", name.as_str()].concat(),
            Self::Key(fields) => {
                let fields: Vec<_> = fields
                    .iter()
                    .map(|(name, value)| {
                        format!("{}:{}", json_text(&name.as_str().into()), json_text(&value.0))
                    })
                    .collect();
                format!("k:{{{}}}", fields.join(","))
            }
            Self::Value(value) => format!("v:{}", json_text(&value.0)),
            Self::Index(index) => format!("i:{index}"),
        }
    }

    /// Parses a key of `fieldsV1`. Returns `None` if its prefix is of an unknown type of element.
    pub fn deserialize(key: &str) -> Result<Option<Self>, SetError> {
        if key.len() < 2 {
            return Err(SetError::new("key must be 2 characters long:"));
        }
        let (Some(rest), b':') = (key.get(2..), key.as_bytes()[1]) else {
            return Err(SetError::new(format!("missing colon: {key}")));
        };

        let json = || {
            let decoded = json::decode_untyped(rest.as_bytes());
            let mut value = decoded.map_err(|error| SetError::new(error.to_string()))?.object;
            read_numbers(&mut value);
            Ok(value)
        };
        Ok(Some(match key.as_bytes()[0] {
            b'f' => Self::Field(rest.into()),
            b'v' => Self::Value(Scalar(json()?)),
            b'i' => {
                let index = rest.strip_prefix('+').unwrap_or(rest).parse();
                Self::Index(index.map_err(|_| SetError::new(format!("invalid index: {rest}")))?)
            }
            b'k' => match json()? {
                Value::Object(fields) => {
                    Self::Key(fields.into_iter().map(|(name, value)| (name, Scalar(value))).collect())
                }
                _ => return Err(SetError::new("a key must be an object")),
            },
            _ => return Ok(None),
        }))
    }
}

/// As upstream prints a path, element by element: `.spec.containers[name="c"].image`.
impl fmt::Display for PathElement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(formatter, ".{name}"),
            Self::Key(fields) => {
                let fields: Vec<_> =
                    fields.iter().map(|(name, value)| format!("{name}={}", shown(&value.0))).collect();
                write!(formatter, "[{}]", fields.join(","))
            }
            Self::Value(value) => write!(formatter, "[={}]", shown(&value.0)),
            Self::Index(index) => write!(formatter, "[{index}]"),
        }
    }
}

/// Formats a whole path as upstream prints it.
pub(crate) fn path_text(path: &[PathElement]) -> String {
    path.iter().map(ToString::to_string).collect()
}

/// Formats a value inside a path element for a message.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        // Upstream has read every number as floating point.
        Value::Int(_) | Value::Float(_) => go_float(as_float(value)),
        Value::String(text) => go_quote(text),
        Value::Bytes(_) => "\"<secret contents redacted>\"".to_owned(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(","))
        }
        Value::Object(members) => {
            members.iter().map(|(key, value)| format!("{key}={}", shown(value))).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_have_go_s_order_and_form() {
        let port = |number: i64| {
            PathElement::Key(vec![
                ("containerPort".to_owned(), Scalar(Value::Int(number))),
                ("protocol".to_owned(), Scalar("TCP".into())),
            ])
        };
        let value = |value: Value| PathElement::Value(Scalar(value));
        let ordered = [
            PathElement::field("a"),
            PathElement::field("b"),
            port(80),
            port(443),
            value(2.into()),
            value(10.into()),
            value("10".into()),
            value(false.into()),
            PathElement::Index(0),
        ];
        assert!(ordered.is_sorted());
        assert_eq!(port(80).serialize(), r#"k:{"containerPort":80,"protocol":"TCP"}"#);
        assert_eq!(value("a<b".into()).serialize(), r#"v:"a\u003cb""#);
        assert_eq!(Scalar(Value::Float(80.0)), Scalar(Value::Int(80)));
        assert_eq!(
            path_text(&[PathElement::field("spec"), port(80), value("x\"y".into()), PathElement::Index(3)]),
            r#".spec[containerPort=80,protocol="TCP"][="x\"y"][3]"#
        );
    }

    #[test]
    fn floats_print_as_by_go() {
        for (number, text) in [
            (80.0, "80"),
            (0.0, "0"),
            (1.5, "1.5"),
            (999_999.0, "999999"),
            (1e6, "1e+06"),
            (123_456_789.0, "1.23456789e+08"),
            (1.25e-5, "1.25e-05"),
            (0.0001, "0.0001"),
            (-2.5e30, "-2.5e+30"),
        ] {
            assert_eq!(go_float(number), text);
        }
    }
}
