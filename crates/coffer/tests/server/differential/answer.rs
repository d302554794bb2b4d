//! Sends requests, and masks the parts of a response that differ from run to run.
//!
//! A masked UID still shows whether the theme has seen it before, and a masked resource version whether it is the
//! object's new, last or an older one. So a needless write, or an object that was recreated, is still a difference.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube::Client;
use kube::client::Body;
use regex::{Captures, Regex};
use serde_json::{Map, Value, json};

use super::protobuf;
use super::request::{Compared, Request, Who};

/// The limit on one request.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Headers whose values are compared.
const COMPARED: [&str; 11] = [
    "allow",
    "cache-control",
    "content-encoding",
    "content-type",
    "location",
    "retry-after",
    "vary",
    "warning",
    "www-authenticate",
    "x-content-type-options",
    "access-control-allow-origin",
];

/// Headers of which only the presence is compared.
const PRESENT: [&str; 3] = ["audit-id", "etag", "last-modified"];

/// A response before masking.
pub(super) struct Raw {
    pub(super) code: u16,
    pub(super) headers: http::HeaderMap,
    pub(super) body: Vec<u8>,
}

/// The authenticated and the anonymous client of one server.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) admin: Client,
    pub(super) nobody: Client,
}

impl Clients {
    /// Sends one request. The caller has already resolved the references in `path`, `body` and `headers`.
    pub(super) async fn send(
        &self,
        request: &Request,
        path: &str,
        body: Vec<u8>,
        headers: &[(&str, String)],
    ) -> Result<Raw, String> {
        let mut built = http::Request::builder().method(request.method).uri(path);
        for (name, value) in headers {
            built = built.header(*name, value.as_str());
        }
        let built = built.body(Body::from(body)).map_err(|error| error.to_string())?;
        let client = if request.who == Who::Admin { &self.admin } else { &self.nobody };
        let response = tokio::time::timeout(TIMEOUT, async {
            let (head, body) = client.send(built).await.map_err(|error| error.to_string())?.into_parts();
            let body = body.collect_bytes().await.map_err(|error| error.to_string())?;
            Ok::<_, String>(Raw { code: head.status.as_u16(), headers: head.headers, body: body.to_vec() })
        });
        response.await.map_err(|_| "no answer in time".to_owned())?
    }
}

impl Raw {
    pub(super) fn header(&self, name: &str) -> String {
        let value =
            self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        value.unwrap_or_default()
    }
}

/// Masks the responses of one theme.
#[derive(Clone)]
pub(super) struct Masker {
    /// The UIDs that have appeared so far.
    uids: HashSet<String>,
    /// The resource versions that have appeared so far, by the UID of their object.
    versions: HashMap<String, Vec<String>>,
    /// Each pattern with its replacement.
    patterns: Vec<(Regex, &'static str)>,
    /// The results of `patterns` so far. Most strings repeat, and unoptimized regular expressions are slow.
    masked: HashMap<String, String>,
    uid: Regex,
    token: Regex,
    /// Matches the description of a table's column in YAML.
    column: Regex,
    /// Whether resource versions are tracked. That is pointless if controllers rewrite the objects.
    steady: bool,
}

impl Masker {
    pub(super) fn new(steady: bool) -> Self {
        static COMPILED: LazyLock<Masker> = LazyLock::new(Masker::compile);
        Self { steady, ..COMPILED.clone() }
    }

    fn compile() -> Self {
        let patterns = [
            // Current times. The fixed times in the requests are older, and stay.
            (r"20(2[6-9]|[3-9]\d)-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})Z", "MICROTIME"),
            (r"20(2[6-9]|[3-9]\d)-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z", "TIME"),
            (r"127\.0\.0\.1:\d+", "SERVER"),
            (r"(current: |too old resource version: |in record \()\d+( \(\d+\))?", "${1}VERSION"),
            (r#"((?:resourceVersion|continue)\\?": ?\\?")[^"\\]+"#, "${1}VERSION"),
            (r"((?:resourceVersion|continue): )\S+", "${1}VERSION"),
            (
                r#"(^|[\s"])((?:differ-)?gen-a?-?|-|A|a\.|Bad_|B_)[bcdfghjklmnpqrstvwxz2456789]{5}\b"#,
                "${1}${2}RANDOM",
            ),
            (r"Key: /(registry|coffer)/", "Key: /PREFIX/"),
            (r"(ResourceVersion in object meta: )\d+", "${1}VERSION"),
            // A resource version in protobuf.
            (r#"^(\s*[26]: )"\d{1,10}"$"#, "${1}VERSION"),
            (r#"^([\s\-]*"?)(\d+(?:m\d+)?s|[2-9]m)("?)$"#, "${1}AGE${3}"),
            // The age of a fixed date grows after a response is recorded.
            (r"^([\s\-]*)\d\dy$", "${1}YEARS"),
            (r"hash=[0-9A-F]{128}", "hash=HASH"),
        ];
        let regex = |pattern: &str| Regex::new(pattern).expect("a pattern");
        Self {
            uids: HashSet::new(),
            versions: HashMap::new(),
            patterns: patterns.map(|(pattern, replacement)| (regex(pattern), replacement)).to_vec(),
            uid: regex("[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}"),
            steady: true,
            masked: HashMap::new(),
            column: regex(r"(?s)- description: .*?\n  format:"),
            token: regex(r"^ey[\w-]+\.ey[\w-]+\.[\w-]+$"),
        }
    }

    /// Returns the masked code, headers, format and body of a response.
    pub(super) fn masked(&mut self, raw: &Raw, compared: Compared) -> Value {
        let mut headers = Map::new();
        for name in COMPARED {
            let values = raw.headers.get_all(name).iter();
            let values: Vec<Value> =
                values.map(|value| self.text(&String::from_utf8_lossy(value.as_bytes())).into()).collect();
            if !values.is_empty() {
                headers.insert(name.to_owned(), values.into());
            }
        }
        for name in PRESENT {
            if raw.headers.contains_key(name) {
                headers.insert(name.to_owned(), "present".into());
            }
        }

        let (form, body) = if compared == Compared::Head { (form(raw), Value::Null) } else { self.body(raw) };
        json!({ "code": raw.code, "headers": headers, "form": form, "body": body })
    }

    /// Returns the name of the body's format, and its masked content.
    fn body(&mut self, raw: &Raw) -> (&'static str, Value) {
        let kind = raw.header("content-type");
        if kind.starts_with("application/vnd.kubernetes.protobuf") {
            let mut frames = if kind.contains("stream=watch") {
                protobuf::dump_frames(&raw.body)
            } else {
                protobuf::dump(&raw.body).map(|text| vec![text])
            };
            if let Some(frames) = &mut frames {
                frames.retain(|text| !text.starts_with("1: \"BOOKMARK\"") || ends_initial_events(text));
            }
            let texts = frames.map(|frames| frames.iter().map(|text| self.lines(text)).collect());
            return ("protobuf", texts.unwrap_or_else(|| "no protobuf".into()));
        }

        let text = String::from_utf8_lossy(&raw.body);
        // A watch responds with one document on each line.
        let documents: Result<Vec<Value>, _> = text.lines().map(serde_json::from_str).collect();
        if let Ok(mut documents) = documents
            && documents.iter().all(|document| document["type"].is_string() && document["object"].is_object())
        {
            documents.retain(|document| {
                document["type"] != "BOOKMARK" || ends_initial_events(&document.to_string())
            });
            documents.iter_mut().for_each(|document| self.value(document));
            return ("events", documents.into());
        }

        if let Ok(mut value) = serde_json::from_str::<Value>(&text) {
            self.value(&mut value);
            return (json_form(&text), value);
        }
        ("text", self.lines(&self.column.replace_all(&text, "- description: TEXT\n  format:")))
    }

    /// Masks a text, and returns its lines.
    fn lines(&mut self, text: &str) -> Value {
        let mut lines: Vec<String> = text.split('\n').map(|line| self.text(line)).collect();
        sort_managers(&mut lines);
        lines.into()
    }

    fn value(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => {
                if self.token.is_match(text) {
                    let token = text.clone();
                    *value = self.claims(&token);
                } else {
                    *text = self.text(text);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.value(item)),
            Value::Object(fields) => self.object(fields),
            _ => {}
        }
    }

    fn object(&mut self, fields: &mut Map<String, Value>) {
        if let Some(version) =
            fields.get("resourceVersion").and_then(Value::as_str).filter(|text| !text.is_empty())
        {
            let age = match fields.get("uid").and_then(Value::as_str) {
                Some(uid) if self.steady => self.version(uid, version),
                _ => "VERSION",
            };
            fields.insert("resourceVersion".to_owned(), age.into());
        }
        if fields.get("continue").and_then(Value::as_str).is_some_and(|text| !text.is_empty()) {
            fields.insert("continue".to_owned(), "TOKEN".into());
        }

        if let Some(Value::Array(causes)) = fields.get_mut("causes")
            && causes.iter().all(|cause| cause["reason"] == "FieldManagerConflict")
        {
            // Upstream iterates over a map to find conflicts, so their order varies.
            causes.sort_by_key(|cause| cause["field"].to_string());
        }
        if let Some(Value::Array(entries)) = fields.get_mut("managedFields") {
            // Servers sort these by whole seconds, so their order depends on timing.
            entries.sort_by_key(|entry| {
                ["manager", "operation", "apiVersion", "subresource"].map(|key| entry[key].to_string())
            });
        }
        for rules in ["resourceRules", "nonResourceRules"] {
            if let Some(Value::Array(rules)) = fields.get_mut(rules) {
                // Upstream keeps the bindings in a map, so the order of the rules varies.
                rules.sort_by_key(Value::to_string);
            }
        }
        if let Some(Value::Array(columns)) = fields.get_mut("columnDefinitions") {
            // Each server has its own descriptions of columns.
            columns.iter_mut().for_each(|column| column["description"] = "TEXT".into());
        }

        let mut keys: Vec<String> = fields.keys().cloned().collect();
        keys.sort();
        for key in keys {
            if let Some(value) = fields.get_mut(&key) {
                self.value(value);
            }
        }
    }

    /// Records a resource version of the object `uid`, and returns whether it is new, the last one or an older one.
    fn version(&mut self, uid: &str, version: &str) -> &'static str {
        let versions = self.versions.entry(uid.to_owned()).or_default();
        let found = versions.iter().rposition(|other| other == version);
        match found {
            None => {
                versions.push(version.to_owned());
                "NEW VERSION"
            }
            Some(last) if last + 1 == versions.len() => "LAST VERSION",
            Some(_) => "OLDER VERSION",
        }
    }

    fn text(&mut self, text: &str) -> String {
        let uids = &mut self.uids;
        let text = self.uid.replace_all(text, |found: &Captures<'_>| {
            if uids.insert(found[0].to_owned()) { "NEW UID" } else { "KNOWN UID" }
        });
        let masked = self.masked.entry(text.into_owned()).or_insert_with_key(|text| {
            self.patterns.iter().fold(text.clone(), |text, (pattern, replacement)| {
                pattern.replace_all(&text, *replacement).into_owned()
            })
        });
        masked.clone()
    }

    /// A token's header and claims without its times and signature.
    fn claims(&mut self, token: &str) -> Value {
        let parts = token.split('.').take(2).map(|part| {
            let bytes = URL_SAFE_NO_PAD.decode(part).unwrap_or_default();
            serde_json::from_slice(&bytes).unwrap_or(Value::Null)
        });
        let mut parts: Vec<Value> = parts.collect();
        for claim in ["/exp", "/iat", "/nbf", "/kubernetes.io/warnafter"] {
            let claim = parts[1].pointer_mut(claim).filter(|claim| claim.is_number());
            claim.into_iter().for_each(|claim| *claim = "SECONDS".into());
        }
        parts.iter_mut().for_each(|part| self.value(part));
        parts.into()
    }
}

/// The name of a body's format, for a response whose content is not compared.
fn form(raw: &Raw) -> &'static str {
    if raw.header("content-type").starts_with("application/vnd.kubernetes.protobuf") {
        "protobuf"
    } else if raw.body.is_empty() {
        "empty"
    } else if serde_json::from_slice::<serde::de::IgnoredAny>(&raw.body).is_ok() {
        json_form(&String::from_utf8_lossy(&raw.body))
    } else {
        "text"
    }
}

fn json_form(text: &str) -> &'static str {
    match (text.contains("\n  \""), text.ends_with('\n')) {
        (false, false) => "compact",
        (false, true) => "line",
        (true, false) => "indented",
        (true, true) => "indented line",
    }
}

/// Sorts managedFields in YAML and in dumped protobuf. Servers order them by time, in whole seconds.
fn sort_managers(lines: &mut [String]) {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut at = 0;
    while at < lines.len() {
        let (start, marker) = match lines[at].trim_start() {
            "managedFields:" => (at + 1, "- "),
            // The field's number in ObjectMeta.
            "17 {" => (at, "17 {"),
            _ => {
                at += 1;
                continue;
            }
        };

        let depth = indent(&lines[at]);
        let begins_entry = |line: &str| indent(line) == depth && line[depth..].starts_with(marker);
        at = start
            + lines[start..].iter().take_while(|line| depth < indent(line) || begins_entry(line)).count();
        let mut entries: Vec<&[String]> = lines[start..at].chunk_by(|_, next| !begins_entry(next)).collect();
        entries.sort();
        let sorted = entries.concat();
        lines[start..at].clone_from_slice(&sorted);
    }
}

#[test]
fn only_managers_are_sorted() {
    for (input, expected) in [
        ("managedFields:|- b|  1|- a|  2|other:|- d|- c", "managedFields:|- a|  2|- b|  1|other:|- d|- c"),
        ("1 {| 17 {|  b| 17 {|  a|2 {| d|2 {| c", "1 {| 17 {|  a| 17 {|  b|2 {| d|2 {| c"),
    ] {
        let mut lines: Vec<String> = input.split('|').map(str::to_owned).collect();
        sort_managers(&mut lines);
        assert_eq!(lines.join("|"), expected);
    }
}

/// Whether a bookmark marks the end of the initial events. Other bookmarks arrive at arbitrary times.
fn ends_initial_events(text: &str) -> bool {
    text.contains("k8s.io/initial-events-end")
}

/// Removes the entries of named lists that `ours` lacks, and adds their names, prefixed by `at`, to `omitted`.
pub(super) fn common(theirs: &mut Value, ours: &Value, at: &str, omitted: &mut BTreeSet<String>) {
    match (theirs, ours) {
        (Value::Object(theirs), Value::Object(ours)) => {
            for (key, value) in theirs {
                if let Some(ours) = ours.get(key) {
                    common(value, ours, at, omitted);
                }
            }
        }
        (Value::Array(theirs), Value::Array(ours)) => theirs.retain_mut(|entry| {
            let Some(name) = entry_name(entry) else { return true };
            let at = format!("{at} {name}");
            let Some(ours) = ours.iter().find(|other| entry_name(other) == Some(name)) else {
                omitted.insert(at);
                return false;
            };
            common(entry, ours, &at, omitted);
            true
        }),
        _ => {}
    }
}

fn entry_name(entry: &Value) -> Option<&str> {
    ["/resource", "/subresource", "/name", "/version", "/metadata/name"]
        .iter()
        .find_map(|key| entry.pointer(key)?.as_str())
}

/// The JSON pointers at which the two values differ.
pub(super) fn differing(theirs: &Value, ours: &Value) -> Vec<String> {
    let mut found = Vec::new();
    walk(theirs, ours, String::new(), &mut found);
    found
}

fn walk(theirs: &Value, ours: &Value, pointer: String, found: &mut Vec<String>) {
    match (theirs, ours) {
        (Value::Object(a), Value::Object(b)) => {
            let keys: BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            for key in keys {
                let escaped = key.replace('~', "~0").replace('/', "~1");
                let pointer = format!("{pointer}/{escaped}");
                match (a.get(key), b.get(key)) {
                    (Some(a), Some(b)) => walk(a, b, pointer, found),
                    _ => found.push(pointer),
                }
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (index, (a, b)) in a.iter().zip(b).enumerate() {
                walk(a, b, format!("{pointer}/{index}"), found);
            }
        }
        _ if theirs == ours => {}
        _ => found.push(pointer),
    }
}
