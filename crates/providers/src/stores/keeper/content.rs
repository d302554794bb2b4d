//! The values of a record, as upstream presents them.

use std::collections::BTreeSet;

use coffer_types::SecretBytes;
use prost::Message;
use serde::Deserialize;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::contract::{Result, SecretMap, absent_if, config};
use crate::go_json;
use crate::json;
use crate::stores::cloud::{malformed, or};

/// A Keeper record and its attachments. It is a protobuf message only so that it can be passed on as the bytes of a
/// fetched secret.
#[derive(Message)]
pub(super) struct Content {
    #[prost(string, tag = "1")]
    pub(super) json: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) files: Vec<Attachment>,
}

#[derive(Message)]
pub(super) struct Attachment {
    #[prost(string, tag = "1")]
    pub(super) title: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) bytes: Vec<u8>,
}

/// A record whose values have unique names.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Values {
    title: String,
    #[serde(rename = "type")]
    kind: String,
    fields: Option<Vec<Field>>,
    custom: Option<Vec<Field>>,
    #[serde(skip)]
    files: Vec<Attachment>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Field {
    #[serde(rename = "type")]
    kind: String,
    label: Option<String>,
    value: Option<Vec<Box<RawValue>>>,
}

impl Values {
    pub(super) fn new(Content { json, files }: Content) -> Result<Self> {
        let values = Self { files, ..serde_json::from_str(&json).map_err(|_| malformed("data"))? };
        let mut seen = BTreeSet::new();
        let fields = values.named_fields().map(|(name, _)| name);
        let repeated = fields
            .chain(values.files.iter().map(|file| file.title.as_str()))
            .find(|name| !seen.insert(*name));
        if let Some(name) = repeated {
            return Err(config(format!(
                "the record {:?} has more than one value named {name:?}",
                values.title
            )));
        }
        Ok(values)
    }

    /// All fields that have a value, and all attachments.
    pub(super) fn all(&self) -> Result<SecretMap> {
        let mut all: SecretMap =
            self.files.iter().map(|file| (file.title.clone(), file.bytes.clone().into())).collect();
        for (name, field) in self.named_fields() {
            let value = match field.value.as_deref().unwrap_or_default() {
                [] => continue,
                [single] if let Some(text) = json::string(single.get()) => text,
                [single] => encode(single)?,
                several => encode(&several)?,
            };
            all.insert(name.to_owned(), value.into());
        }
        if all.is_empty() {
            Err(config(format!("the record {:?} has no values", self.title)))
        } else {
            Ok(all)
        }
    }

    /// One value. Standard fields with file references or one-time code seeds cannot be selected.
    pub(super) fn property(&self, name: &str) -> Result<SecretBytes> {
        let is_hidden =
            |field: &Field| field.name() == name && matches!(&*field.kind, "fileRef" | "oneTimeCode");
        let is_selectable = !self.fields.iter().flatten().any(is_hidden);
        let missing = || config(format!("the record {:?} has no value named {name:?}", self.title));
        self.all()?.remove(name).filter(|_| is_selectable).ok_or_else(|| absent_if(is_selectable, missing()))
    }

    /// The whole record. As upstream, an attachment's title is in the member `type`.
    pub(super) fn to_json(&self) -> Result<SecretBytes> {
        if let Some(file) = self.files.iter().find(|file| std::str::from_utf8(&file.bytes).is_err()) {
            return Err(config(format!(
                "the attachment {:?} is not UTF-8, so the record has no JSON form; use a property or extract",
                file.title
            )));
        }
        let files = self.files.iter().map(|file| {
            format!(r#"{{"type":{},"content":{}}}"#, quote(&file.title), go_json::string(&file.bytes, true))
        });
        let files = if self.files.is_empty() { "null".to_owned() } else { array(files.collect()) };
        let title = quote(&self.title);
        let kind = quote(&self.kind);
        let fields = fields_json(self.fields.as_deref(), false)?;
        let custom = fields_json(self.custom.as_deref(), true)?;
        Ok(format!(
            r#"{{"title":{title},"type":{kind},"fields":{fields},"custom":{custom},"files":{files}}}"#
        )
        .into())
    }

    fn named_fields(&self) -> impl Iterator<Item = (&str, &Field)> {
        let standard = self.fields.iter().flatten().map(|field| (field.name(), field));
        standard.chain(self.custom.iter().flatten().map(|field| (field.label(), field)))
    }
}

impl Field {
    fn label(&self) -> &str {
        self.label.as_deref().unwrap_or_default()
    }

    fn name(&self) -> &str {
        or(self.label(), &self.kind)
    }
}

fn fields_json(fields: Option<&[Field]>, keep_empty_label: bool) -> Result<String> {
    let Some(fields) = fields else { return Ok("null".to_owned()) };
    let object = |field: &Field| {
        let label = match field.label() {
            "" if !keep_empty_label => String::new(),
            label => format!(r#""label":{},"#, quote(label)),
        };
        Ok(format!(r#"{{"type":{},{label}"value":{}}}"#, quote(&field.kind), encode(&field.value)?))
    };
    fields.iter().map(object).collect::<Result<_>>().map(array)
}

fn array(items: Vec<String>) -> String {
    format!("[{}]", items.join(","))
}

fn quote(text: &str) -> String {
    go_json::string(text.as_bytes(), true)
}

fn encode(value: &impl Serialize) -> Result<String> {
    let text = serde_json::to_string(value).ok();
    text.and_then(|text| json::canonical(&text, true)).ok_or_else(|| malformed("value"))
}
