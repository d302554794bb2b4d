//! Items as the core describes them. Members that are not used are kept for updates.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

/// A vault or an item in a list.
#[derive(Deserialize)]
pub(super) struct Overview {
    pub(super) id: String,
    pub(super) title: String,
    #[serde(default)]
    pub(super) tags: Vec<String>,
}

#[derive(Deserialize, Serialize, Clone, PartialEq)]
pub(super) struct Item {
    pub(super) id: String,
    pub(super) title: String,
    pub(super) category: String,
    pub(super) fields: Vec<Field>,
    pub(super) files: Vec<Json>,
    pub(super) sections: Vec<Json>,
    pub(super) tags: Vec<String>,
    pub(super) notes: String,
    #[serde(flatten)]
    other: Map<String, Json>,
}

#[derive(Deserialize, Serialize, Clone, PartialEq)]
#[serde(rename_all = "camelCase")]
pub(super) struct Field {
    id: String,
    pub(super) title: String,
    pub(super) value: String,
    pub(super) field_type: String,
    /// The field's section. 1Password's SDK returns an empty ID for a field outside of sections, but rejects one in a
    /// write.
    #[serde(skip_serializing_if = "is_unset")]
    section_id: Option<String>,
    #[serde(flatten)]
    other: Map<String, Json>,
}

impl Field {
    pub(super) fn new(title: &str, value: &str, field_type: &str) -> Self {
        let [id, title, value, field_type] = [title, title, value, field_type].map(str::to_owned);
        Self { id, title, value, field_type, section_id: None, other: Map::new() }
    }
}

impl Item {
    /// Whether deleting the item would lose nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty()
            && self.files.is_empty()
            && self.sections.is_empty()
            && self.notes.is_empty()
            && self.other.get("websites").and_then(Json::as_array).is_none_or(Vec::is_empty)
            && self.other.get("document").is_none_or(Json::is_null)
    }
}

fn is_unset(id: &Option<String>) -> bool {
    id.as_deref().is_none_or(str::is_empty)
}
