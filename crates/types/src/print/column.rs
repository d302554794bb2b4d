//! The definition of a table's column.

use crate::Value;

/// The definition of one column of a table, as `kubectl get` receives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// The column's heading.
    pub name: String,
    /// OpenAPI type of the cells.
    pub kind: String,
    /// OpenAPI format of the cells; `name` marks the column with the object's name.
    pub format: String,
    /// What the column shows.
    pub description: String,
    /// A column of priority 0 is always shown, and one of priority 1 only with `-o wide`.
    pub priority: i64,
}

impl Column {
    /// Encodes the column as a `metav1.TableColumnDefinition`, with all five fields.
    pub fn to_value(&self) -> Value {
        let mut value = Value::from([
            ("name", self.name.as_str()),
            ("type", &self.kind),
            ("format", &self.format),
            ("description", &self.description),
        ]);
        value.set(&["priority"], self.priority);
        value
    }
}

/// A column's name, OpenAPI type, description and priority.
pub(super) type ColumnSpec = (&'static str, &'static str, &'static str, i64);

pub(super) const NAME: ColumnSpec =
    ("Name", "string", "Name of the object, unique among its kind in its namespace", 0);
pub(super) const AGE: ColumnSpec = ("Age", "string", "Time since the object was created", 0);
