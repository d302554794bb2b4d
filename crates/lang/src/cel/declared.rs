//! Types that a schema declares, as the checker and the evaluator see them.

use std::collections::HashMap;
use std::sync::Arc;

use super::types::Type;

/// The value of [`DeclaredType::maximum`] for a type without a declared maximum.
pub(crate) const NO_MAXIMUM: u64 = i64::MAX as u64;

/// A type that a schema declares: its CEL type, how its JSON values are converted, and how large they can be.
#[derive(Debug, Clone)]
pub struct DeclaredType {
    /// The type that the checker uses.
    pub cel: Type,
    /// The structure of the JSON values.
    pub shape: Shape,
    /// Whether JSON `null` is a valid value.
    pub nullable: bool,
    /// The maximum number of characters, elements or entries, or [`NO_MAXIMUM`].
    pub maximum: u64,
    /// The length in bytes of the shortest JSON value of this type.
    pub minimum_serialized: u64,
}

/// The structure of a declared type's JSON values.
#[derive(Debug, Clone)]
pub enum Shape {
    /// Any JSON value, seen without a schema.
    Dyn,
    /// A JSON scalar, which is converted to this CEL type.
    Scalar(Scalar),
    /// A JSON array, which expressions see as a list.
    List {
        /// The type of the elements.
        element: Arc<DeclaredType>,
        /// How two lists are compared and joined.
        identity: ListIdentity,
    },
    /// A map with string keys.
    Map {
        /// The type of the values.
        element: Arc<DeclaredType>,
    },
    /// A JSON object with these declared fields.
    Object(Fields),
}

/// The CEL type that a JSON scalar is converted to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    /// A JSON boolean becomes a `bool`.
    Bool,
    /// A JSON integer becomes an `int`.
    Int,
    /// A JSON number becomes a `double`.
    Double,
    /// A JSON string stays a `string`.
    String,
    /// A base64 string becomes `bytes`.
    Bytes,
    /// A date without a time becomes a `timestamp`.
    Date,
    /// An RFC 3339 string becomes a `timestamp`.
    DateTime,
    /// A string such as `1h30m` becomes a `duration`.
    Duration,
    /// An integer or a string.
    IntOrString,
}

/// A schema's `x-kubernetes-list-type`, which decides how two lists are compared and joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListIdentity {
    /// The order of the elements matters.
    Atomic,
    /// The elements are unique, and their order does not matter.
    Set,
    /// The elements are objects that these key fields identify, and their order does not matter.
    Map(Vec<String>),
}

/// The fields that a schema declares for an object.
#[derive(Debug, Clone, Default)]
pub struct Fields {
    fields: Vec<Field>,
    by_name: HashMap<Arc<str>, u32>,
}

/// One field that a schema declares for an object.
#[derive(Debug, Clone)]
pub struct Field {
    /// The field's name in expressions, which is the escaped property name.
    pub name: Arc<str>,
    /// The property's name in JSON.
    pub property: Arc<str>,
    /// The field's type.
    pub declared: Arc<DeclaredType>,
}

impl Fields {
    /// Adds a field, replacing any earlier one of the same name.
    pub fn insert(&mut self, field: Field) {
        match self.by_name.get(&field.name) {
            Some(position) => self.fields[*position as usize] = field,
            None => {
                self.by_name.insert(field.name.clone(), self.fields.len() as u32);
                self.fields.push(field);
            }
        }
    }

    /// Looks up a field by its name in expressions.
    pub fn get(&self, name: &str) -> Option<&Field> {
        self.by_name.get(name).map(|position| &self.fields[*position as usize])
    }

    /// Looks up a field by its name in JSON.
    pub(crate) fn by_property(&self, property: &str) -> Option<&Field> {
        // The two names are equal unless the name was escaped, so the index is tried first.
        self.get(property)
            .filter(|field| *field.property == *property)
            .or_else(|| self.fields.iter().find(|field| *field.property == *property))
    }

    /// All fields.
    pub fn iter(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter()
    }
}

impl DeclaredType {
    /// The type of a value that has no schema.
    pub const DYN: DeclaredType = DeclaredType {
        cel: Type::Dyn,
        shape: Shape::Dyn,
        nullable: true,
        maximum: NO_MAXIMUM,
        minimum_serialized: 1,
    };

    /// Returns [`DeclaredType::DYN`] as a static reference, which a view of a JSON value can hold.
    pub(crate) fn dyn_type() -> &'static DeclaredType {
        static DYN: DeclaredType = DeclaredType::DYN;
        &DYN
    }

    /// The type of a list's elements or of a map's values.
    pub fn element(&self) -> &DeclaredType {
        match &self.shape {
            Shape::List { element, .. } | Shape::Map { element } => element,
            _ => Self::dyn_type(),
        }
    }

    /// Looks up a field by its name in expressions. A reserved word may be given without escaping.
    pub fn field(&self, name: &str) -> Option<&Field> {
        match &self.shape {
            Shape::Object(fields) => fields
                .get(name)
                .or_else(|| RESERVED.contains(&name).then(|| fields.get(&format!("__{name}__"))).flatten()),
            _ => None,
        }
    }
}

/// The reserved words of CEL, which cannot be identifiers.
const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Whether `word` is reserved in CEL.
pub fn is_reserved(word: &str) -> bool {
    RESERVED.contains(&word)
}

/// Escapes a property name for use in expressions. Returns `None` if it has no CEL spelling.
pub fn escape(name: &str) -> Option<String> {
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }

    let mut escaped = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(first) = rest.chars().next() {
        let (text, length) = match first {
            '_' if rest.starts_with("__") => ("__underscores__", 2),
            '.' => ("__dot__", 1),
            '-' => ("__dash__", 1),
            '/' => ("__slash__", 1),
            '_' => ("_", 1),
            other if other.is_ascii_alphanumeric() => (&rest[..1], 1),
            _ => return None,
        };
        escaped.push_str(text);
        rest = &rest[length..];
    }
    Some(escaped)
}
