//! Reads a file with manifests or values. Errors name files and keys, never values.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_providers::contract::SecretMap;
use coffer_template::yaml;
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;
use coffer_types::user_error::UserError;
use serde_json::Value as Json;

/// The largest input file, in bytes.
const MAX_FILE: u64 = 16 << 20;

/// The content of a file or of standard input, with its name for error messages.
pub struct Input {
    pub name: String,
    pub content: SecretBytes,
}

impl Input {
    pub fn read(path: &Path) -> Result<Self, UserError> {
        Self::read_at_most(path, MAX_FILE)
    }

    /// Reads `path`, or standard input for `-`, and fails if it has more than `limit` bytes.
    pub fn read_at_most(path: &Path, limit: u64) -> Result<Self, UserError> {
        let name = if path == "-" { "standard input".to_owned() } else { path.display().to_string() };
        let unreadable = |error| UserError::unreachable(format!("cannot read {name}: {error}"));
        let reader: &mut dyn Read =
            if path == "-" { &mut std::io::stdin() } else { &mut File::open(path).map_err(unreadable)? };

        let mut bytes = Vec::new();
        if limit < reader.take(limit + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 {
            return Err(UserError::problem(format!("{name} is larger than {} MiB", limit >> 20)));
        }

        let content = to_utf8(SecretBytes::new(bytes).expose());
        Ok(Self { content: content.map_err(|error| UserError::problem(format!("{name}: {error}")))?, name })
    }

    pub fn invalid(&self, reason: impl Display) -> UserError {
        UserError::problem(format!("{}: {reason}", self.name))
    }

    /// Whether the file looks like one of ESO's manifests. It is not parsed, so that a manifest with a syntax error is
    /// not rendered as a bare template.
    pub fn is_manifest(&self) -> bool {
        let text = String::from_utf8_lossy(self.content.expose());
        let versions = text.split("apiVersion").skip(1);
        versions
            .map(|after| after.trim_start_matches(|c: char| !c.is_alphanumeric()))
            .any(|version| version.starts_with("external-secrets.io"))
            || text.lines().any(names_rendered_kind)
    }

    pub fn text(&self) -> Result<&str, UserError> {
        str::from_utf8(self.content.expose())
            .map_err(|error| self.invalid(format!("invalid UTF-8 at byte {}", error.valid_up_to())))
    }

    pub fn parse(&self) -> Result<Vec<Json>, UserError> {
        let text = self.text()?;
        // JSON first: YAML has no surrogate pairs.
        let json = serde_json::from_str(text).map(|document| vec![document]);
        json.or_else(|_| yaml::documents(text.as_bytes()))
            .map_err(|error| self.invalid(yaml::diagnose(text).unwrap_or_else(|| error.to_string())))
    }

    /// All documents, with lists replaced by their items.
    pub fn documents(&self) -> Result<Vec<Json>, UserError> {
        let documents = self.parse()?;
        let items = |document: Json| {
            document["items"]
                .as_array()
                .filter(|_| document["kind"].is_string())
                .cloned()
                .unwrap_or_else(|| vec![document])
        };
        Ok(documents.into_iter().filter(|document| !document.is_null()).flat_map(items).collect())
    }

    /// Parses the file as one map from keys to string values.
    pub fn values(&self) -> Result<SecretMap, UserError> {
        match &self.documents()?[..] {
            [secret] if secret["kind"] == "Secret" && secret["metadata"].is_object() => {
                Err(self.invalid("expected a map of strings, found a Secret").next("use --source-secret"))
            }
            [map] => self.strings(map),
            _ => Err(self.invalid("expected one map of strings")),
        }
    }

    /// Returns the decoded `data` and the `stringData` of the only Secret in the file.
    pub fn secret(&self) -> Result<SecretMap, UserError> {
        let secrets: Vec<_> =
            self.documents()?.into_iter().filter(|document| document["kind"] == "Secret").collect();
        let [secret] = &secrets[..] else {
            return Err(self.invalid(format!("expected one Secret, found {}", secrets.len())));
        };

        let mut data = self.strings(&secret["data"])?;
        for (key, value) in &mut data {
            let text: Vec<u8> =
                value.expose().iter().copied().filter(|byte| !b"\r\n".contains(byte)).collect();
            *value =
                STANDARD.decode(text).map_err(|_| self.invalid(format!("data.{key} is not base64")))?.into();
        }
        data.extend(self.strings(&secret["stringData"])?);
        Ok(data)
    }

    /// Converts a map of strings to Secret data. Numbers are rejected, because parsing one can change its digits.
    fn strings(&self, map: &Json) -> Result<SecretMap, UserError> {
        if !map.is_object() && !map.is_null() {
            return Err(self.invalid("expected a map of strings"));
        }
        let entries = map.as_object().into_iter().flatten().map(|(key, value)| match value {
            Json::String(text) => Ok((key.clone(), text.clone().into())),
            // `{key:value}` without a space is one key, which must not be printed.
            _ if key.contains([':', '=', ' ']) => Err(self.invalid("expected a map of strings")),
            _ => Err(self.invalid(format!("the value of {key:?} is not a string")).next("put it in quotes")),
        });
        entries.collect()
    }
}

/// Whether `line` is the `kind` of a manifest that the command renders, whose `apiVersion` may be misspelled.
fn names_rendered_kind(line: &str) -> bool {
    let mut words = line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    (line.starts_with("kind") || line.trim_start().starts_with("\"kind\""))
        && matches!(words.nth(1), Some("ExternalSecret" | "PushSecret"))
}
