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
use coffer_providers::login::guesses::guesses;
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
use crate::copies::{self, Source};
use crate::engine::Engine;
use crate::generator;
use crate::login::Login;
use crate::method::Method;
use crate::names::{ACCESS_KEY, DATABASE_LOGIN, ESO_VERSION, bounded, canonical_host};
use crate::owner::{Owner, RELOAD_LABEL, controller, tool};
use crate::places::Proof;
use crate::statements::ALL_PRIVILEGES;
use crate::templates::{NAME_KEY, TemplateBuilder, Templates, literal};

/// The `refreshInterval` of the proposed ExternalSecret, and so the time between two rotations.
pub(super) const INTERVAL: &str = "168h";
/// How long the old password of an account stays valid, because its server does not show which one a session has used.
pub(super) const GRACE: &str = "24h";
/// The prefix that keeps the generator's outputs apart from the other values of an existing ExternalSecret.
pub(super) const PREFIX: &str = "login_";
const GENERATORS_VERSION: &str = "generators.external-secrets.io/v1alpha1";
/// The most characters in the name of an object.
const MAX_NAME: usize = 253;

/// The manifests that `coffer setup` prints, with the decisions behind them.
pub struct Proposal {
    pub(super) credential: Credential,
    /// The Secret with the login of another account that makes the changes, if the generator needs one.
    pub admin_secret: Option<String>,
    pub(super) destination: Destination,
    pub(super) templates: Templates,
    /// The generator of the credential, in the form of a namespaced one.
    pub(super) generator: Json,
    pub(super) external_secret: Json,
    origin: Origin,
}

/// From where a proposed ExternalSecret gets its credential.
enum Origin {
    Generator,
    /// A ClusterGenerator of this name has the generator's spec.
    ClusterGenerator(String),
    /// These objects let it read another Secret, which has the generator.
    Copy(Vec<Json>),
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
        } else if login.engine == Engine::Redis {
            let target = destination(application, method).target(application).to_owned();
            let itself = json!({"name": target, "username": generator::account_name(&login), "passwordKey": plain_key?});
            (generator::database_login(application, &login, method, &itself), None)
        } else if is_administrator {
            let target = destination(application, method).target(application).to_owned();
            let suffix = administered.and_then(|it| it["usernameSuffix"].as_str()).unwrap_or_default();
            let itself = json!({"name": target, "username": format!("{}{suffix}", login.user), "passwordKey": plain_key?});
            let mut generator = generator::database_login(application, &login, method, &itself);
            administered.into_iter().for_each(|spec| copy_connection(spec, &mut generator["spec"]));
            (generator, None)
        } else {
            let mut generator =
                generator::database_login(application, &login, method, &json!({"name": admin_secret}));
            if (login.engine, method) == (Engine::Mysql, Method::Role) {
                limit_privileges(&mut generator["spec"], &choices.privileges)?;
            }
            (generator, Some(admin_secret))
        };
        let is_administrator = is_administrator || login.engine == Engine::Redis;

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
        Self {
            credential,
            admin_secret,
            destination,
            templates,
            generator,
            external_secret,
            origin: Origin::Generator,
        }
    }

    /// Builds the ExternalSecret for a Secret that has the `login` of `source` too. [`Self::read_from`] completes it.
    pub(super) fn for_copy(
        application: &Application,
        login: Login,
        method: Method,
        source: &Self,
    ) -> Result<Self, UserError> {
        let existing = application.external_secret.as_ref();
        existing.map(require_editable).transpose()?;
        let is_refreshed = |it: &Json| {
            let spec = ExternalSecret::parse(it).and_then(|it| it.spec.ok());
            spec.is_some_and(|it| it.is_periodic() && !it.has_generators())
                && it["metadata"]["annotations"][RETIRE].is_null()
        };
        if !existing.is_none_or(is_refreshed) {
            return Err(UserError::problem("no rotation would refresh its ExternalSecret")
                .next(format!("make that periodic, without a generator and without {RETIRE}")));
        }

        let prefix = if existing.is_some() { PREFIX } else { "" };
        let changes_name = method == Method::Role;
        let builder = TemplateBuilder { application, login: &login, changes_name, prefix, kept_keys: &[] };
        let templates = builder.templates()?;
        require_no_password(existing.is_some_and(|it| {
            builder.contains_password(&edited(it, &templates, &Json::Null).0.to_string())
        }))?;

        let credential = Credential::Login(login, method);
        let mut proposal = Self::assemble(
            application,
            credential,
            templates,
            source.generator.clone(),
            source.admin_secret.clone(),
        );
        let manifest = &mut proposal.external_secret;
        let interval = existing.and_then(|it| it["spec"]["refreshInterval"].as_str());
        manifest["spec"]["refreshInterval"] = interval.unwrap_or(copies::INTERVAL).into();
        // The source's rotation restarts the workloads of a copy only if that has no rotation of its own.
        manifest["metadata"]["annotations"].as_object_mut().map(|it| it.remove(RETIRE));
        if manifest["metadata"]["annotations"] == json!({}) {
            manifest["metadata"].as_object_mut().map(|it| it.remove("annotations"));
        }
        Ok(proposal)
    }

    /// Has the ExternalSecret write its login into a further key of its target, from which copies read it.
    pub(super) fn add_source(&mut self) -> Source {
        let target = self.external_secret["spec"]["target"]["name"].as_str().unwrap_or(self.name());
        let source = Source::new(self.namespace(), target, self.name());
        let prefix = self.prefix();
        let template =
            format!(r#"{{{{ dict "username" .{prefix}username "password" .{prefix}password | toJson }}}}"#);
        self.templates.by_key.insert(source.key.clone(), template.clone());
        self.external_secret["spec"]["target"]["template"]["data"][&source.key] = template.into();
        source
    }

    /// Has the ExternalSecret take its login from `source` instead of the generator.
    pub(super) fn read_from(&mut self, source: &Source) {
        let (read, manifests) = source.entry(self.namespace(), self.name());
        let entry = self.entry();
        entry["extract"] = read["extract"].clone();
        entry["sourceRef"] = read["sourceRef"].clone();
        self.origin = Origin::Copy(manifests);
    }

    /// Completes the generator with what its server has said. With the namespace of a shared administrator, it becomes
    /// a ClusterGenerator.
    pub(super) fn use_proof(&mut self, proof: &Proof, shared_in: Option<&str>) {
        let spec = &mut self.generator["spec"];
        if let Some(host) = proof.account.host.as_deref().filter(|_| spec["user"].is_string()) {
            spec["userHost"] = host.into();
        }
        let Some(namespace) = shared_in else { return };

        spec["adminSecretRef"]["namespace"] = namespace.into();
        spec["tls"] = json!({"mode": proof.tls});
        match &proof.authority {
            Some(name) => {
                spec["tls"]["caProvider"] =
                    json!({"type": "ConfigMap", "name": name, "key": "ca.crt", "namespace": namespace})
            }
            // Without a CA of its own, the login has verified the name too.
            None if proof.tls == TlsMode::VerifyCa => spec["tls"]["mode"] = json!(TlsMode::VerifyFull),
            None => {}
        }
        let name = bounded(&format!("{}.{}", self.namespace(), self.name()), MAX_NAME);
        self.entry()["sourceRef"]["generatorRef"] =
            json!({"apiVersion": GENERATORS_VERSION, "kind": "ClusterGenerator", "name": name});
        self.origin = Origin::ClusterGenerator(name);
    }

    /// Lets the first rotation end the password of a PostgreSQL role.
    pub(super) fn retire_original(&mut self) {
        self.generator["spec"]["retireOriginal"] = true.into();
        let grace = &mut self.external_secret["metadata"]["annotations"][KEEP_FOR];
        if grace.is_null() {
            *grace = GRACE.into();
        }
    }

    /// The entry of `dataFrom` with the credential.
    fn entry(&mut self) -> &mut Json {
        let entries = &mut self.external_secret["spec"]["dataFrom"];
        let last = entries.as_array().map_or(0, |it| it.len() - 1);
        &mut entries[last]
    }

    /// The objects to apply.
    pub(super) fn manifests(&self) -> Vec<Json> {
        let mut manifests = match &self.origin {
            Origin::Generator => vec![self.generator.clone()],
            Origin::ClusterGenerator(name) => vec![json!({
                "apiVersion": GENERATORS_VERSION,
                "kind": "ClusterGenerator",
                "metadata": {"name": name},
                "spec": {
                    "kind": DATABASE_LOGIN,
                    "conditions": [{"namespaces": [self.namespace()]}],
                    "generator": {"databaseLoginSpec": self.generator["spec"]},
                },
            })],
            Origin::Copy(manifests) => manifests.clone(),
        };
        manifests.push(self.external_secret.clone());
        manifests
    }

    /// Whether it issues a credential of its own.
    pub(super) fn has_generator(&self) -> bool {
        !matches!(self.origin, Origin::Copy(_))
    }

    /// The prefix of the generator's outputs in its templates.
    pub(super) fn prefix(&self) -> &'static str {
        if matches!(self.destination, Destination::Edited(_)) { PREFIX } else { "" }
    }

    /// A key that will have only the password.
    pub(super) fn plain_key(&self) -> Option<&str> {
        let template = format!("{{{{ .{}password }}}}", self.prefix());
        self.templates.by_key.iter().find(|(_, it)| **it == template).map(|(key, _)| key.as_str())
    }

    /// Whether the generator will find the account's present password in the Secret.
    pub(super) fn recognizes_password(&self, application: &Application) -> bool {
        let Credential::Login(login, _) = &self.credential else { return false };
        if login.engine == Engine::Redis {
            return login.searchable() != Searchable::Nowhere;
        }
        let tried = guesses(&login.user, &application.secret.data);
        tried.iter().any(|it| it.credential.password.expose() == login.password.as_bytes())
    }

    /// Whether the generator's host is the Service of a Redis server that reads the Secret.
    pub(super) fn names_redis_service(&self, application: &Application) -> bool {
        let Credential::Login(login @ Login { engine: Engine::Redis, .. }, _) = &self.credential else {
            return false;
        };
        let service = application.service_of(Engine::Redis, &login.password_key);
        service.is_some_and(|(name, _)| {
            canonical_host(&login.host) == format!("{name}.{}", application.namespace())
        })
    }

    pub(super) fn namespace(&self) -> &str {
        self.external_secret["metadata"]["namespace"].as_str().unwrap_or_default()
    }

    /// The name of the ExternalSecret and the generator.
    pub(super) fn name(&self) -> &str {
        self.external_secret["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub(super) fn method(&self) -> Option<Method> {
        if let Credential::Login(_, method) = self.credential { Some(method) } else { None }
    }

    /// The key of the password, if the next one ends it at once.
    pub fn cut_over_key(&self) -> Option<&str> {
        let Credential::Login(login, Method::InPlace | Method::ServerReadsSecret) = &self.credential else {
            return None;
        };
        Some(&login.password_key)
    }

    /// The present login, if the operator will end its password, and how far it can search for the copies of that.
    pub(super) fn ended_login(&self) -> Option<(&Login, Searchable)> {
        let Credential::Login(login, method) = &self.credential else { return None };
        let ends = *method != Method::Role || self.generator["spec"]["retireOriginal"] == true;
        ends.then(|| (login, login.searchable()))
    }

    /// Lets an isolated rotation end a password that is too short for its search of other namespaces. Call this only
    /// if a search of all namespaces has found no copy that the operator would miss.
    pub fn acknowledge_short_password(&mut self, application: &Application) {
        if let Some((login, Searchable::WithoutIsolation)) = self.ended_login() {
            let key = format!("Key/{}", login.password_key);
            acknowledge(application, &mut self.external_secret["spec"]["target"]["template"], &[key]);
        }
    }

    /// Lets the rotations pass a `holder` that cannot be checked.
    pub(super) fn acknowledge(&mut self, application: &Application, holder: String) {
        acknowledge(application, &mut self.external_secret["spec"]["target"]["template"], &[holder]);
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

/// Grants the logins of a MySQL role only `privileges`. Fails if those are unknown, because the default is all.
fn limit_privileges(spec: &mut Json, privileges: &[String]) -> Result<(), UserError> {
    if privileges.is_empty() {
        return Err(UserError::usage("new logins must not get more than the present account, whose privileges on the database are unknown")
            .next("add --server HOST so that this command reads them, or list them as in --privileges SELECT,INSERT"));
    }
    if !privileges.iter().any(|it| ["ALL", ALL_PRIVILEGES].contains(&&*it.to_ascii_uppercase())) {
        spec["privileges"] = json!(privileges);
    }
    Ok(())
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
    let in_template = template["metadata"]["annotations"][ACKNOWLEDGED_HOLDERS].as_str().map(str::to_owned);
    let lists = application.secret.annotation(ACKNOWLEDGED_HOLDERS).into_iter().chain(in_template.as_deref());
    let earlier = lists.flat_map(|it| it.split(',')).map(str::trim);
    let all =
        BTreeSet::from_iter(earlier.filter(|it| !it.is_empty()).chain(holders.iter().map(String::as_str)));
    template["metadata"]["annotations"][ACKNOWLEDGED_HOLDERS] = Vec::from_iter(all).join(",").into();
}

/// The entry of `dataFrom` for the generator `name`, whose version and kind `reference` has.
pub(super) fn generator_entry(reference: &Json, name: &Json) -> Json {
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

    let retires = object.annotations.contains_key(RETIRE);
    let rotates =
        |kind: &str| [DATABASE_LOGIN, ACCESS_KEY].contains(&kind) || retires && kind == "ClusterGenerator";
    if let Some((_, generator)) = spec.generators().find(|(_, it)| rotates(&it.kind)) {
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
