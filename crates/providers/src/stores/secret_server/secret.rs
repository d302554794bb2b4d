//! A secret in the JSON form of Delinea's Go SDK, which users' templates depend on.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use crate::contract::Result;
use crate::json::write_string;
use crate::stores::cloud::{binary, malformed};

/// Member names in output order, with the JSON that replaces a missing value. Without one, zero is omitted.
type Layout = &'static [(&'static str, &'static str)];

const SECRET: Layout = &[
    ("Name", "\"\""),
    ("FolderID ID SiteID SecretTemplateID", "0"),
    ("SecretPolicyID PasswordTypeWebScriptID", ""),
    ("LauncherConnectAsSecretID CheckOutIntervalMinutes", "0"),
    ("Active CheckedOut CheckOutEnabled AutoChangeEnabled CheckOutChangePasswordEnabled", "false"),
    ("DelayIndexing EnableInheritPermissions EnableInheritSecretPolicy ProxyEnabled", "false"),
    ("RequiresComment SessionRecordingEnabled WebLauncherRequiresIncognitoMode", "false"),
];
const ITEM: Layout = &[
    ("ItemID FieldID FileAttachmentID", "0"),
    ("FieldName Slug FieldDescription Filename ItemValue", "\"\""),
    ("IsFile IsNotes IsPassword", "false"),
];
/// The member of an item that holds its downloaded file in base64. It is never encoded.
const CONTENT: &str = "Content";

/// Encodes a secret whose member names have any case.
pub(super) fn encode(secret: &Json) -> String {
    let items = member(secret, "Items").as_array().into_iter().flatten();
    let items: Vec<String> = items.map(|item| format!("{{{}}}", members(item, ITEM))).collect();
    format!("{{{},\"Items\":[{}]}}", members(secret, SECRET), items.join(","))
}

/// Gives a secret from the server the SDK's member names and defaults.
pub(super) fn normalize(secret: &Json) -> Result<Json> {
    if !member(secret, "ID").is_u64() {
        return Err(malformed("id"));
    }
    serde_json::from_str(&encode(secret)).map_err(|_| malformed("items"))
}

pub(super) fn attach(item: &mut Json, file: &SecretBytes) {
    item["ItemValue"] = String::from_utf8_lossy(file.expose()).into();
    item[CONTENT] = BASE64_STANDARD.encode(file.expose()).into();
}

/// The exact bytes of a field or its file.
pub(super) fn content(item: &Json) -> SecretBytes {
    binary(item, CONTENT).unwrap_or_else(|_| text(item, "ItemValue").to_owned().into())
}

pub(super) fn is_named(item: &Json, property: &str) -> bool {
    item["Slug"] == property || item["FieldName"] == property
}

pub(super) fn text<'a>(object: &'a Json, name: &str) -> &'a str {
    member(object, name).as_str().unwrap_or_default()
}

/// Looks a member up in any case, as Go's decoder does.
pub(super) fn member<'a>(object: &'a Json, name: &str) -> &'a Json {
    let mut members = object.as_object().into_iter().flatten();
    members.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Json::Null, |(_, value)| value)
}

fn members(object: &Json, layout: Layout) -> String {
    let mut encoded = Vec::new();
    for (name, zero) in
        layout.iter().flat_map(|(names, zero)| names.split(' ').map(move |name| (name, *zero)))
    {
        let mut out = format!("\"{name}\":");
        match member(object, name) {
            value if zero.is_empty() && (value.is_null() || *value == 0) => continue,
            Json::Null => out.push_str(zero),
            Json::String(value) => write_string(value, true, &mut out),
            value => out.push_str(&value.to_string()),
        }
        encoded.push(out);
    }
    encoded.join(",")
}
