//! The field and label selectors of a request, as webhook authorizers see them.

use coffer_lang::field_selector::FieldSelector;
use coffer_lang::label_selector::{LabelSelector, Operator};
use coffer_types::Value;

/// The field and label selectors of a list, watch or deletecollection, as authorizers see them.
///
/// A requirement that cannot be expressed is dropped, which makes the request look broader than it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Selectors {
    pub(super) fields: Vec<Requirement>,
    pub(super) labels: Vec<Requirement>,
}

/// One condition of a selector, in the form that a SubjectAccessReview uses.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Requirement {
    pub(super) key: String,
    pub(super) operator: &'static str,
    pub(super) values: Vec<String>,
}

impl Selectors {
    /// Parses the query parameters `fieldSelector` and `labelSelector`.
    pub fn parse(fields: &str, labels: &str) -> Self {
        let fields = FieldSelector::parse(fields);
        let labels = LabelSelector::parse(labels);

        let fields = fields.iter().flat_map(FieldSelector::terms).map(|term| Requirement {
            key: term.field.clone(),
            operator: if term.equal { "In" } else { "NotIn" },
            values: vec![term.value.clone()],
        });

        let labels = labels.iter().flat_map(LabelSelector::requirements).filter_map(|label| {
            let operator = match label.operator {
                Operator::In | Operator::Equals | Operator::DoubleEquals => "In",
                Operator::NotIn | Operator::NotEquals => "NotIn",
                Operator::Exists => "Exists",
                Operator::DoesNotExist => "DoesNotExist",
                Operator::GreaterThan | Operator::LessThan => return None,
            };
            Some(Requirement {
                key: label.key.clone(),
                operator,
                values: label.values.iter().cloned().collect(),
            })
        });

        Self { fields: fields.collect(), labels: labels.collect() }
    }

    /// Reads the `resourceAttributes` of a SubjectAccessReview.
    pub(crate) fn of_review(resource: &Value) -> Self {
        let raw = |field| resource.str_at(&[field, "rawSelector"]);
        let listed = |field| resource.items_at(&[field, "requirements"]).iter().filter_map(Requirement::read);

        let mut selectors = Self::parse(raw("fieldSelector"), raw("labelSelector"));
        selectors.fields.extend(listed("fieldSelector").filter(|field| field.values.len() == 1));
        selectors.labels.extend(listed("labelSelector"));
        selectors
    }

    /// The node that `spec.nodeName` must equal, or "".
    pub fn node(&self) -> &str {
        let found = self.fields.iter().find(|field| field.key == "spec.nodeName" && field.operator == "In");
        found.and_then(|field| field.values.first()).map_or("", String::as_str)
    }
}

impl Requirement {
    /// Reads a requirement. Returns `None` if its operator is unknown or does not fit the presence of values.
    fn read(item: &Value) -> Option<Self> {
        let values: Vec<String> =
            item.items_at(&["values"]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let valid = if values.is_empty() { ["Exists", "DoesNotExist"] } else { ["In", "NotIn"] };
        let operator = valid.into_iter().find(|operator| *operator == item.str_at(&["operator"]))?;
        Some(Self { key: item.str_at(&["key"]).to_owned(), operator, values })
    }
}
