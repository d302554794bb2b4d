//! `coffer import`: a Secret from a `.env` file.

pub(crate) mod flags;
mod plan;

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_check::manifests::input::Input;
use coffer_model::secret::{Secret, SecretMap};
use coffer_operator::internal::{self, replaced};
use coffer_runtime::api::{Api, ApiError, ObjectKey, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_types::terminal::{count, printable};
use coffer_types::time::Clock as _;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use self::flags::Import;
use self::plan::{Action, FIELD_MANAGER, Plan};
use crate::client::{self, Server};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::{put, say};

/// The largest file, in bytes. A Secret holds 1 MiB, which is twice as much in UTF-16.
const MAX_FILE: u64 = 2 << 20;
/// A file in another format has a problem in each line, so only the first ones are printed.
const MAX_PROBLEMS: usize = 20;

pub(crate) async fn run(global: &Global, flags: &Import) -> Result<Exit, Failure> {
    let values = read(&flags.file)?;

    let Server { client, url } = client::connect(global).await?;
    let key = ObjectKey::new(client.default_namespace(), &flags.name);
    let api = Api::new(client);
    let stored: Option<Secret> = api.get(&SECRETS, &key).await.map_err(|error| failure(&url, &error))?;
    let is_new = stored.is_none();
    let secret = stored.unwrap_or_else(|| Secret::new(&key.namespace, &key.name));

    let plan = plan::plan(&values, &secret, flags.prune);
    let has_changes = plan.keys().any(Action::writes);
    let mut way_back = String::new();
    if has_changes {
        check_may_write(&secret, &plan, flags)?;
        if plan::displaces(&plan, &secret) {
            way_back = keep_copy(&api, &url, (&key, &secret.data), flags).await?;
        }
        let write =
            if is_new { creation(&key, secret, values) } else { update(&key, &secret, &values, &plan) };
        write.send(&api, flags.dry_run).await.map_err(|error| failure(&url, &error))?;
    }

    let outcome = match (is_new, has_changes) {
        (true, _) => "created",
        (false, true) => "updated",
        (false, false) => "unchanged",
    };
    let note = if flags.dry_run { " (dry run)" } else { "" };
    let heading = printable(&format!("secret/{} {outcome} in namespace {}{note}", key.name, key.namespace));
    put(&format!("{heading}\n{}{way_back}", describe(&plan)))?;
    Ok(Exit::Done)
}

/// Copies the present data of the Secret, and returns the line that says where. With `--overwrite`, a copy that the API
/// server denies does not stop the import.
async fn keep_copy(
    api: &Api,
    url: &str,
    present: (&ObjectKey, &SecretMap),
    flags: &Import,
) -> Result<String, Failure> {
    let name = replaced::name(present.0);
    if flags.dry_run {
        return Ok(format!("secret/{name} would get the earlier values\n"));
    }
    let problem = |why: &str| {
        Failure::problem(printable(&format!(
            "cannot copy the values that the import would replace: {why}; nothing was written"
        )))
    };
    match replaced::keep_for_command(api, present, FIELD_MANAGER, SystemClock::new().now()).await {
        Ok(_) => {
            if replaced::prune_for_command(api, present.0, FIELD_MANAGER).await.is_err() {
                say(&format!(
                    "coffer: warning: cannot delete the oldest copies, secret/{name}.N; check your permissions"
                ));
            }
            Ok(format!("secret/{name} has the earlier values\n"))
        }
        Err(error) if error.is_denial() && flags.overwrite => {
            Ok("there is no copy of the earlier values, because the API server has denied it\n".to_owned())
        }
        // The message of an admission webhook can quote the content.
        Err(error) if error.is_denial() => Err(problem(&format!("the API server denies secret/{name}"))
            .next(
                "check your permissions and the namespace's quota, or add --overwrite to go without a copy",
            )),
        Err(internal::Error::Api(_, error)) => Err(failure(url, &error)),
        Err(error) => Err(problem(&error.to_string())),
    }
}

/// Parses the `.env` file at `path`, and prints its warnings.
fn read(path: &Path) -> Result<SecretMap, Failure> {
    let input = Input::read_at_most(path, MAX_FILE)?;
    let name = printable(&input.name);

    let file = coffer_dotenv::parse(input.content.expose()).map_err(|problems| {
        let mut lines = Vec::from_iter(problems.iter().take(MAX_PROBLEMS).map(ToString::to_string));
        if MAX_PROBLEMS < problems.len() {
            lines.push(format!("and {} more", problems.len() - MAX_PROBLEMS));
        }
        Failure::problem(format!("cannot import {name}; nothing was written")).next(lines.join("\n  "))
    })?;
    // A command that fails at the start of a pipe leaves no input, and --prune would then remove every key.
    if file.values.is_empty() {
        return Err(Failure::problem(format!("{name} has no variables; nothing was written"))
            .next("select another file with -f"));
    }

    for warning in &file.warnings {
        say(&format!("coffer: warning: {name}, {warning}"));
    }
    Ok(file.values)
}

/// Fails if the Secret is immutable, or if the import would empty a value or overwrite another tool's without `--overwrite`.
fn check_may_write(secret: &Secret, plan: &Plan, flags: &Import) -> Result<(), Failure> {
    let blocked = |reason: String| {
        Failure::problem(printable(&format!("secret/{} {reason}; nothing was written", flags.name)))
    };
    if secret.immutable == Some(true) {
        return Err(blocked("is immutable".to_owned()).next("delete it first, or import under another name"));
    }
    if flags.overwrite {
        return Ok(());
    }

    if let Some(controller) = plan::controller(secret) {
        return Err(blocked(format!("is managed by {controller}, which may undo the import"))
            .next("change the values at their source, or add --overwrite"));
    }

    let conflicts = Vec::from_iter(plan.iter().filter_map(|(action, names)| match action {
        Action::Overwrite(tool) => Some(format!("{} (from {tool})", names.join(", "))),
        Action::Empty => Some(format!("{} (empty in the file)", names.join(", "))),
        _ => None,
    }));
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(blocked(format!("differs from the file in {}", conflicts.join(" and ")))
        .next("to replace those values, add --overwrite"))
}

/// The one request that changes the Secret.
struct Write {
    method: Method,
    path: String,
    content_type: &'static str,
    body: Json,
}

impl Write {
    /// In a dry run, the server authorizes and validates the request, and stores nothing.
    async fn send(self, api: &Api, is_dry_run: bool) -> Result<(), ApiError> {
        let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
        let request = Request::builder()
            .method(self.method)
            .uri(format!("{}?fieldManager={FIELD_MANAGER}{dry_run}", self.path))
            .header(CONTENT_TYPE, self.content_type)
            .body(self.body.to_string().into_bytes())
            .map_err(|error| ApiError::unreachable(error.to_string()))?;
        api.request::<IgnoredAny>(request).await.map(drop)
    }
}

fn creation(key: &ObjectKey, mut secret: Secret, values: SecretMap) -> Write {
    secret.data = values;
    Write {
        method: Method::POST,
        path: SECRETS.path(&key.namespace, "", ""),
        content_type: "application/json",
        body: json!(secret),
    }
}

/// Patches the keys that change, and only in the version of the Secret that the plan is based on.
fn update(key: &ObjectKey, secret: &Secret, values: &SecretMap, plan: &Plan) -> Write {
    let names = plan.iter().filter(|(action, _)| action.writes()).flat_map(|(_, names)| names);
    // A key that the file lacks becomes null, which removes it.
    let encoded = |name: &String| values.get(name).map(|value| STANDARD.encode(value.expose()));
    let data = BTreeMap::from_iter(names.map(|name| (name, encoded(name))));

    Write {
        method: Method::PATCH,
        path: SECRETS.path(&key.namespace, &key.name, ""),
        content_type: "application/merge-patch+json",
        body: json!({"metadata": {"resourceVersion": secret.resource_version()}, "data": data}),
    }
}

fn failure(url: &str, error: &ApiError) -> Failure {
    let rejected = || Failure::problem(printable(&format!("{url} rejected the Secret: {error}")));
    match error.code {
        403 => client::failed(url, error).next(coffer_check::CHECK_PERMISSIONS),
        404 => rejected().next("create the namespace, or select another with -n"),
        409 => Failure::problem("somebody else changed the Secret at the same time; nothing was written")
            .next("run the command again"),
        400 | 413 | 422 => rejected(),
        _ => client::failed(url, error),
    }
}

/// Formats a line for each action of the plan, with the names of its keys. Unchanged keys are only counted.
fn describe(plan: &Plan) -> String {
    let mut text = String::new();
    for (action, names) in plan {
        let list = names.join(", ");
        let line = match action {
            Action::Add => format!("added: {list}"),
            Action::Change => format!("changed: {list}"),
            Action::Empty => format!("emptied: {list}"),
            Action::Overwrite(tool) => format!("overwritten, from {tool}: {list}"),
            Action::Remove => format!("removed: {list}"),
            Action::KeepStale => format!("kept, but no longer in the file (--prune removes them): {list}"),
            Action::KeepForeign(tool) => format!("kept, from {tool}: {list}"),
            Action::Unchanged => format!("unchanged: {}", count(names.len(), "key")),
        };
        text += &format!("  {}\n", printable(&line));
    }
    text
}
