//! Items, and how a property selects from them.

use coffer_types::SecretBytes;
use serde::Deserialize;

use crate::contract::{ProviderError, Result, SecretMap, config};
use crate::https::segment;

/// An item, or its summary in a listing.
#[derive(Deserialize)]
pub(super) struct Item {
    pub(super) id: String,
    pub(super) vault: Vault,
    #[serde(default)]
    pub(super) title: String,
    pub(super) version: Option<u64>,
    category: Option<String>,
    pub(super) tags: Option<Vec<String>>,
    fields: Option<Vec<Field>>,
    files: Option<Vec<File>>,
}

#[derive(Deserialize)]
pub(super) struct Vault {
    pub(super) id: String,
}

#[derive(Deserialize)]
struct Field {
    #[serde(default)]
    label: String,
    value: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct File {
    pub(super) name: String,
    pub(super) content_path: String,
}

/// The target of a property. An empty name selects the default, or all.
pub(super) enum Part<'a> {
    Field(&'a str),
    File(&'a str),
}

/// The label that a property without a prefix stands for.
pub(super) fn label(property: &str) -> &str {
    if property.is_empty() { "password" } else { property }
}

impl Item {
    pub(super) fn path(&self) -> Result<String> {
        Ok(format!("{}/{}", self.vault.items_path()?, segment(&self.id)?))
    }

    pub(super) fn part<'a>(&self, property: &'a str) -> Part<'a> {
        match property.split_once('/') {
            Some(("field", label)) => Part::Field(label),
            Some(("file", name)) => Part::File(name),
            _ if self.category.as_deref() == Some("DOCUMENT") => Part::File(property),
            _ => Part::Field(property),
        }
    }

    /// The index of the field with this label, which must not be ambiguous.
    pub(super) fn position(&self, label: &str) -> Result<Option<usize>> {
        let mut matches = self.fields.iter().flatten().enumerate().filter(|(_, field)| field.label == label);
        match (matches.next(), matches.next()) {
            (first, None) => Ok(first.map(|(index, _)| index)),
            _ => Err(self.not_one_field(label)),
        }
    }

    pub(super) fn field(&self, property: &str) -> Result<SecretBytes> {
        let label = label(property);
        self.fields(label)?.remove(label).ok_or_else(|| self.not_one_field(label).absent())
    }

    /// The field with this label, or all fields for "".
    pub(super) fn fields(&self, label: &str) -> Result<SecretMap> {
        let mut values = SecretMap::new();
        for field in self.fields.iter().flatten().filter(|field| label.is_empty() || field.label == label) {
            if values.insert(field.label.clone(), field.value.clone().unwrap_or_default().into()).is_some() {
                return Err(self.not_one_field(&field.label));
            }
        }
        Ok(values)
    }

    /// The files with this name, or all files for "".
    pub(super) fn files(&self, name: &str) -> Vec<&File> {
        self.files.iter().flatten().filter(|file| name.is_empty() || file.name == name).collect()
    }

    fn not_one_field(&self, label: &str) -> ProviderError {
        let count = self.fields.iter().flatten().filter(|field| field.label == label).count();
        config(format!(
            "expected one 1Password ItemField matching: '{label}' in '{}', got {count}",
            self.title
        ))
    }
}

impl Vault {
    pub(super) fn items_path(&self) -> Result<String> {
        Ok(format!("/v1/vaults/{}/items", segment(&self.id)?))
    }
}
