//! Types of expressions and of values, with the names that messages print.

use std::fmt;
use std::sync::Arc;

/// The type of an expression.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Type {
    /// A type that is unknown until run time, and is compatible with every other.
    Dyn,
    /// The type of an invalid expression, which suppresses follow-up errors.
    Error,
    /// The type of `null`.
    Null,
    /// `bool`.
    Bool,
    /// A signed 64-bit integer.
    Int,
    /// An unsigned 64-bit integer.
    Uint,
    /// A 64-bit float.
    Double,
    /// Text.
    String,
    /// Binary data.
    Bytes,
    /// A point in time.
    Timestamp,
    /// A length of time.
    Duration,
    /// A primitive type that may also be null.
    Wrapper(Arc<Type>),
    /// A list of elements of one type.
    List(Arc<Type>),
    /// A map of keys of one type to values of another.
    Map(Arc<(Type, Type)>),
    /// An object with declared fields, or a library's type that upstream declares as an object.
    Object(Arc<str>),
    /// A type of which only the name and the parameters are known.
    Opaque(Arc<str>, Arc<[Type]>),
    /// The type of a type.
    Type(Option<Arc<Type>>),
    /// A type parameter of a generic overload.
    Param(Arc<str>),
    /// A type variable that the checker has yet to infer.
    Variable(u32),
}

/// The name of the type of optional values.
pub const OPTIONAL: &str = "optional_type";

impl Type {
    /// A list of `element`.
    pub fn list(element: Type) -> Self {
        Self::List(Arc::new(element))
    }

    /// A map of `key` to `value`.
    pub fn map(key: Type, value: Type) -> Self {
        Self::Map(Arc::new((key, value)))
    }

    /// The object type called `name`.
    pub fn object(name: &str) -> Self {
        Self::Object(name.into())
    }

    /// The opaque type called `name`, without parameters.
    pub fn opaque(name: &str) -> Self {
        Self::Opaque(name.into(), Arc::new([]))
    }

    /// An optional value of type `inner`.
    pub fn optional(inner: Type) -> Self {
        Self::Opaque(OPTIONAL.into(), Arc::new([inner]))
    }

    /// The type parameter called `name`.
    pub fn param(name: &str) -> Self {
        Self::Param(name.into())
    }

    /// The type of the type `inner`.
    pub fn type_of(inner: Type) -> Self {
        Self::Type(Some(Arc::new(inner)))
    }

    /// Creates the nullable form of the primitive type `inner`.
    pub fn wrapper(inner: Type) -> Self {
        Self::Wrapper(Arc::new(inner))
    }

    /// What an optional type holds, if this is one.
    pub(crate) fn optional_inner(&self) -> Option<&Type> {
        match self {
            Self::Opaque(name, parameters) if **name == *OPTIONAL => parameters.first(),
            _ => None,
        }
    }

    /// The type's name at run time: what `type(x)` prints.
    pub fn name(&self) -> &str {
        match self {
            Self::Dyn => "dyn",
            Self::Error => "error",
            Self::Null => "null_type",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::Duration => "google.protobuf.Duration",
            Self::Wrapper(inner) => inner.name(),
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Object(name) | Self::Opaque(name, _) | Self::Param(name) => name,
            Self::Type(_) => "type",
            Self::Variable(_) => "_var",
        }
    }

    /// Formats the type with the names that `type(x)` prints, for messages about an expression's result.
    pub fn evaluated(&self) -> String {
        let parameters: Vec<String> = self.parameters().into_iter().map(Self::evaluated).collect();
        match (self, parameters.is_empty()) {
            (Self::Wrapper(inner), _) => format!("wrapper({})", inner.evaluated()),
            (_, true) => self.name().to_owned(),
            (_, false) => format!("{}({})", self.name(), parameters.join(", ")),
        }
    }

    /// Returns the type's parameters, such as the key and value types of a map.
    pub fn parameters(&self) -> Vec<&Type> {
        match self {
            Self::List(element) => vec![element],
            Self::Map(entry) => vec![&entry.0, &entry.1],
            Self::Opaque(_, parameters) => parameters.iter().collect(),
            Self::Type(Some(inner)) => vec![inner],
            _ => Vec::new(),
        }
    }

    /// Whether this is `dyn`, which is compatible with every type.
    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self, Self::Dyn)
    }

    /// Whether this is `dyn` or the error type, neither of which causes a type mismatch.
    pub(crate) fn is_dyn_or_error(&self) -> bool {
        matches!(self, Self::Dyn | Self::Error)
    }
}

/// Formats the type as the checker's messages do.
impl fmt::Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => formatter.write_str("!error!"),
            Self::Null => formatter.write_str("null"),
            Self::Timestamp => formatter.write_str("timestamp"),
            Self::Duration => formatter.write_str("duration"),
            Self::Wrapper(inner) => write!(formatter, "wrapper({inner})"),
            Self::Type(None) => formatter.write_str("type"),
            Self::Variable(number) => write!(formatter, "_var{number}"),
            _ => {
                formatter.write_str(self.name())?;
                let parameters = self.parameters();
                if parameters.is_empty() {
                    return Ok(());
                }
                formatter.write_str("(")?;
                for (index, parameter) in parameters.iter().enumerate() {
                    if index > 0 {
                        formatter.write_str(", ")?;
                    }
                    fmt::Display::fmt(parameter, formatter)?;
                }
                formatter.write_str(")")
            }
        }
    }
}

impl fmt::Debug for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_print_as_upstream() {
        let cases = [
            (Type::Dyn, "dyn"),
            (Type::Null, "null"),
            (Type::list(Type::Int), "list(int)"),
            (Type::map(Type::String, Type::list(Type::Dyn)), "map(string, list(dyn))"),
            (Type::optional(Type::Int), "optional_type(int)"),
            (Type::type_of(Type::Int), "type(int)"),
            (Type::Type(None), "type"),
            (Type::Timestamp, "timestamp"),
            (Type::wrapper(Type::Bool), "wrapper(bool)"),
            (Type::opaque("net.IP"), "net.IP"),
        ];
        for (given, expected) in cases {
            assert_eq!(given.to_string(), expected);
        }
        let nested = Type::map(Type::String, Type::list(Type::optional(Type::Timestamp)));
        let expected = "map(string, list(optional_type(google.protobuf.Timestamp)))";
        assert_eq!(nested.evaluated(), expected);
        assert_eq!(Type::Null.evaluated(), "null_type");
    }
}
