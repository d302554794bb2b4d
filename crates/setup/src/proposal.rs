//! The generator and the ExternalSecret that take a Secret over. Pure.
//!
//! - Into a hand-made Secret, a new ExternalSecret merges the login, so the Secret outlasts that ExternalSecret.
//! - If an ExternalSecret writes the Secret, it gets the generator, whose outputs have the prefix `login_`.
//! - If a deployment tool writes the Secret, it would put the old password back, so the login goes into the copy
//!   `NAME-rotating`. The same copy replaces an immutable Secret.
//! - A controller's Secret stays as it is, and `NAME-rotating` gets another login.

use std::collections::BTreeSet;

use clap::ValueEnum as _;
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{ACKNOWLEDGED_HOLDERS, KEEP_FOR, RETIRE, WHEN_UNUSED};
use coffer_resolver::login_keys::refers_to;
use coffer_resolver::managed::LAST_APPLIED;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_trace::Searchable;
use coffer_types::user_error::UserError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use crate::access_key::AccessKey;
use crate::application::Application;
use crate::choices::{Choices, TlsMode};
use crate::engine::Engine;
use crate::generator::{self, ACCESS_KEY, DATABASE_LOGIN};
use crate::login::Login;
use crate::method::Method;
use crate::owner::{Owner, RELOAD_LABEL, controller, tool};
use crate::templates::{NAME_KEY, TemplateBuilder, Templates, literal};

/// The `refreshInterval` of the proposed ExternalSecret, and so the time between two rotations.
pub(super) const INTERVAL: &str = "168h";
/// How long the old password of a MySQL account stays valid, because the server does not show which one a session used.
pub(super) const GRACE: &str = "24h";
/// The prefix that keeps the generator's outputs apart from the other values of an existing ExternalSecret.
pub(super) const PREFIX: &str = "login_";
const ESO_VERSION: &str = "external-secrets.io/v1";

/// The manifests that `coffer setup` prints, with the decisions behind them.
pub struct Proposal {
    pub(super) credential: Credential,
    /// The Secret with the login of another account that makes the changes, if the generator needs one.
    pub admin_secret: Option<String>,
    pub(super) destination: Destination,
    pub(super) templates: Templates,
    pub generator: Json,
    pub external_secret: Json,
}

/// What a proposal rotates.
pub(super) enum Credential {
    Login(Login, Method),
    AccessKey(AccessKey),
}

/// How the manifests of `coffer setup` deliver the generated login to a Secret.
pub(super) enum Destination {
    /// A new ExternalSecret merges the login into the existing Secret.
    Merged,
    /// The old Secret cannot change, so a person replaces it with this copy, which a new ExternalSecret takes over.
    Copy(String),
    /// The old Secret has to stay as it is, so a new ExternalSecret writes another login to the Secret of this name.
    Beside(String),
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
    /// Builds the generator and the ExternalSecret that rotate the credential in the Secret of `application`. Fails if
    /// that credential cannot be worked out, or if a manifest would contain it.
    pub fn new(application: &Application, choices: &Choices) -> Result<Self, UserError> {
        let existing = application.external_secret.as_ref();
        existing.map(require_editable).transpose()?;
        let prefix = if existing.is_some() { PREFIX } else { "" };
        let admin_secret =
            choices.admin_secret.clone().unwrap_or_else(|| format!("{}-admin", application.name()));

        match AccessKey::find(application, choices)? {
            Some(key) => {
                let mut templates = Templates::default();
                for (key, output) in [(&key.id_key, "access_key_id"), (&key.secret_key, "secret_access_key")]
                {
                    templates.by_key.insert(key.clone(), format!("{{{{ .{prefix}{output} }}}}"));
                }
                let generator = generator::access_key(&key, &admin_secret);
                let secret = application.texts()[key.secret_key.as_str()];
                let proposal = Self::assemble(
                    application,
                    Credential::AccessKey(key),
                    templates,
                    generator,
                    Some(admin_secret),
                );
                require_no_password(proposal.external_secret.to_string().contains(secret))?;
                Ok(proposal)
            }
            None => Self::for_login(application, choices, prefix, admin_secret),
        }
    }

    fn for_login(
        application: &Application,
        choices: &Choices,
        prefix: &str,
        admin_secret: String,
    ) -> Result<Self, UserError> {
        // The administrator of a DatabaseLogin changes its own password, at the server of that DatabaseLogin.
        let administered = administered(application, choices);
        let is_administrator = administered.is_some() || admin_secret == application.name();
        let choices = &administered
            .map_or_else(|| choices.clone(), |spec| of_administrator(application, spec, choices));

        // Work out the present login, and the templates that write a generated one to the same keys of the Secret.
        let login = Login::find(application, choices)?;
        let method = Method::choose(application, choices, &login, is_administrator)?;
        let builder = TemplateBuilder {
            application,
            login: &login,
            changes_name: method == Method::Role,
            prefix,
            kept_keys: &choices.keep_key,
        };
        let mut templates = builder.templates()?;
        require_no_password(application.external_secret.as_ref().is_some_and(|it| {
            builder.contains_password(&edited(it, &templates, &Json::Null).0.to_string())
        }))?;
        let plain_key = templates
            .by_key
            .iter()
            .filter(|(_, it)| **it == builder.action("password", ""))
            .map(|(key, _)| key.clone());
        let plain_key = plain_key.min_by_key(|key| *key != login.password_key).ok_or_else(|| {
            UserError::problem(format!("no key of Secret {} has only the password", application.name()))
                .next("give the password a key of its own")
        });

        let mut annotation = None;
        let (generator, admin_secret) = if method == Method::ServerReadsSecret {
            // A login check uses only the keys that the ExternalSecret writes.
            let user_key = (!login.user.is_empty()).then_some(NAME_KEY);
            templates.by_key.extend(user_key.map(|key| (key.to_owned(), literal(&login.user))));
            annotation =
                Some((CHECK, generator::check_after_delivery(application, &login, &plain_key?, user_key)));
            (generator::password(), None)
        } else if is_administrator {
            let target = destination(application, method).target(application).to_owned();
            let suffix = administered.and_then(|it| it["usernameSuffix"].as_str()).unwrap_or_default();
            let itself = json!({"name": target, "username": format!("{}{suffix}", login.user), "passwordKey": plain_key?});
            let mut generator = generator::database_login(application, &login, method, &itself);
            administered.into_iter().for_each(|spec| copy_connection(spec, &mut generator["spec"]));
            (generator, None)
        } else {
            (
                generator::database_login(application, &login, method, &json!({"name": admin_secret})),
                Some(admin_secret),
            )
        };

        let mut proposal =
            Self::assemble(application, Credential::Login(login, method), templates, generator, admin_secret);
        let annotations = &mut proposal.external_secret["metadata"]["annotations"];
        if let Some((name, value)) = annotation {
            annotations[name] = value.into();
        }
        if method == Method::SecondPassword && annotations[KEEP_FOR].is_null() {
            annotations[KEEP_FOR] = GRACE.into();
        }

        let target = &mut proposal.external_secret["spec"]["target"];
        if method == Method::ServerReadsSecret {
            mark_for_cluster(application, &mut target["template"]);
        } else if is_administrator && application.external_secret.is_some() {
            // No deletion may take the administrator's only password along.
            (target["creationPolicy"], target["deletionPolicy"]) = ("Merge".into(), "Retain".into());
        }
        Ok(proposal)
    }

    /// Edits the Secret's own ExternalSecret or creates one, and gives `generator` the same name.
    fn assemble(
        application: &Application,
        credential: Credential,
        templates: Templates,
        mut generator: Json,
        admin_secret: Option<String>,
    ) -> Self {
        let reference = json!({"apiVersion": generator["apiVersion"], "kind": generator["kind"]});
        let (mut external_secret, destination) = match &application.external_secret {
            Some(existing) => edited(existing, &templates, &reference),
            None => {
                // Two access keys take turns as two logins do.
                let method =
                    if let Credential::Login(_, method) = credential { method } else { Method::Role };
                let destination = destination(application, method);
                (created(application, &templates, &destination, &reference), destination)
            }
        };
        external_secret["metadata"]["annotations"][RETIRE] = WHEN_UNUSED.into();
        generator["metadata"] =
            json!({"name": external_secret["metadata"]["name"], "namespace": application.namespace()});
        Self { credential, admin_secret, destination, templates, generator, external_secret }
    }

    /// The name of the ExternalSecret and the generator.
    pub(super) fn name(&self) -> &str {
        self.external_secret["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub(super) fn method(&self) -> Option<Method> {
        if let Credential::Login(_, method) = self.credential { Some(method) } else { None }
    }

    /// The present login, if the operator will end its password, and how far it can search for the copies of that.
    pub(super) fn ended_login(&self) -> Option<(&Login, Searchable)> {
        let Credential::Login(login, Method::InPlace | Method::SecondPassword) = &self.credential else {
            return None;
        };
        Some((login, Searchable::of(&login.password.clone().into())))
    }

    /// Lets an isolated rotation end a password that is too short for its search of other namespaces. Call this only
    /// if a search of all namespaces has found no copy that the operator would miss.
    pub fn acknowledge_short_password(&mut self, application: &Application) {
        if let Some((login, Searchable::WithoutIsolation)) = self.ended_login() {
            let key = format!("Key/{}", login.password_key);
            acknowledge(application, &mut self.external_secret["spec"]["target"]["template"], &[key]);
        }
    }

    /// Whether the account changes its own password, so that the target has the only login that can.
    pub(super) fn changes_itself(&self) -> bool {
        self.admin_secret.is_none() && self.method() != Some(Method::ServerReadsSecret)
    }
}

impl Destination {
    /// The name of the Secret to which the proposed ExternalSecret writes.
    pub(super) fn target<'a>(&'a self, application: &'a Application) -> &'a str {
        match self {
            Self::Copy(name) | Self::Beside(name) => name,
            Self::Merged | Self::Edited(_) => application.name(),
        }
    }
}

/// Where a new ExternalSecret writes.
fn destination(application: &Application, method: Method) -> Destination {
    let name = format!("{}-rotating", application.name());
    match &application.owner {
        _ if application.external_secret.is_some() => Destination::Merged,
        Owner::Person => Destination::Merged,
        Owner::CloudNativePg(_) if method == Method::ServerReadsSecret => Destination::Merged,
        Owner::Immutable | Owner::Tool(_) => Destination::Copy(name),
        Owner::Controller(_) | Owner::CloudNativePg(_) => Destination::Beside(name),
    }
}

fn require_no_password(has_password: bool) -> Result<(), UserError> {
    let error = UserError::problem("the ExternalSecret's own manifest contains the password");
    if has_password {
        Err(error.next("remove the password from it, and run this command again"))
    } else {
        Ok(())
    }
}

/// The spec of a DatabaseLogin whose administrator is the login to rotate.
fn administered<'a>(application: &'a Application, choices: &Choices) -> Option<&'a Json> {
    let mut specs = application.administered.iter().map(|it| &it["spec"]).filter(|_| !choices.role);
    specs.find(|spec| {
        choices.password_key.as_deref().is_none_or(|key| key == admin_key(spec, "passwordKey", "password"))
    })
}

fn admin_key<'a>(spec: &'a Json, field: &str, default: &'a str) -> &'a str {
    spec["adminSecretRef"][field].as_str().unwrap_or(default)
}

/// Completes `choices` with what the `spec` of a DatabaseLogin says about its server and its administrator.
fn of_administrator(application: &Application, spec: &Json, choices: &Choices) -> Choices {
    let text = |field: &str| spec[field].as_str().map(str::to_owned);
    let in_secret = || application.texts().get(admin_key(spec, "usernameKey", "username")).copied();
    let user = spec["adminSecretRef"]["username"].as_str().or_else(in_secret);
    let suffix = text("usernameSuffix").unwrap_or_default();
    let engine = text("engine").and_then(|it| Engine::from_str(&it, false).ok());

    let given = choices.clone();
    Choices {
        engine: given.engine.or(engine),
        host: given.host.or(text("host")),
        port: given
            .port
            .or(spec["port"].as_u64().and_then(|it| it.try_into().ok()))
            .or(engine.map(Engine::default_port)),
        database: given.database.or(text("database")),
        user: given.user.or(user.map(|it| it.strip_suffix(&suffix).unwrap_or(it).to_owned())),
        tls_mode: given.tls_mode.or(TlsMode::from_str(
            spec["tls"]["mode"].as_str().unwrap_or("verify-full"),
            false,
        )
        .ok()),
        password_key: Some(admin_key(spec, "passwordKey", "password").to_owned()),
        ..given
    }
}

/// Copies the settings of a connection that no flag has from one DatabaseLogin's spec to another.
fn copy_connection(from: &Json, to: &mut Json) {
    for field in ["passwordFormat", "usernameSuffix"].into_iter().filter(|it| !from[it].is_null()) {
        to[field] = from[field].clone();
    }
    if let Some(tls) = to["tls"].as_object_mut() {
        tls.remove("caProvider");
        tls.extend(
            ["caProvider", "caBundle"]
                .iter()
                .filter_map(|it| Some(((*it).to_owned(), from["tls"].get(it)?.clone()))),
        );
    }
}

/// Has the `template` of a target tell CloudNativePG to apply each change, and a rotation not to wait for it: the login
/// check shows that it has the new password.
fn mark_for_cluster(application: &Application, template: &mut Json) {
    let Some(cluster) = application.owner.cluster() else { return };
    acknowledge(
        application,
        template,
        &["Cluster", "ServiceAccount"].map(|kind| format!("{kind}/{}", cluster.name)),
    );
    template["metadata"]["labels"][RELOAD_LABEL] = "true".into();
}

/// Has the `template` of a target acknowledge these `holders`, in addition to those that the Secret does.
fn acknowledge(application: &Application, template: &mut Json, holders: &[String]) {
    let earlier =
        application.secret.annotation(ACKNOWLEDGED_HOLDERS).unwrap_or_default().split(',').map(str::trim);
    let all =
        BTreeSet::from_iter(earlier.filter(|it| !it.is_empty()).chain(holders.iter().map(String::as_str)));
    template["metadata"]["annotations"][ACKNOWLEDGED_HOLDERS] = Vec::from_iter(all).join(",").into();
}

/// The entry of `dataFrom` for the generator `name`, whose version and kind `reference` has.
fn generator_entry(reference: &Json, name: &Json) -> Json {
    json!({"sourceRef": {"generatorRef": {"apiVersion": reference["apiVersion"], "kind": reference["kind"], "name": name}}})
}

/// Builds a new ExternalSecret. It merges, so that the other keys stay without appearing in its manifest.
fn created(
    application: &Application,
    templates: &Templates,
    destination: &Destination,
    reference: &Json,
) -> Json {
    let target = destination.target(application);
    let policy = if matches!(destination, Destination::Merged) { "Merge" } else { "CreateOrMerge" };
    let mut name = target.to_owned();
    while application.taken_names.contains(&name) {
        name += "-login";
    }
    json!({
        "apiVersion": ESO_VERSION,
        "kind": "ExternalSecret",
        "metadata": {"name": name, "namespace": application.namespace()},
        "spec": {
            "refreshInterval": INTERVAL,
            "dataFrom": [generator_entry(reference, &json!(name))],
            "target": {"name": target, "creationPolicy": policy, "template": {"data": templates.by_key}},
        },
    })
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

    if let Some((_, generator)) =
        spec.generators().find(|(_, it)| [DATABASE_LOGIN, ACCESS_KEY].contains(&&*it.kind))
    {
        let kind = &generator.kind;
        return Err(problem(&format!("has a generator of the kind {kind} already"))
            .next(format!("to change its settings, edit that {kind}, and run: coffer refresh es/{name}")));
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
fn edited(existing: &Json, templates: &Templates, reference: &Json) -> (Json, Destination) {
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
    let mut entry = generator_entry(reference, &existing["metadata"]["name"]);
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
