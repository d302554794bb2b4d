//! The DatabaseLogin and the ExternalSecret that take a Secret over. Pure.

use coffer_model::annotations::rotation::{KEEP_FOR, RETIRE, WHEN_UNUSED};
use coffer_model::eso::generator::OWN_GROUP;
use coffer_model::secret::Secret;
use coffer_resolver::login_keys::refers_to;
use coffer_resolver::managed::LAST_APPLIED;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_types::user_error::UserError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use crate::application::Application;
use crate::choices::{Choices, Engine, TlsMode};
use crate::login::Login;
use crate::templates::{TemplateBuilder, Templates};

/// The `refreshInterval` of the proposed ExternalSecret, and so the time between two rotations.
pub(super) const INTERVAL: &str = "168h";
/// How long the old password of a MySQL account stays valid, because the server does not show which one a session used.
pub(super) const GRACE: &str = "24h";
/// The prefix that keeps the generator's outputs apart from the other values of an existing ExternalSecret.
pub(super) const PREFIX: &str = "login_";
const ESO_VERSION: &str = "external-secrets.io/v1";
const KIND: &str = "DatabaseLogin";

/// The labels and annotations by which a deployment tool marks its objects, each with the tool's name.
const CLAIMS: [(&str, &str); 8] = [
    ("argocd.argoproj.io/tracking-id", "Argo CD"),
    ("argocd.argoproj.io/instance", "Argo CD"),
    ("meta.helm.sh/release-name", "Helm"),
    ("helm.sh/hook", "Helm"),
    ("kustomize.toolkit.fluxcd.io/name", "Flux"),
    ("objectset.rio.cattle.io/hash", "Fleet"),
    ("kapp.k14s.io/app", "kapp"),
    ("configmanagement.gke.io/managed", "Config Sync"),
];
/// The start of the name of a tool's field manager, for the tools that may leave no other mark.
const MANAGERS: [(&str, &str); 3] =
    [("argocd-", "Argo CD"), ("Terraform", "Terraform"), ("pulumi-", "Pulumi")];

/// The manifests that `coffer setup` prints, with the decisions behind them.
pub struct Proposal {
    pub(super) login: Login,
    /// Whether rotations alternate between two database users, instead of between two passwords of the present one.
    pub(super) changes_name: bool,
    pub admin_secret: String,
    pub(super) destination: Destination,
    pub(super) templates: Templates,
    pub generator: Json,
    pub external_secret: Json,
}

/// How the manifests of `coffer setup` deliver the generated login to a Secret.
pub(super) enum Destination {
    /// A new ExternalSecret merges the login into the existing Secret.
    Merged,
    /// A new ExternalSecret writes the login to the Secret `name`, because `reason` keeps the old one from changing.
    NewSecret { name: String, reason: String },
    /// The Secret's own ExternalSecret gets the generator.
    Edited(Edit),
}

/// What a person should know about the edit of an existing ExternalSecret.
pub(super) struct Edit {
    /// The deployment tool that applies the ExternalSecret, if there is one.
    pub(super) tool: Option<String>,
    /// Whether the refresh schedule stays as it is, because a new one would also replace other generators' values.
    pub(super) keeps_schedule: bool,
    pub(super) has_other_entries: bool,
    /// Whether all outputs of the generator become keys of the Secret.
    pub(super) adds_outputs: bool,
}

impl Proposal {
    /// Builds the DatabaseLogin and the ExternalSecret that rotate the login in the Secret of `application`. Fails if
    /// that login cannot be worked out, or if a manifest would contain its password.
    pub fn new(application: &Application, choices: &Choices) -> Result<Self, UserError> {
        let existing = application.external_secret.as_ref();
        existing.map(require_editable).transpose()?;

        // Work out the present login, and the templates that write a generated one to the same keys of the Secret.
        let login = Login::find(application, choices)?;
        // `changes_name` means that two users take turns. PostgreSQL needs that, because a user has only one password
        // there, and `--role` selects it for MySQL too.
        let changes_name = login.engine == Engine::Postgresql || choices.role;
        let prefix = if existing.is_some() { PREFIX } else { "" };
        let builder = TemplateBuilder {
            application,
            login: &login,
            changes_name,
            prefix,
            kept_keys: &choices.keep_key,
        };
        let templates = builder.templates()?;

        // Edit the Secret's own ExternalSecret, or create one. `destination` says which Secret it writes, and how.
        let (mut external_secret, destination) = match existing {
            Some(existing) => edited(existing, &templates),
            None => created(application, &templates),
        };
        // These annotations turn rotation on, and keep a MySQL account's old password valid for a while.
        let annotations = &mut external_secret["metadata"]["annotations"];
        annotations[RETIRE] = WHEN_UNUSED.into();
        if !changes_name && annotations[KEEP_FOR].is_null() {
            annotations[KEEP_FOR] = GRACE.into();
        }
        if builder.contains_password(&external_secret.to_string()) {
            return Err(UserError::problem("the ExternalSecret's own manifest contains the password")
                .next("remove the password from it, and run this command again"));
        }

        // Build the DatabaseLogin, the generator that creates the logins with the account in `admin_secret`.
        let admin_secret =
            choices.admin_secret.clone().unwrap_or_else(|| format!("{}-admin", application.name()));
        let mut spec = json!({
            "engine": login.engine,
            "host": login.host,
            "port": login.port,
            "database": login.database,
            "adminSecretRef": {"name": admin_secret},
            "tls": {"mode": login.tls.unwrap_or(TlsMode::VerifyFull)},
        });
        spec[if changes_name { "role" } else { "user" }] = login.user.as_str().into();
        let metadata =
            json!({"name": external_secret["metadata"]["name"], "namespace": application.namespace()});
        let generator =
            json!({"apiVersion": generator_version(), "kind": KIND, "metadata": metadata, "spec": spec});

        Ok(Self { login, changes_name, admin_secret, destination, templates, generator, external_secret })
    }

    /// The name of the ExternalSecret and the DatabaseLogin.
    pub(super) fn name(&self) -> &str {
        self.external_secret["metadata"]["name"].as_str().unwrap_or_default()
    }
}

fn generator_version() -> String {
    format!("{OWN_GROUP}/v1alpha1")
}

fn generator_entry(name: &Json) -> Json {
    json!({"sourceRef": {"generatorRef": {"apiVersion": generator_version(), "kind": KIND, "name": name}}})
}

/// Builds a new ExternalSecret. It merges, so that the other keys stay without appearing in its manifest.
fn created(application: &Application, templates: &Templates) -> (Json, Destination) {
    let (target, policy, destination) = match why_unwritable(&application.secret) {
        None => (application.name().to_owned(), "Merge", Destination::Merged),
        Some(reason) => {
            let name = format!("{}-rotating", application.name());
            (name.clone(), "CreateOrMerge", Destination::NewSecret { name, reason })
        }
    };

    let mut name = target.clone();
    while application.taken_names.contains(&name) {
        name += "-login";
    }
    let manifest = json!({
        "apiVersion": ESO_VERSION,
        "kind": "ExternalSecret",
        "metadata": {"name": name, "namespace": application.namespace()},
        "spec": {
            "refreshInterval": INTERVAL,
            "dataFrom": [generator_entry(&json!(name))],
            "target": {"name": target, "creationPolicy": policy, "template": {"data": templates.by_key}},
        },
    });
    (manifest, destination)
}

fn why_unwritable(secret: &Secret) -> Option<String> {
    if secret.immutable == Some(true) {
        return Some("it is immutable".to_owned());
    }
    let writer = controller(&secret.metadata).or_else(|| tool(&secret.metadata))?;
    Some(format!("{writer} writes it, and would put the old password back"))
}

fn controller(metadata: &ObjectMeta) -> Option<String> {
    let owner = metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true))?;
    Some(format!("{}/{}", owner.kind, owner.name))
}

/// The deployment tool that applies an object.
fn tool(metadata: &ObjectMeta) -> Option<String> {
    let has_mark =
        |name: &str| metadata.labels.iter().chain(&metadata.annotations).any(|it| it.contains_key(name));
    let has_manager = |start: &str| {
        let mut managers = metadata.managed_fields.iter().flatten().filter_map(|it| it.manager.as_deref());
        managers.any(|it| it.starts_with(start))
    };

    let by_mark = CLAIMS.iter().find(|(name, _)| has_mark(name));
    let found = by_mark.or_else(|| MANAGERS.iter().find(|(start, _)| has_manager(start)));
    found.map(|(_, tool)| (*tool).to_owned())
}

fn metadata_of(manifest: &Json) -> ObjectMeta {
    ObjectMeta::deserialize(&manifest["metadata"]).unwrap_or_default()
}

/// Fails for an ExternalSecret that could not rotate a login after the edit.
fn require_editable(manifest: &Json) -> Result<(), UserError> {
    let object =
        ExternalSecret::parse(manifest).ok_or_else(|| UserError::problem("the ExternalSecret is invalid"))?;
    let name = &object.key.name;
    let problem = |why: &str| UserError::problem(format!("ExternalSecret {name} {why}"));
    let spec = object.spec.as_deref().map_err(|why| problem(&format!("is invalid: {why}")))?;

    if spec.generators().any(|(_, it)| it.kind == KIND) {
        return Err(problem("has a DatabaseLogin already").next(format!(
            "to change its settings, edit that DatabaseLogin, and run: coffer refresh es/{name}"
        )));
    }
    if let Some(parent) = controller(&metadata_of(manifest)) {
        return Err(problem(&format!("is written by {parent}, which would undo an edit"))
            .next("give this namespace an ExternalSecret of its own first"));
    }
    if spec.target.manifest.is_some() || spec.target.immutable || spec.target.creation == CreationPolicy::None
    {
        return Err(problem("writes no Secret that can change"));
    }
    Ok(())
}

/// Adds the generator and the login's templates to the `existing` ExternalSecret, and returns the manifest to apply.
fn edited(existing: &Json, templates: &Templates) -> (Json, Destination) {
    let mut spec = existing["spec"].clone();
    let entries = |spec: &Json, field: &str| spec[field].as_array().cloned().unwrap_or_default();

    // Add the templates of the keys that contain the login.
    let template = &mut spec["target"]["template"];
    let earlier_templates = template["data"].as_object().cloned().unwrap_or_default();
    let has_template_from = template["templateFrom"].as_array().is_some_and(|it| !it.is_empty());
    // If the fetched values are keys of the Secret now, they have to stay so once it has a template.
    let keeps_fetched =
        template["mergePolicy"] == "Merge" || earlier_templates.is_empty() && !has_template_from;
    if keeps_fetched {
        template["mergePolicy"] = "Merge".into();
    }
    for (key, text) in &templates.by_key {
        template["data"][key] = text.as_str().into();
    }

    // Drop the entries of `data` that have only fed the login's keys, since they would keep reading the old password
    // from their store. `keys` are the keys of the Secret that an entry feeds, through a template or directly.
    let is_obsolete = |entry: &Json| {
        let name = entry["secretKey"].as_str().unwrap_or_default();
        let users =
            earlier_templates.iter().filter(|(_, text)| refers_to(text.as_str().unwrap_or_default(), name));
        let mut keys = Vec::from_iter(users.map(|(key, _)| key.as_str()));
        if keeps_fetched {
            keys.push(name);
        }
        !has_template_from && !keys.is_empty() && keys.iter().all(|key| templates.by_key.contains_key(*key))
    };
    let data = Vec::from_iter(entries(&spec, "data").into_iter().filter(|it| !is_obsolete(it)));
    let mut data_from = entries(&spec, "dataFrom");
    // Note what the user has to be told. `tool` is the deployment tool that applies the ExternalSecret. If it has other
    // generators, its schedule is kept, because a new one would also replace their values.
    let edit = Edit {
        tool: tool(&metadata_of(existing)),
        keeps_schedule: data_from.iter().any(|it| it["sourceRef"]["generatorRef"].is_object()),
        has_other_entries: !data.is_empty() || !data_from.is_empty(),
        adds_outputs: keeps_fetched,
    };

    // Add the generator. Its outputs get a prefix, so that they do not collide with the fetched values.
    let mut entry = generator_entry(&existing["metadata"]["name"]);
    entry["rewrite"] = json!([{"regexp": {"source": "^(.+)$", "target": format!("{PREFIX}$1")}}]);
    data_from.push(entry);
    spec["dataFrom"] = data_from.into();
    if spec.get("data").is_some() {
        spec["data"] = data.into();
    }
    if !edit.keeps_schedule {
        spec["refreshInterval"] = INTERVAL.into();
        spec["refreshPolicy"] = "Periodic".into();
    }

    let metadata = written_metadata(existing);
    let manifest =
        json!({"apiVersion": ESO_VERSION, "kind": "ExternalSecret", "metadata": metadata, "spec": spec});
    (manifest, Destination::Edited(edit))
}

/// The metadata of `existing`, without what the API server, kubectl and the operator have added.
fn written_metadata(existing: &Json) -> ObjectMeta {
    use coffer_model::annotations::{NOTIFIED, SOURCE_VERSIONS};

    let ObjectMeta { name, namespace, labels, mut annotations, .. } = metadata_of(existing);
    if let Some(annotations) = &mut annotations {
        annotations.retain(|name, _| ![LAST_APPLIED, NOTIFIED, SOURCE_VERSIONS].contains(&name.as_str()));
    }
    ObjectMeta { name, namespace, labels, annotations, ..ObjectMeta::default() }
}
