//! `coffer operator plan`: what a switch to this operator would change.

use std::collections::BTreeMap;

use coffer_operator::plan::{self, Entry, Report, Verdict};
use coffer_runtime::api::{Api, NAMESPACES, ObjectKey};
use serde::de::IgnoredAny;

use crate::cli::operator::Operator;
use crate::cli::{Global, Output};
use crate::client;
use crate::exit::{Exit, Failure};
use crate::print::{columns, document};
use crate::{put, say};

/// Whether `--namespace` is one of the operator's flags. The parser does not keep the position of a global flag.
fn is_operator_limited() -> bool {
    let arguments = Vec::from_iter(std::env::args_os().take_while(|argument| argument != "plan"));
    let flags = arguments.iter().skip(arguments.iter().position(|it| it == "operator").unwrap_or_default());
    flags
        .map(|flag| flag.to_string_lossy())
        .any(|flag| flag.starts_with("--namespace") || flag.starts_with("-n"))
}

pub(super) async fn run(global: &Global, flags: &Operator) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let api = Api::new(server.client.clone());
    let (mut config, options) = super::settings(global, flags, server.client);
    config.enable_cluster_store_reconciler &= !is_operator_limited();
    let namespace = ObjectKey::new("", &config.namespace);
    let report = plan::run(config, options).await.map_err(|error| {
        Failure::unreachable(format!("{}: {error}", server.url)).next(match error.code {
            404 => "check that the cluster serves external-secrets.io/v1: kubectl api-versions",
            401 | 403 => {
                "use credentials that can read what the operator reads, or limit the plan with --namespace"
            }
            _ => "check the connection with: kubectl get externalsecrets --all-namespaces",
        })
    })?;
    // An empty report reads as "nothing changes". A user who may not read namespaces gets no warning.
    if report.items.is_empty()
        && !namespace.name.is_empty()
        && matches!(api.get::<IgnoredAny>(&NAMESPACES, &namespace).await, Ok(None))
    {
        say(&format!("Warning: the namespace {:?} does not exist.", namespace.name));
    }
    put(&match global.output {
        Output::Table => {
            table(&report) + &push_table(&report) + &child_table(&report) + &field_table(&report)
        }
        Output::Json | Output::Yaml => document(&report, global.output)?,
        Output::Name => {
            let affected = report.items.iter().filter(|entry| entry.verdict != Verdict::Unchanged);
            affected.map(|entry| format!("{}/{}\n", entry.namespace, entry.name)).collect()
        }
    })?;
    Ok(if report.is_unchanged() { Exit::Done } else { Exit::Problem })
}

fn table(report: &Report) -> String {
    if report.items.is_empty() {
        return "No ExternalSecrets found.\n".to_owned();
    }
    let mut rows = vec![["NAMESPACE", "NAME", "RESULT", "DETAIL"].map(str::to_owned).to_vec()];
    let mut counts = BTreeMap::<Verdict, usize>::new();
    for entry in &report.items {
        rows.push(vec![
            entry.namespace.clone(),
            entry.name.clone(),
            entry.verdict.to_string(),
            detail(entry),
        ]);
        *counts.entry(entry.verdict).or_default() += 1;
    }
    let counts: Vec<String> = counts.iter().map(|(verdict, count)| format!("{count} {verdict}")).collect();
    format!("{}\n{}.\n", columns(&rows, ""), counts.join(", "))
}

/// Empty if there are no PushSecrets.
fn push_table(report: &Report) -> String {
    if let Some(why) = &report.push_secrets_unknown {
        return format!("\nPushSecrets are unknown: {}\n", why.replace(char::is_control, " "));
    }
    if report.push_secrets.is_empty() {
        return String::new();
    }
    let mut rows =
        vec![["NAMESPACE", "PUSHSECRET", "ON", "RESULT", "ADDRESS", "DETAIL"].map(str::to_owned).to_vec()];
    for entry in &report.push_secrets {
        let mut add = |on: &str, action: &str, address: &str, detail: &str| {
            let cells = [entry.namespace.as_str(), &entry.name, on, action, address, detail];
            rows.push(cells.map(|cell| cell.replace(char::is_control, " ")).to_vec());
        };
        for (on, effects) in [("push", &entry.push), ("deletion", &entry.deletion)] {
            if effects.is_empty() {
                add(on, "nothing", "", "");
            }
            for effect in effects {
                let unresolved = || format!("{} {}", effect.store, effect.entry).trim().to_owned();
                let address = effect.address.as_ref().map_or_else(unresolved, ToString::to_string);
                add(on, &effect.action.to_string(), &address, &effect.detail);
            }
        }
    }
    format!("\n{}", columns(&rows, ""))
}

/// Empty if every child is as its parent asks.
fn child_table(report: &Report) -> String {
    if let Some(why) = &report.children_unknown {
        let why = why.replace(char::is_control, " ");
        return format!(
            "\nThe changes of ClusterExternalSecrets and ClusterPushSecrets are unknown: {why}\n"
        );
    }
    if report.children.is_empty() {
        return String::new();
    }
    let mut rows = vec![["NAMESPACE", "CHILD", "PARENT", "PENDING"].map(str::to_owned).to_vec()];
    rows.extend(report.children.iter().map(|child| {
        let name = format!("{}/{}", child.kind, child.name);
        vec![child.namespace.clone(), name, child.parent.clone(), child.change.to_string()]
    }));
    format!("\n{}\nThe effects of these changes are not in the plan above.\n", columns(&rows, ""))
}

/// Empty if every field is known.
fn field_table(report: &Report) -> String {
    if report.unknown_fields.is_empty() {
        return String::new();
    }
    let mut rows = vec![["NAMESPACE", "OBJECT", "UNSUPPORTED FIELD"].map(str::to_owned).to_vec()];
    rows.extend(report.unknown_fields.iter().map(|field| {
        vec![field.namespace.clone(), format!("{}/{}", field.kind, field.name), field.path.clone()]
    }));
    format!("\n{}\nCoffer would keep these fields, but ignore them.\n", columns(&rows, ""))
}

/// One line without control characters: it contains text from manifests and stores.
fn detail(entry: &Entry) -> String {
    let keys = entry.keys.join(", ");
    let parts: Vec<&str> =
        [keys.as_str(), &entry.detail].into_iter().filter(|part| !part.is_empty()).collect();
    parts.join("; ").replace(char::is_control, " ")
}
