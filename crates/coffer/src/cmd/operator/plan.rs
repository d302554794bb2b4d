//! `coffer operator plan`: what a switch to this operator would change.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

use coffer_check::Operators;
use coffer_operator::crd;
use coffer_operator::plan::{self, Borrower, Entry, Report, Verdict};
use coffer_runtime::api::{Api, ApiError, NAMESPACES, ObjectKey};
use coffer_types::terminal::columns;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use serde::Serialize;
use serde::de::IgnoredAny;

use super::flags::{AmbientStores, Operator};
use crate::client;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::print::{document, put, say};

/// The output of `coffer operator plan`: the operator's report, and the kinds in use that Coffer does not support.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Plan {
    #[serde(flatten)]
    report: Report,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unsupported_kinds: Vec<String>,
    /// The error that kept `unsupported_kinds` from being determined.
    #[serde(skip_serializing_if = "Option::is_none")]
    kinds_unknown: Option<String>,
    /// The least value of `--trusted-namespaces` with which isolation stops none of the planned objects.
    trusted_namespaces: BTreeSet<String>,
    /// What the operator may not list, and needs in order to revoke a credential.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_permissions: Vec<String>,
}

/// Whether `--namespace` stands before `plan`, where it is a flag of the planned operator and not a filter of the plan.
/// This reads the raw arguments, because clap does not keep the position of a global flag.
fn is_operator_limited() -> bool {
    let arguments = Vec::from_iter(std::env::args_os().take_while(|argument| argument != "plan"));
    let flags = arguments.iter().skip(arguments.iter().position(|it| it == "operator").unwrap_or_default());
    flags
        .map(|flag| flag.to_string_lossy())
        .any(|flag| flag.starts_with("--namespace") || flag.starts_with("-n"))
}

/// Prints what this operator would change if it took over from ESO. Exits with 1 unless the switch is known to change
/// nothing. `ambient` says which stores may log in with the caller's own cloud identity.
pub(crate) async fn run(
    global: &Global,
    flags: &Operator,
    ambient: Option<AmbientStores>,
) -> Result<Exit, Failure> {
    let server = client::connect(global).await?;
    let api = Api::new(server.client.clone());
    let mut config = super::settings(global, flags, server.client);
    // An operator that is limited to one namespace does not serve ClusterSecretStores.
    config.enable_cluster_store_reconciler &= !is_operator_limited();
    let namespace = ObjectKey::new("", &config.namespace);

    // The caller's namespace stands for the operator's, unless an operator may be installed in another.
    let operators = Operators::read(api.client(), &*config.clock).await;
    let served = global.namespace.clone().filter(|_| is_operator_limited());
    let own = client::configuration(&Global { namespace: served.clone(), ..global.clone() })?.namespace;
    let own = Some(&own).filter(|it| operators.are_only_in(it));
    config.trusted_namespaces =
        super::trusted_namespaces(flags, [own, served.as_ref()]).into_iter().collect();

    // Compute the plan. It reads the stores, and the `borrowers` among them would log in with the caller's cloud
    // identity, which needs consent.
    let consent: plan::Consent = Box::new(move |borrowers| Box::pin(lends_identity(ambient, borrowers)));
    let report = plan::run(config, consent).await.map_err(|error| {
        Failure::unreachable(format!("{}: {error}", server.url)).next(match error.code {
            404 => "check that the cluster serves external-secrets.io/v1: kubectl api-versions",
            401 | 403 => {
                "use credentials that can read what the operator reads, or limit the plan with --namespace"
            }
            _ => "check the connection with: kubectl get externalsecrets --all-namespaces",
        })
    })?;

    // Warn about misspelt namespaces, since an empty report reads as "nothing changes". A user who may not read
    // namespaces gets no warning.
    if report.items.is_empty()
        && !namespace.name.is_empty()
        && matches!(api.get::<IgnoredAny>(&NAMESPACES, &namespace).await, Ok(None))
    {
        say(&format!("Warning: the namespace {:?} does not exist.", namespace.name));
    }
    for name in flags.trusted_namespaces.iter().flatten().filter(|it| !matches!(it.as_str(), "" | "*")) {
        if matches!(api.get::<IgnoredAny>(&NAMESPACES, &ObjectKey::new("", name)).await, Ok(None)) {
            say(&format!("Warning: the trusted namespace {name:?} does not exist."));
        }
    }

    // Find ESO's kinds that are in use but that this operator would not read. `kinds_unknown` says why that failed.
    let (unsupported_kinds, kinds_unknown) = match unsupported_kinds(api.client(), &namespace.name).await {
        Ok(kinds) => (kinds, None),
        Err(why) => (Vec::new(), Some(why)),
    };
    let missing_permissions =
        operators.missing_permissions(api.client(), &namespace.name, report.has_credentials).await;
    let is_safe = report.is_unchanged()
        && unsupported_kinds.is_empty()
        && kinds_unknown.is_none()
        && missing_permissions.is_empty();

    let trusted_namespaces =
        BTreeSet::from_iter(report.relies_on_trust.iter().map(|it| it.namespace.clone()));
    let is_complete = namespace.name.is_empty() && report.knows_all_reliance();
    if trusted_namespaces.is_empty() && is_complete && global.output == Output::Table {
        say("No object relies on trust, so the chart can have trustedNamespaces: []");
    }
    let plan = Plan { report, unsupported_kinds, kinds_unknown, trusted_namespaces, missing_permissions };

    let report = &plan.report;
    put(&match global.output {
        Output::Table => [
            table(report),
            push_table(report),
            child_table(report),
            field_table(report),
            warning_table(report),
            own_secrets(report),
            permissions(&plan),
            credentials(report),
            trust_table(&plan, is_complete),
            extension_table(report),
            kind_list(&plan),
        ]
        .concat(),
        Output::Json | Output::Yaml | Output::Csv => document(&plan, global.output)?,
        Output::Name => {
            let affected = report.items.iter().filter(|entry| entry.verdict != Verdict::Unchanged);
            affected.map(|entry| format!("{}/{}\n", entry.namespace, entry.name)).collect()
        }
    })?;
    Ok(if is_safe { Exit::Done } else { Exit::Problem })
}

/// Decides whether the `borrowers`, which are SecretStores, may log in with the caller's cloud identity.
///
/// `--ambient-credentials` decides if it is given. Otherwise this warns, and prompts on a terminal. Without a terminal
/// it allows the login, because existing pipelines depend on that.
async fn lends_identity(ambient: Option<AmbientStores>, borrowers: Vec<Borrower>) -> bool {
    match ambient {
        Some(AmbientStores::ClusterStores) => return false,
        None if !borrowers.is_empty() => {}
        _ => return true,
    }

    let line = |it: &Borrower| format!("  {}: {}\n", it.store, coffer_types::terminal::escaped(&it.address));
    say(&format!(
        "Warning: these SecretStores would send a proof of your identity to an address of their own:\n{}\
         --ambient-credentials=cluster-stores prevents that, and =all allows it.",
        String::from_iter(borrowers.iter().map(line))
    ));

    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return true;
    }
    say("Let SecretStores use your identity? [y/N]");
    let answer = tokio::task::spawn_blocking(|| io::stdin().lines().next()?.ok()).await.ok().flatten();
    answer.is_some_and(|it| matches!(it.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// The kinds of ESO's groups that have objects in `namespace`, or anywhere, but are not served in a version that the
/// operator reads. Each is named as for `kubectl get`.
async fn unsupported_kinds(client: &kube::Client, namespace: &str) -> Result<Vec<String>, String> {
    let failed = |what: &str, error: kube::Error| format!("cannot list {what}: {}", ApiError::from(error));
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    // The version of each kind that the operator reads.
    let ours = BTreeMap::from_iter(
        crd::each(false)
            .map(|crd| (text(&crd["metadata"]["name"]), text(&crd["spec"]["versions"][0]["name"]))),
    );

    // Sort the served kinds of ESO's groups into those that are served in our version (`known`), and those that are
    // served in another one (`others`). A kind can be in both.
    let groups = client.list_api_groups().await.map_err(|error| failed("API groups", error))?.groups;
    let mut known = BTreeSet::new();
    let mut others = BTreeMap::new();
    for group in groups.iter().filter(|it| it.name.trim_start_matches("generators.") == "external-secrets.io")
    {
        for version in &group.versions {
            let served = client.list_api_group_resources(&version.group_version).await;
            let served = served.map_err(|error| failed(&version.group_version, error))?.resources;
            for resource in served.iter().filter(|it| !it.name.contains('/')) {
                let name = format!("{}.{}", resource.name, group.name);
                if ours.get(&name) == Some(&version.version) {
                    known.insert(name);
                } else if resource.namespaced || namespace.is_empty() {
                    let kind = GroupVersionKind::gvk(&group.name, &version.version, &resource.kind);
                    others.insert(name, ApiResource::from_gvk_with_plural(&kind, &resource.name));
                }
            }
        }
    }

    // A kind that is not served in that version matters only if it has an object.
    let mut used = Vec::new();
    for (name, resource) in others.into_iter().filter(|(name, _)| !known.contains(name)) {
        let objects = match namespace {
            "" => kube::Api::<DynamicObject>::all_with(client.clone(), &resource),
            _ => kube::Api::namespaced_with(client.clone(), namespace, &resource),
        };
        let first = objects.list_metadata(&ListParams::default().limit(1)).await;
        if !first.map_err(|error| failed(&name, error))?.items.is_empty() {
            used.push(name);
        }
    }
    Ok(used)
}

fn own_secrets(report: &Report) -> String {
    let line = |it: &plan::OwnSecrets| {
        format!("  {}: {}\n", it.namespace, coffer_types::terminal::escaped(&it.detail))
    };
    let lines = String::from_iter(report.own_secrets.iter().chain(&report.own_secrets_not_checked).map(line));
    if lines.is_empty() { lines } else { format!("\nThe operator's own Secrets:\n{lines}") }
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

/// Formats what each PushSecret would write and delete, or returns "" if there are no PushSecrets.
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

/// Formats the pending changes to the children of ClusterExternalSecrets and ClusterPushSecrets, or "" if there
/// are none.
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

fn credentials(report: &Report) -> String {
    let line =
        |why: &String| format!("\nIssued credentials are unknown: {}\n", why.replace(char::is_control, " "));
    report.credentials_unknown.as_ref().map(line).unwrap_or_default()
}

fn permissions(plan: &Plan) -> String {
    let line = |it: &String| format!("  {}\n", coffer_types::terminal::printable(it));
    let lines = String::from_iter(plan.missing_permissions.iter().map(line));
    if lines.is_empty() {
        lines
    } else {
        format!("\nMissing permissions:\n{lines}  fix: {}\n", coffer_check::GRANT_LISTS)
    }
}

/// Formats the objects that work only in a trusted namespace and the setting that trusts theirs, or returns "" if there
/// are none. `is_complete` says that the plan has seen all objects of the cluster.
fn trust_table(Plan { report, trusted_namespaces, .. }: &Plan, is_complete: bool) -> String {
    if report.relies_on_trust.is_empty() {
        return String::new();
    }
    let mut rows = vec![["NAMESPACE", "OBJECT", "ISOLATED", "RELIES ON TRUST"].map(str::to_owned).to_vec()];
    rows.extend(report.relies_on_trust.iter().map(|it| {
        let isolated = if it.isolated { "yes" } else { "no" }.to_owned();
        vec![
            it.namespace.clone(),
            format!("{}/{}", it.kind, it.name),
            isolated,
            it.detail.replace(char::is_control, " "),
        ]
    }));
    let scope = if is_complete { "" } else { ", and add what this plan has not seen" };
    format!(
        "\n{}\nThese objects work only in a trusted namespace. To keep them working, set one of these{scope}:\n  \
         in the chart:     trustedNamespaces: {}\n  on the operator:  --trusted-namespaces={}\n",
        columns(&rows, ""),
        serde_json::json!(trusted_namespaces),
        Vec::from_iter(trusted_namespaces.iter().map(String::as_str)).join(",")
    )
}

/// Formats the objects that use a feature that ESO lacks, or returns "" if there are none.
fn extension_table(report: &Report) -> String {
    if report.extensions.is_empty() {
        return String::new();
    }
    let mut rows = vec![["NAMESPACE", "OBJECT", "NEEDS COFFER"].map(str::to_owned).to_vec()];
    rows.extend(report.extensions.iter().map(|extension| {
        let object = format!("{}/{}", extension.kind, extension.name);
        vec![extension.namespace.clone(), object, extension.detail.replace(char::is_control, " ")]
    }));
    format!("\n{}", columns(&rows, ""))
}

/// Formats the fields that Coffer would ignore, or returns "" if there are none.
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

/// Formats the warnings about settings that have no effect, or returns "" if there are none.
fn warning_table(report: &Report) -> String {
    if report.warnings.is_empty() {
        return String::new();
    }
    let mut rows = vec![["NAMESPACE", "OBJECT", "WARNING"].map(str::to_owned).to_vec()];
    rows.extend(report.warnings.iter().map(|warning| {
        vec![warning.namespace.clone(), format!("{}/{}", warning.kind, warning.name), warning.message.clone()]
    }));
    format!("\n{}", columns(&rows, ""))
}

/// Formats a line about the kinds in use that Coffer does not support, or returns "" if there are none.
fn kind_list(plan: &Plan) -> String {
    let line = match (&plan.kinds_unknown, plan.unsupported_kinds.join(", ")) {
        (Some(why), _) => format!("The kinds that Coffer lacks are unknown: {why}"),
        (None, kinds) if kinds.is_empty() => return String::new(),
        (None, kinds) => format!("Coffer would ignore the objects of these kinds: {kinds}"),
    };
    format!("\n{}\n", line.replace(char::is_control, " "))
}

/// Formats an entry's DETAIL cell. Control characters are replaced, because the text comes from manifests and stores.
fn detail(entry: &Entry) -> String {
    let keys = entry.keys.join(", ");
    let parts: Vec<&str> =
        [keys.as_str(), &entry.detail].into_iter().filter(|part| !part.is_empty()).collect();
    parts.join("; ").replace(char::is_control, " ")
}
