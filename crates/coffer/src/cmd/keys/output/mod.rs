//! The output of the commands that rotate keys.

pub(crate) mod doctor;
pub(crate) mod escrow;
pub(crate) mod export;

use std::collections::BTreeSet;

use coffer_keys::rotation::HistoryEntry;
use coffer_keys::rotation::recover::Recovered;
use coffer_keys::rotation::report::{Key, KeyUse, Kms, KmsKey, Node, Preview, Report};
use coffer_keys::rotation::role::Role;
use coffer_types::terminal::columns;
use coffer_types::time::{Timestamp, rfc3339};
use serde::Serialize;

use crate::exit::Failure;
use crate::flags::{Global, Output};
use crate::print::{self, document, put};

/// Prints the form that `-o` selects: the text `table`, the list `names`, or `data` as JSON or YAML.
pub(crate) fn by_output(
    global: &Global,
    data: &impl Serialize,
    table: &str,
    names: &str,
) -> Result<(), Failure> {
    match global.output {
        Output::Table => put(table),
        Output::Name => put(names),
        Output::Json | Output::Yaml | Output::Csv => put(&document(data, global.output)?),
    }
}

/// Formats the phase of the key rotation, followed by the manager's message if there is one.
pub(crate) fn phase(report: &Report) -> String {
    match report.message.as_str() {
        "" => format!("{:?}", report.phase),
        message => format!("{:?}: {message}", report.phase),
    }
}

/// Prints the output of `coffer keys status`: settings, keys, nodes, and the conditions that do not hold.
pub(crate) fn status(global: &Global, report: &Report, now: Timestamp) -> Result<(), Failure> {
    let paint = print::paint(global.color);
    let keys = table(["KEY", "CHECK VALUE", "USE", "OBJECTS"], report.keys.iter().map(key_row).collect());
    let mut text = [overview(report), keys, nodes(&report.nodes)].join("\n");
    if let Some(kms) = &report.kms {
        text += &format!("\n{}", key_ids(kms, report.role));
    }

    for condition in report.conditions.iter().filter(|condition| condition.status != "True") {
        let reason = if condition.status == "False" {
            paint.red(&condition.reason)
        } else {
            paint.bold(&condition.reason)
        };
        text += &format!("\n{reason}: {}\n", condition.message);
    }
    for warning in &report.verdict(now).warnings {
        text += &format!("\n{}: {warning}\n", paint.bold("Warning"));
    }

    by_output(global, report, &text, &lines(report.keys.iter().map(|key| &key.name)))
}

fn overview(report: &Report) -> String {
    let derived = report.deterministic.as_ref();
    let migration = &report.migration;
    let approval = derived.map(|derived| match &derived.approval_delay {
        Some(delay) => format!("{} after {delay}", derived.activation_policy),
        None => derived.activation_policy.to_string(),
    });
    let progress = format!("{}, {} of {} objects", migration.state, migration.done, migration.total);
    fields(vec![
        ("Role:", report.role.map(|role| format!("{role:?}"))),
        ("Phase:", Some(phase(report))),
        ("Strategy:", Some(report.strategy.clone())),
        ("Group:", derived.map(|derived| format!("{}, dimension {}", derived.group, derived.dimension))),
        ("Root check value:", derived.map(|derived| or_dash(&derived.root_check_value))),
        ("Approval:", approval),
        ("Approval due:", derived.and_then(|derived| derived.approval_at).map(rfc3339)),
        ("Standby T_prep:", derived.and_then(|derived| derived.preparation.clone())),
        ("Resources:", Some(report.resources.join(", "))),
        ("Escrow:", Some(report.escrow_recipients.join(", ")).filter(|keys| !keys.is_empty())),
        ("Migration:", (!migration.state.is_empty()).then_some(progress)),
        ("Last rotation:", report.last_rotation.map(rfc3339)),
        ("Next rotation:", report.next_rotation.map(rfc3339)),
    ])
}

fn key_row(key: &Key) -> [String; 4] {
    let usage = match (key.writes, key.loaded) {
        (true, _) => "write",
        (false, true) => "read",
        (false, false) => "changing",
    };
    let objects = key.objects.map_or("unknown".to_owned(), |count| count.to_string());
    [key.name.clone(), or_dash(&key.key_check_value), usage.to_owned(), objects]
}

/// Formats a table of the KMS's key IDs, and says which of them the cluster no longer needs.
fn key_ids(kms: &Kms, role: Option<Role>) -> String {
    let row = |key: &KmsKey| {
        let usage = match key.usage {
            KeyUse::Write => "write",
            KeyUse::Needed => "needed",
            KeyUse::Unneeded => "unneeded",
            _ => "unknown",
        };
        let objects = key.objects.map_or("unknown".to_owned(), |count| count.to_string());
        let on_standby = match key.on_standby {
            Some(true) => "in use",
            Some(false) => "unused",
            None if kms.has_standby => "unknown",
            None => "-",
        };
        [key_id(key), usage.to_owned(), objects, on_standby.to_owned()]
    };
    let mut text = table(["KMS KEY ID", "USE", "OBJECTS", "STANDBY"], kms.keys.iter().map(row).collect());

    let unneeded: Vec<String> =
        kms.keys.iter().filter(|key| key.usage == KeyUse::Unneeded).map(key_id).collect();
    if !unneeded.is_empty() {
        let sites = if kms.has_standby { " on either site" } else { "" };
        text +=
            &format!("\nNo live value{sites} needs {}. Earlier backups of etcd may.\n", unneeded.join(", "));
    }
    if role == Some(Role::Standby) {
        text += "\nThe Active's status says which key IDs neither site needs.\n";
    }
    if kms.keys.iter().any(|key| key.usage == KeyUse::Needed && key.objects == Some(0)) {
        text += "\nThe Standby still has values under an earlier key ID. If that lasts, run there: coffer keys status\n";
    }
    text
}

/// Returns a KMS key ID, escaped because the plugin chooses it. If no stored value reveals the ID, this is the start
/// of its hash.
fn key_id(key: &KmsKey) -> String {
    let name = key.key_id.as_deref().or(key.key_id_hash.get(.."sha256:".len() + 12));
    name.unwrap_or_default().escape_debug().to_string()
}

fn nodes(nodes: &[Node]) -> String {
    let short = |hash: &str| or_dash(hash.trim_start_matches("sha256:").get(..12).unwrap_or_default());
    let row = |node: &Node| {
        [
            node.name.clone(),
            format!("{:?}", node.state),
            short(&node.config_hash),
            short(&node.loaded_hash),
            node.message.clone(),
        ]
    };
    table(["NODE", "STATE", "FILE", "LOADED", "MESSAGE"], nodes.iter().map(row).collect())
}

/// Prints the steps that a rotation or a rollback would take, for a dry run.
pub(crate) fn preview(global: &Global, preview: &Preview) -> Result<(), Failure> {
    let size = preview.objects.zip(preview.migration_seconds);
    let size =
        size.map(|(objects, seconds)| format!(" ({objects} objects at the last audit, about {seconds}s)"));
    let steps = fields(vec![
        ("New write key:", Some(preview.key.clone())),
        ("Add for reading:", Some(format!("[{}]", preview.prepared.join(", ")))),
        ("Approve:", preview.approval.map(|policy| policy.to_string())),
        ("Promote:", Some(format!("[{}]", preview.promoted.join(", ")))),
        ("Migrate:", Some(preview.resources.join(", ") + &size.unwrap_or_default())),
        ("Prune if unused:", Some(or_dash(&preview.pruned.join(", ")))),
    ]);
    by_output(global, preview, &format!("{steps}\n{}", nodes(&preview.nodes)), &format!("{}\n", preview.key))
}

/// Formats the changes that `coffer keys init` makes as a list.
pub(crate) fn effects(effects: &[String]) -> String {
    format!("With these settings, Coffer will:\n- {}", effects.join("\n- "))
}

pub(crate) fn history(global: &Global, history: &[HistoryEntry]) -> Result<(), Failure> {
    let row = |entry: &HistoryEntry| {
        [rfc3339(entry.time), entry.event.clone(), or_dash(&entry.keys), entry.detail.clone()]
    };
    let text = table(["TIME", "EVENT", "KEYS", "DETAIL"], history.iter().map(row).collect());
    let promoted = history.iter().filter(|entry| entry.event == "Promoted");
    by_output(global, &history, &text, &lines(promoted.map(|entry| &entry.keys)))
}

/// Prints how many values each key decrypts in `coffer keys recover`, and which keys are still missing.
pub(crate) fn recovered(global: &Global, recovered: &Recovered) -> Result<(), Failure> {
    let names: BTreeSet<&String> = recovered.decrypted.keys().chain(recovered.undecryptable.keys()).collect();
    let row = |name: &String| {
        let [good, bad] = [&recovered.decrypted, &recovered.undecryptable]
            .map(|counts| counts.get(name).unwrap_or(&0).to_string());
        let remark = if recovered.has_plugin(name) { " without its plugin" } else { "" };
        [name.clone(), good, bad + remark]
    };
    let mut text = table(["KEY", "DECRYPTED", "UNDECRYPTABLE"], names.into_iter().map(row).collect());

    text += &match recovered.missing_keys().as_slice() {
        [] if recovered.undecryptable.is_empty() => {
            "\nThe configuration decrypts every encrypted value.\n".to_owned()
        }
        [] => "\nNo local key is missing. The values of a KMS plugin were not checked.\n".to_owned(),
        missing => format!(
            "\n{}Some values need other keys: {}. Supply them with a former recipient's --identity, --escrow-from, --export, --root-file, --history or --config.\n",
            lines(recovered.skipped_bundles.iter()),
            missing.join(", ")
        ),
    };
    by_output(global, recovered, &text, &lines(recovered.keys.iter()))
}

fn table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> String {
    columns(&[head.map(str::to_owned)].into_iter().chain(rows).map(Vec::from).collect::<Vec<_>>(), "")
}

/// Formats names and values in two columns, and omits the fields without a value.
fn fields(fields: Vec<(&str, Option<String>)>) -> String {
    let rows = fields.into_iter().filter_map(|(name, value)| Some(vec![name.to_owned(), value?]));
    columns(&rows.collect::<Vec<_>>(), "")
}

fn lines<'a>(items: impl Iterator<Item = &'a String>) -> String {
    items.flat_map(|item| [item, "\n"]).collect()
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}
