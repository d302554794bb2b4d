//! Tests the kinds of `validation::kinds` against upstream's strategies, printers and protobuf.

use coffer_types::codec::{json, proto};
use coffer_types::meta::Meta as _;
use coffer_types::schema;
use coffer_types::time::Timestamp;
use coffer_types::validation::{kinds, pod};
use coffer_types::{Value, print};

const WRITES: &str = include_str!("../golden/kinds/writes.txt");
const COLUMNS: &str = include_str!("../golden/kinds/columns.txt");

/// One write, as `peers/go/kinds` describes it.
struct Write<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
    operation: &'a str,
    before: &'a str,
    sent: &'a str,
    stored: &'a str,
    errors: &'a str,
    cells: &'a str,
    bytes: &'a str,
}

fn writes() -> Vec<Write<'static>> {
    let lines = WRITES.lines().filter(|line| !line.starts_with('#'));
    lines
        .map(|line| {
            let fields: Vec<&str> = line.split('\t').collect();
            let [group, version, kind, operation, before, sent, stored, errors, cells, bytes] =
                fields[..].try_into().expect("ten fields");
            Write { group, version, kind, operation, before, sent, stored, errors, cells, bytes }
        })
        .collect()
}

impl Write<'_> {
    fn schema(&self) -> &'static schema::Kind {
        schema::lookup(self.group, self.version, self.kind).expect("a kind that is spoken")
    }

    fn decode(&self, text: &str) -> Value {
        let mut object = json::decode(self.schema().message, text.as_bytes()).expect("an object").object;
        object.set_type(&self.schema().api_version(), self.kind);
        match kinds::of(self.group, self.kind) {
            Some(rules) => rules.default(&mut object),
            None => pod::default(&mut object),
        }
        object
    }

    /// Prepares and validates the write. Returns the object as it would be stored, and its validation errors.
    fn run(&self) -> (Value, Vec<String>) {
        let mut object = self.decode(self.sent);
        // A store gives every object a UID, which the golden file omits.
        object.set_meta_str("uid", "u");
        let rules = kinds::of(self.group, self.kind);
        let subresource = if self.operation == "update" { "" } else { self.operation };
        let errors = match (rules, self.operation) {
            (Some(rules), "create") => {
                rules.prepare_create(&mut object);
                // The server gives a Job that was sent without labels those of its template.
                if let Some(labels) = object.at(&["spec", "template", "metadata", "labels"]).cloned()
                    && self.kind == "Job"
                {
                    object.set(&["metadata", "labels"], labels);
                }
                rules.validate(&object)
            }
            (Some(rules), _) => {
                let mut before = self.decode(self.before);
                before.set_meta_str("uid", "u");
                before.set_meta_str("resourceVersion", "1");
                object.set_meta_str("resourceVersion", "1");
                coffer_types::validation::meta::take_over(&mut object, &before);
                rules.prepare_update(subresource, &mut object, &before);
                rules.validate_update(subresource, &object, &before)
            }
            (None, "create") => {
                pod::prepare_create(&mut object);
                Vec::new()
            }
            (None, _) => Vec::new(),
        };
        for field in ["uid", "resourceVersion"] {
            object.remove(&["metadata", field]);
        }
        (object, errors.iter().map(ToString::to_string).collect())
    }
}

/// Removes the diffs and values that upstream's messages show and ours omit, because they may be secret.
fn without_values(text: &str) -> String {
    let text = text.split("\n@@").next().unwrap_or_default();
    for field in ["spec.template.spec", "spec.volumeClaimTemplates", "data"] {
        if let Some(rest) = text.strip_prefix(&format!("{field}: Invalid value: "))
            && let Some(detail) = rest.rsplit(": ").next()
        {
            return format!("{field}: Invalid value: {detail}");
        }
    }
    text.trim_end().to_owned()
}

fn sorted(mut texts: Vec<String>) -> Vec<String> {
    texts.sort();
    texts
}

#[test]
fn validation_errors_are_upstreams() {
    let mut differences = Vec::new();
    for write in writes().iter().filter(|write| write.kind != "Pod") {
        let expected: Vec<String> = if write.errors.is_empty() {
            Vec::new()
        } else {
            serde_json::from_str(write.errors).expect("a list of texts")
        };
        let expected = sorted(expected.iter().map(|text| without_values(text)).collect());
        let (_, found) = write.run();
        let found = sorted(found.iter().map(|text| without_values(text)).collect());
        if found != expected {
            differences.push(format!(
                "{} {} {}\n   found {found:#?}\n   expected {expected:#?}",
                write.kind, write.operation, write.sent
            ));
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
}

#[test]
fn what_is_stored_is_what_upstream_stores() {
    let mut differences = Vec::new();
    for write in writes().iter().filter(|write| !write.stored.is_empty()) {
        if write.kind == "Pod" && write.operation != "create" {
            continue;
        }
        let (mut found, _) = write.run();
        let encode = |object: &Value| {
            let mut out = Vec::new();
            json::encode(write.schema().message, object, &mut out);
            String::from_utf8(out).expect("text")
        };

        let mut expected =
            json::decode(write.schema().message, write.stored.as_bytes()).expect("an object").object;
        expected.set_type(&write.schema().api_version(), write.kind);
        // This time comes from the server's clock.
        expected.remove(&["status", "lastPhaseTransitionTime"]);
        found.remove(&["status", "lastPhaseTransitionTime"]);
        if write.kind == "PersistentVolumeClaim" {
            // Upstream defaults the first phase only when the claim is read.
            expected.set(
                &["status", "phase"],
                expected.at(&["status", "phase"]).cloned().unwrap_or("Pending".into()),
            );
        }
        let found = encode(&found);
        let expected = encode(&expected);
        if found != expected {
            differences.push(format!(
                "{} {} {}\n   found    {found}\n   expected {expected}",
                write.kind, write.operation, write.sent
            ));
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
}

#[test]
fn stored_bytes_are_upstreams() {
    for write in writes().iter().filter(|write| !write.bytes.is_empty()) {
        let bytes = hex(write.bytes);
        let object = proto::decode_enveloped(&bytes, Some(write.schema())).expect("upstream's bytes");
        let again = proto::encode_enveloped(write.schema(), &object);
        assert!(again == bytes, "{} {}", write.kind, write.sent);
    }
}

#[test]
fn rows_and_columns_are_upstreams() {
    let mut differences = Vec::new();
    let now: Timestamp = "2024-01-01T00:00:00Z".parse().expect("a time");
    for write in writes().iter().filter(|write| !write.cells.is_empty()) {
        let object =
            proto::decode_enveloped(&hex(write.bytes), Some(write.schema())).expect("upstream's bytes");
        let cells = Value::Array(print::table_row(write.group, write.kind, &object, now));
        let found = coffer_types::validation::field::go_json(&cells);
        let expected: serde_json::Value = serde_json::from_str(write.cells).expect("cells");
        let found: serde_json::Value = serde_json::from_str(&found).expect("cells");
        if found != expected {
            differences
                .push(format!("{} {}\n   found    {found}\n   expected {expected}", write.kind, write.sent));
        }
    }

    for line in COLUMNS.lines().filter(|line| !line.starts_with('#')) {
        let mut parts = line.split('\t');
        let group = parts.next().expect("a group");
        let kind = parts.next().expect("a kind");
        let expected: Vec<&str> = parts.collect();
        let columns = print::columns(group, kind);
        let found: Vec<String> = columns
            .iter()
            .map(|one| format!("{}|{}|{}|{}", one.name, one.kind, one.format, one.priority))
            .collect();
        if found != expected {
            differences.push(format!("columns of {kind}\n   found    {found:?}\n   expected {expected:?}"));
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
}

fn hex(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("two digits");
    (0..text.len()).step_by(2).map(digit).collect()
}
