//! The Go values that a template can reach. Types are tracked because functions and `printf` observe them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use coffer_types::SecretBytes;

use crate::context::Context;
use crate::error::Fallible;
use crate::time::Time;

#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    /// No value: a missing key, or nil as the result of a pipeline.
    Missing,
    /// Nil inside a list or a map.
    Nil,
    Bool(bool),
    Int(i64, IntType),
    /// A number, and its text if it was decoded from a document. That text is printed, because it may have more digits.
    Float(f64, Option<&'a str>),
    Str(&'a [u8]),
    List(List<'a>),
    Map(Map<'a>),
    Time(Time),
    /// A valid semantic version, as it was written.
    Version(&'a [u8]),
    /// A generated certificate, as the two strings that a template reads as `.Cert` and `.Key`.
    Certificate(&'a [Value<'a>]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntType {
    Int,
    Int64,
    Uint8,
    Uint64,
    Month,
    Weekday,
    Duration,
}

#[derive(Clone, Copy)]
pub(crate) struct List<'a> {
    pub(crate) of: ListType,
    /// Whether the list is Go's nil slice, which is `null` in JSON.
    pub(crate) nil: bool,
    pub(crate) items: &'a [Value<'a>],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListType {
    Any,
    Strings,
    Ints,
    Lists,
}

#[derive(Clone, Copy)]
pub(crate) enum Map<'a> {
    /// The caller's data, which is never copied.
    Data(&'a BTreeMap<String, SecretBytes>),
    Built(MapType, &'a RefCell<Entries<'a>>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MapType {
    Any,
    Strings,
    Maps,
}

pub(crate) type Entries<'a> = BTreeMap<&'a [u8], Value<'a>>;

/// Accessors such as `bytes` and `int` return Go's zero value for another type, because a function's
/// arguments are checked before it is called.
impl<'a> Value<'a> {
    pub(crate) const EMPTY: Self = Self::Str(b"");

    pub(crate) fn from_int(number: i64) -> Self {
        Self::Int(number, IntType::Int)
    }

    pub(crate) fn from_int64(number: i64) -> Self {
        Self::Int(number, IntType::Int64)
    }

    pub(crate) fn from_float(number: f64) -> Self {
        Self::Float(number, None)
    }

    pub(crate) fn nil_list(of: ListType) -> Self {
        Self::List(List { of, nil: true, items: &[] })
    }

    pub(crate) fn bytes(self) -> &'a [u8] {
        if let Self::Str(bytes) = self { bytes } else { b"" }
    }

    pub(crate) fn int(self) -> i64 {
        if let Self::Int(number, _) = self { number } else { 0 }
    }

    pub(crate) fn items(self) -> &'a [Self] {
        if let Self::List(list) = self { list.items } else { &[] }
    }

    pub(crate) fn map(self) -> Map<'a> {
        static NIL: BTreeMap<String, SecretBytes> = BTreeMap::new();
        if let Self::Map(map) = self { map } else { Map::Data(&NIL) }
    }

    pub(crate) fn time(self) -> Time {
        if let Self::Time(time) = self { time } else { Time::ZERO }
    }

    pub(crate) fn is_nil(self) -> bool {
        matches!(self, Self::Missing | Self::Nil)
    }

    /// Whether `if` treats the value as true, which is the opposite of sprig's `empty`.
    pub(crate) fn is_true(self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(flag) => flag,
            Self::Int(number, _) => number != 0,
            Self::Float(number, _) => number != 0.0,
            _ => self.length() != Some(0),
        }
    }

    pub(crate) fn length(self) -> Option<usize> {
        match self {
            Self::Str(bytes) => Some(bytes.len()),
            Self::List(list) => Some(list.items.len()),
            Self::Map(Map::Data(data)) => Some(data.len()),
            Self::Map(Map::Built(_, entries)) => Some(entries.borrow().len()),
            _ => None,
        }
    }

    /// Returns the name of the value's Go type, as `%T` prints it.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "<nil>",
            Self::Int(_, IntType::Month) => "time.Month",
            Self::Int(_, IntType::Weekday) => "time.Weekday",
            Self::Int(_, IntType::Duration) => "time.Duration",
            Self::Bool(_) | Self::Int(..) | Self::Float(_, _) | Self::Str(_) => self.kind(),
            Self::List(list) => match list.of {
                ListType::Any => "[]interface {}",
                ListType::Strings => "[]string",
                ListType::Ints => "[]int",
                ListType::Lists => "[][]interface {}",
            },
            Self::Map(map) => match map.of() {
                MapType::Any => "map[string]interface {}",
                MapType::Strings => "map[string]string",
                MapType::Maps => "map[string]map[string]string",
            },
            Self::Time(_) => "time.Time",
            Self::Version(_) => "*semver.Version",
            Self::Certificate(_) => "sprig.certificate",
        }
    }

    /// Returns the name of the value's Go `reflect.Kind`, such as `map` or `slice`.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "invalid",
            Self::Bool(_) => "bool",
            Self::Int(_, IntType::Int | IntType::Month | IntType::Weekday) => "int",
            Self::Int(_, IntType::Int64 | IntType::Duration) => "int64",
            Self::Int(_, IntType::Uint8) => "uint8",
            Self::Int(_, IntType::Uint64) => "uint64",
            Self::Float(_, _) => "float64",
            Self::Str(_) => "string",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
            Self::Time(_) | Self::Certificate(_) => "struct",
            Self::Version(_) => "ptr",
        }
    }

    /// Whether two values are equal at every depth, as Go's `reflect.DeepEqual` decides.
    pub(crate) fn deep_equal(self, other: Self, context: &Context<'a>, depth: usize) -> Fallible<bool> {
        context.visit(depth)?;
        if self.type_name() != other.type_name() || self.length() != other.length() {
            return Ok(false);
        }

        let all = |left: &[Self], right: &[Self]| {
            let mut results = left.iter().zip(right).map(|(a, b)| a.deep_equal(*b, context, depth + 1));
            results.find(|equal| !matches!(equal, Ok(true))).unwrap_or(Ok(true))
        };
        let flat = |map: Map<'a>| -> Fallible<Vec<Self>> {
            Ok(map.entries(context)?.into_iter().flat_map(|(key, value)| [Self::Str(key), value]).collect())
        };

        Ok(match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Int(a, _), Self::Int(b, _)) => a == b,
            (Self::Float(a, _), Self::Float(b, _)) => a == b,
            (Self::Time(a), Self::Time(b)) => a == b,
            (Self::Str(a), Self::Str(b)) | (Self::Version(a), Self::Version(b)) => {
                context.scan(a)?;
                a == b
            }
            (Self::List(a), Self::List(b)) => a.nil == b.nil && all(a.items, b.items)?,
            (Self::Certificate(a), Self::Certificate(b)) => all(a, b)?,
            (Self::Map(a), Self::Map(b)) => all(&flat(a)?, &flat(b)?)?,
            _ => self.is_nil(),
        })
    }
}

impl<'a> Map<'a> {
    pub(crate) fn of(self) -> MapType {
        match self {
            Self::Data(_) => MapType::Strings,
            Self::Built(of, _) => of,
        }
    }

    pub(crate) fn get(self, key: &[u8]) -> Option<Value<'a>> {
        match self {
            Self::Data(data) => data.get(str::from_utf8(key).ok()?).map(|value| Value::Str(value.expose())),
            Self::Built(_, entries) => entries.borrow().get(key).copied(),
        }
    }

    /// Returns a snapshot of the entries, sorted by key.
    pub(crate) fn entries(self, context: &Context<'a>) -> Fallible<Vec<(&'a [u8], Value<'a>)>> {
        let entries: Vec<_> = match self {
            Self::Data(data) => {
                data.iter().map(|(key, value)| (key.as_bytes(), Value::Str(value.expose()))).collect()
            }
            Self::Built(_, entries) => entries.borrow().iter().map(|(key, value)| (*key, *value)).collect(),
        };
        // The cost is high enough that nested snapshots run out of steps before they outgrow the memory limit.
        context.spend(entries.iter().map(|(key, _)| 4 + key.len() / 16).sum())?;
        Ok(entries)
    }
}
