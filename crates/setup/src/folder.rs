//! The files of `--output-dir`. Pure.
//!
//! A folder is applied as a whole, so it has only the credentials whose rotation needs no step before it and fails no
//! login. The same cluster gives the same bytes. Each part of a path is a fixed word, or a name of Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::rotation::ACKNOWLEDGED_HOLDERS;
use coffer_model::json::string;
use coffer_types::terminal::{count, printable, quote};
use coffer_types::user_error::UserError;
use serde_json::{Value as Json, json};

use crate::administrator::Administrator;
use crate::method::Method;
use crate::names::bounded;
use crate::places::{AllPlaces, Omission};
use crate::plan::{Part, Plan, Planner, require_own_secret};
use crate::proposal::{Credential, Destination, Edit, GRACE};
use crate::scope::Scope;

/// The most characters in a file's name without its extension.
const MAX_FILE_STEM: usize = 200;

/// The plans for all named namespaces.
pub struct Folder {
    plans: Vec<Plan>,
    /// The administrators by the names of their files.
    administrators: BTreeMap<String, Administrator>,
    omitted: Vec<Omission>,
    rotating: usize,
}

/// What a file has.
pub enum Content {
    Text(String),
    /// The documents of a YAML file.
    Yaml(Vec<Json>),
}

impl Folder {
    /// Plans each of `all`. `progress` gets the number of finished credentials, and their total.
    pub fn new(
        all: AllPlaces,
        mut planner: Planner<'_>,
        scope: &Scope,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Self {
        let AllPlaces { credentials, omitted, rotating } = all;
        let mut folder = Self { plans: Vec::new(), administrators: BTreeMap::new(), omitted, rotating };
        let mut written = BTreeSet::new();
        let total = credentials.len() as u64;
        for (done, places) in (1..).zip(credentials) {
            progress(done, total);
            let secret = places.main.name();
            let application = &places.main.application;
            let key = places.main.choices.password_key.as_deref().unwrap_or_default();
            let command = format!(
                "{} --password-key {key}",
                scope.command(application.namespace(), application.name())
            );

            match planner.plan(places).and_then(|it| require_ready(it, &command, &mut written)) {
                Ok(plan) => folder.add(plan),
                Err(error) => folder.omitted.push(Omission { secret, error }),
            }
        }
        folder
            .omitted
            .sort_by(|one, other| (&one.secret, &one.error.next).cmp(&(&other.secret, &other.error.next)));
        folder.join_acknowledgements();
        folder
    }

    fn add(&mut self, mut plan: Plan) {
        for administrator in std::mem::take(&mut plan.administrators) {
            let grants = administrator.grants.clone();
            self.administrators
                .entry(administrator.file_stem())
                .or_insert(administrator)
                .grants
                .extend(grants);
        }
        self.plans.push(plan);
    }

    /// Gives the ExternalSecrets of one Secret the same acknowledgements, or each would replace those of the other.
    fn join_acknowledgements(&mut self) {
        const POINTER: &str = "/spec/target/template/metadata/annotations";
        let secret = |it: &Part| (it.application.namespace().to_owned(), it.application.name().to_owned());
        let mut all = BTreeMap::<_, BTreeSet<String>>::new();
        for part in self.plans.iter().flat_map(|it| &it.parts) {
            let list = part
                .proposal
                .external_secret
                .pointer(POINTER)
                .and_then(|it| it[ACKNOWLEDGED_HOLDERS].as_str());
            all.entry(secret(part))
                .or_default()
                .extend(list.into_iter().flat_map(|it| it.split(',')).map(str::to_owned));
        }
        for part in self.plans.iter_mut().flat_map(|it| &mut it.parts) {
            let joined = Vec::from_iter(all[&secret(part)].iter().map(String::as_str)).join(",");
            let annotations = part.proposal.external_secret.pointer_mut(POINTER);
            if let Some(list) = annotations.and_then(|it| it.get_mut(ACKNOWLEDGED_HOLDERS)) {
                *list = joined.into();
            }
        }
    }

    /// Whether a credential, or a place of one, still needs a person.
    pub fn has_problem(&self) -> bool {
        !self.omitted.is_empty() || self.plans.iter().any(Plan::has_problem)
    }

    /// The files by their relative paths. `rotating_in` has the namespaces in which the operator rotates now.
    pub fn files(&self, rotating_in: &[String]) -> BTreeMap<String, Content> {
        let of_plans = self.plans.iter().map(|plan| {
            let main = &plan.parts[0].proposal;
            (format!("{}.{}", main.namespace(), main.name()), plan.manifests())
        });
        let of_administrators =
            self.administrators.iter().map(|(name, it)| (format!("admin_{name}"), it.manifests()));

        let mut folders = BTreeMap::<String, BTreeMap<String, Vec<Json>>>::new();
        let mut namespaces = BTreeSet::from_iter(rotating_in.iter().cloned());
        for (name, manifests) in of_plans.chain(of_administrators) {
            let file = format!("{}.yaml", bounded(&name, MAX_FILE_STEM));
            for manifest in manifests {
                let namespace = manifest["metadata"]["namespace"].as_str();
                namespaces.extend(namespace.map(str::to_owned));
                let folder = namespace.map_or_else(|| "cluster".to_owned(), |it| format!("namespaces/{it}"));
                folders.entry(folder).or_default().entry(file.clone()).or_default().push(manifest);
            }
        }

        let kustomization = |resources: Vec<&String>| {
            let kind = json!({"apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization", "resources": resources});
            Content::Yaml(vec![kind])
        };
        let mut files = BTreeMap::from([("SUMMARY.txt".to_owned(), Content::Text(self.summary(".")))]);
        if folders.is_empty() {
            return files;
        }
        if namespaces.contains("*") {
            namespaces.retain(|it| it == "*");
        }
        files.insert(
            "values.yaml".to_owned(),
            Content::Yaml(vec![json!({"rotations": {"namespaces": namespaces}})]),
        );
        files.insert("kustomization.yaml".to_owned(), kustomization(folders.keys().collect()));
        for (folder, own) in folders {
            files.insert(format!("{folder}/kustomization.yaml"), kustomization(own.keys().collect()));
            files.extend(own.into_iter().map(|(name, it)| (format!("{folder}/{name}"), Content::Yaml(it))));
        }
        for (name, administrator) in &self.administrators {
            files.insert(format!("servers/{name}.sql"), Content::Text(administrator.sql()));
            files.insert(format!("servers/{name}.sh"), Content::Text(administrator.script()));
        }
        files
    }

    /// What the files do, what they leave out, and the commands that apply them from `directory`.
    pub fn summary(&self, directory: &str) -> String {
        let mut lines = vec![format!(
            "{} will rotate. Left out: {}. Rotating already: {}.",
            count(self.plans.len(), "credential"),
            self.omitted.len(),
            self.rotating
        )];
        if !self.plans.is_empty() {
            lines.extend([String::new(), "These will rotate:".to_owned()]);
            lines.extend(self.plans.iter().flat_map(describe));
        }
        if !self.omitted.is_empty() {
            lines.extend([String::new(), "These are left out:".to_owned()]);
            for Omission { secret, error } in &self.omitted {
                lines.push(format!("  - {secret}: {}", error.message));
                lines.extend((!error.next.is_empty()).then(|| format!("      {}", error.next)));
            }
        }
        if !self.plans.is_empty() {
            lines.push(String::new());
            lines.extend(self.steps(directory));
        }
        Vec::from_iter(lines.iter().map(|it| printable(it))).join("\n") + "\n"
    }

    fn steps(&self, directory: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for it in self.administrators.values() {
            let Administrator { namespace, secret, account, .. } = it;
            let reach = if it.is_shared { "" } else { " That namespace can use it; --server avoids that." };
            lines.push(format!("The administrator {account} is in Secret {namespace}/{secret}.{reach}"));
        }
        lines.extend([
            format!("A hand-made password ends {GRACE} after its last place has moved, unless a note above says otherwise."),
            "Give programs outside the cluster another account first.".to_owned(),
            String::new(),
            "Review the files, and then run these. Any order is safe, and this one is the fastest:".to_owned(),
        ]);
        lines.extend(self.administrators.values().map(|it| format!("    {}", it.command(directory))));
        let values = format!("{directory}/values.yaml");
        lines.push(format!(
            "    helm upgrade RELEASE CHART -n NAMESPACE --reuse-values -f {}",
            quote(&values)
        ));
        lines.push(format!("    kubectl apply -k {}", quote(directory)));
        lines
    }
}

/// Fails for a plan that needs a step before it, or a key that an earlier plan writes. `command` explains the former.
fn require_ready(plan: Plan, command: &str, written: &mut BTreeSet<[String; 3]>) -> Result<Plan, UserError> {
    let explained =
        |message: String| UserError::problem(message).next(format!("for the next step, run: {command}"));
    let main = &plan.parts[0];
    if let Some(why) = &main.application.unlisted {
        return Err(UserError::problem(format!("its workloads could not be checked: {why}")));
    }
    require_own_secret(&main.proposal).map_err(|error| explained(error.message))?;
    if !matches!(main.proposal.method(), Some(Method::Role | Method::SecondPassword)) {
        return Err(explained("logins would fail until the pods have restarted".to_owned()));
    }
    if let Some(problem) = plan.parts.iter().find_map(|it| it.findings.problems().into_iter().next()) {
        return Err(explained(problem));
    }

    // An edited ExternalSecret counts as a whole.
    let keys = Vec::from_iter(plan.parts.iter().flat_map(|Part { application, proposal, .. }| {
        let edited = matches!(proposal.destination, Destination::Edited(_)).then(String::new);
        let keys = proposal.templates.by_key.keys().cloned().chain(edited);
        keys.map(|key| [application.namespace().to_owned(), application.name().to_owned(), key])
    }));
    if let Some([namespace, secret, _]) = keys.iter().find(|it| written.contains(*it)) {
        let message =
            format!("another credential needs the same key or ExternalSecret of Secret {namespace}/{secret}");
        return Err(UserError::problem(message).next("give each login a Secret of its own"));
    }
    written.extend(keys);
    Ok(plan)
}

/// The lines of the summary about `plan`.
fn describe(plan: &Plan) -> Vec<String> {
    let name = |it: &Part| format!("{}/{}", it.application.namespace(), it.application.name());
    let main = &plan.parts[0];
    let Credential::Login(login, method) = &main.proposal.credential else { return Vec::new() };
    let spec = &main.proposal.generator["spec"];
    let user = spec["role"].as_str().unwrap_or(string(&spec["user"]));
    let turns = if *method == Method::Role { "logins" } else { "passwords" };

    let mut lines =
        vec![format!("  - {}: {user} on {}:{}, with two {turns}", name(main), login.host, login.port)];
    let mut details = Vec::new();
    for part in &plan.parts[1..] {
        let how = if part.proposal.has_generator() { "gets logins of its own" } else { "follows as a copy" };
        let is_foreign = part.application.namespace() != main.application.namespace();
        let warning = if is_foreign { " Check that this namespace should have the login." } else { "" };
        details.push(format!("{} {how}.{warning}", name(part)));
    }
    for part in &plan.parts {
        if let Destination::Edited(Edit { tool: Some(tool), .. }) = &part.proposal.destination {
            details.push(format!(
                "{tool} applies the ExternalSecret of {}, so make that edit in its source.",
                name(part)
            ));
        } else if part.application.is_applied_from_manifest() {
            details.push(format!(
                "Stop applying the manifest of {}, which would put the old password back.",
                name(part)
            ));
        }
        details.extend(
            part.findings
                .interrupted
                .iter()
                .map(|it| format!("Each rotation restarts the only pod of {it}.")),
        );
    }
    let all = details.iter().chain(&plan.notes).chain(&plan.remaining);
    lines.extend(all.map(|it| format!("      {it}")));
    lines
}
