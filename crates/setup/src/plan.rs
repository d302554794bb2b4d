//! The manifests for all places of one credential. Pure.
//!
//! | The place | It gets |
//! |---|---|
//! | the main Secret | the generator |
//! | another Secret of its namespace | a declared copy |
//! | the first Secret of another named namespace, with two logins | logins of its own |
//! | such a Secret, with one password | a declared copy of a Secret that has only the login |
//! | any other | nothing, and a sentence that says what to do |
//!
//! No order of applying them breaks a login, because the hand-made password ends only if the operator can see all its
//! places. One that is too short for that, and is in several namespaces, waits for a person.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::rotation::ACKNOWLEDGED_HOLDERS;
use coffer_runtime::api::ObjectKey;
use coffer_trace::Searchable;
use coffer_types::terminal::quote;
use coffer_types::user_error::UserError;
use serde_json::Value as Json;

use crate::administrator::{Administrator, SHARED_ACCOUNT};
use crate::application::Application;
use crate::choices::{Choices, TlsMode};
use crate::copies::{self, Source};
use crate::engine::Engine;
use crate::findings::Findings;
use crate::login::Login;
use crate::method::Method;
use crate::names::bounded;
use crate::places::{Form, Other, Place, Places};
use crate::pooler;
use crate::proposal::{Credential, Destination, Proposal};
use crate::scope::Scope;
use crate::snapshot::Snapshot;
use crate::statements::{ALL_PRIVILEGES, Grant, ending_statement};

/// Makes the plans of one command, so that their objects get different names.
pub struct Planner<'a> {
    snapshot: &'a Snapshot,
    scope: &'a Scope,
    templates: &'a coffer_template::Engine,
    /// Whether the plans go into a folder, which is applied without further steps.
    is_for_folder: bool,
    /// The names of the new ExternalSecrets, by namespace.
    names: BTreeMap<String, BTreeSet<String>>,
}

/// What rotates one credential.
pub struct Plan {
    /// The Secrets that get an ExternalSecret, with the main one first.
    pub parts: Vec<Part>,
    /// The manifests of the Secret from which other namespaces copy the login.
    for_other_namespaces: Vec<Json>,
    pub(super) administrators: Vec<Administrator>,
    /// For each place that still has the password afterwards, what a person has to do.
    pub remaining: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// One Secret of a [`Plan`].
pub struct Part {
    pub application: Application,
    pub proposal: Proposal,
    pub findings: Findings,
}

impl<'a> Planner<'a> {
    pub fn new(
        snapshot: &'a Snapshot,
        scope: &'a Scope,
        templates: &'a coffer_template::Engine,
        is_for_folder: bool,
    ) -> Self {
        Self { snapshot, scope, templates, is_for_folder, names: BTreeMap::new() }
    }

    /// Fails if the main Secret gets no generator.
    pub fn plan(&mut self, places: Places) -> Result<Plan, UserError> {
        let Places { mut main, copies, mut others } = places;
        let (proposal, administrator) = self.with_generator(&mut main, false)?;
        let mut plan = Plan {
            parts: vec![self.part(main.application, proposal)],
            for_other_namespaces: Vec::new(),
            administrators: Vec::from_iter(administrator),
            remaining: Vec::new(),
            notes: Vec::new(),
        };

        let mut alone = None;
        for place in copies {
            let namespace = place.application.namespace().to_owned();
            let object = format!("Secret/{}", place.application.name());
            if let Err(UserError { message, next, .. }) = self.add_copy(&mut plan, place, &mut alone) {
                let next = if next.is_empty() { next } else { format!("; {next}") };
                plan.remaining.push(format!("{namespace}:{object} has the login too, but {message}{next}."));
                others.push(Other { namespace, object, form: Form::OtherLogin, is_recognized: true });
            }
        }
        let remedies = Vec::from_iter(others.iter().filter_map(|it| self.remedy(&plan.parts[0], it)));
        plan.remaining.extend(remedies);
        self.settle_ending(&mut plan, &others)?;
        Ok(plan)
    }

    fn part(&mut self, application: Application, proposal: Proposal) -> Part {
        let names = self.names.entry(application.namespace().to_owned()).or_default();
        names.insert(proposal.name().to_owned());
        Part { findings: Findings::of(&application, &proposal, self.templates), application, proposal }
    }

    /// Proposes a generator for `place`, and the account that it needs on a database server. `must_share` rules out an
    /// administrator in the place's own namespace.
    fn with_generator(
        &self,
        place: &mut Place,
        must_share: bool,
    ) -> Result<(Proposal, Option<Administrator>), UserError> {
        let Place { application, login, choices, proof } = place;
        let proof = proof.clone().transpose().map_err(UserError::problem)?;
        self.names.get(application.namespace()).into_iter().for_each(|it| application.take_names(it));

        let mut choices = choices.clone();
        let is_given = choices.admin_secret.is_some();
        if let Some(proof) = &proof {
            if proof.account.is_superuser {
                return Err(UserError::problem("it logs in as a superuser")
                    .next("give the application a user of its own"));
            }
            choices.host = Some(proof.host.clone());
            choices.tls_mode = Some(proof.tls);
            if choices.privileges.is_empty() {
                choices.privileges.clone_from(&proof.account.privileges);
            }
        }
        let may_share = proof.is_some() && !is_given && !choices.in_place && !self.scope.is_operator_scoped;
        if let Some(login) = login.as_ref().filter(|it| it.engine != Engine::Redis) {
            self.choose_administrator(login, &mut choices, may_share, must_share)?;
        }

        let mut proposal = Proposal::new(application, &choices)?;
        let (Credential::Login(login, method), Some(secret)) =
            (&proposal.credential, proposal.admin_secret.clone())
        else {
            return Ok((proposal, None));
        };
        if login.engine == Engine::Postgresql && *method == Method::Role {
            pooler::require_none_at(self.snapshot, &login.host)?;
        }

        let shared_in =
            self.scope.operator_namespace.as_deref().filter(|_| may_share && *method != Method::InPlace);
        let namespace = shared_in.unwrap_or(application.namespace());
        let existing = self.snapshot.user_in(namespace, &secret).flatten().filter(|it| is_account_name(it));
        let account = match shared_in {
            Some(_) => SHARED_ACCOUNT.to_owned(),
            None => existing.map_or_else(|| Administrator::account_of(namespace), str::to_owned),
        };
        let engine = login.engine;
        let grants = [Grant::of(login, *method, &choices.privileges)].into();
        if let Some(proof) = &proof {
            proposal.use_proof(proof, shared_in);
        }

        let spec = proposal.generator["spec"].clone();
        let is_shared = shared_in.is_some();
        let namespace = namespace.to_owned();
        Ok((
            proposal,
            Some(Administrator { engine, account, namespace, secret, is_shared, is_given, spec, grants }),
        ))
    }

    /// Names the administrator's Secret in `choices`. Fails if it would be in a tenant's namespace and must not.
    fn choose_administrator(
        &self,
        login: &Login,
        choices: &mut Choices,
        may_share: bool,
        must_share: bool,
    ) -> Result<(), UserError> {
        let is_whole_cluster = self.scope.namespaces.is_none();
        if may_share && self.scope.operator_namespace.is_none() {
            return Err(UserError::usage("the operator's namespace is not known")
                .next("add --operator-namespace NAME"));
        }
        if self.scope.server_of(login).is_none() && (must_share || is_whole_cluster) {
            let address = format!("{}:{}", login.host, login.port);
            return Err(UserError::problem("its server is not named")
                .next(format!("if that is yours, add --server {}", quote(&address))));
        }
        if must_share && !may_share {
            return Err(UserError::problem("logins of its own would need an administrator in its namespace")
                .next("run this command there"));
        }

        if may_share || self.is_for_folder && choices.admin_secret.is_none() {
            let host = choices.host.as_deref().unwrap_or(&login.host);
            choices.admin_secret =
                Some(format!("{}-admin", Administrator::server_name(login.engine, host, login.port)));
        }
        Ok(())
    }

    /// Gives a further Secret with the login its part. `alone` is the source for other namespaces, once that exists.
    fn add_copy(
        &mut self,
        plan: &mut Plan,
        mut place: Place,
        alone: &mut Option<Source>,
    ) -> Result<(), UserError> {
        let namespace = place.application.namespace().to_owned();
        let method = plan.parts[0].proposal.method().unwrap_or(Method::Role);
        let leads = |it: &Part| it.application.namespace() == namespace && it.proposal.has_generator();
        let leader = plan.parts.iter().position(leads);
        if leader.is_none() && self.scope.is_operator_scoped {
            return Err(UserError::problem("the operator serves only one namespace"));
        }

        if leader.is_none() && method == Method::Role {
            place.choices.role = true;
            let (proposal, administrator) = self.with_generator(&mut place, true)?;
            require_own_secret(&proposal)?;
            plan.administrators.extend(administrator);
            plan.parts.push(self.part(place.application, proposal));
            return Ok(());
        }

        let Place { mut application, login: Some(login), .. } = place else { return Ok(()) };
        self.names.get(&namespace).into_iter().for_each(|it| application.take_names(it));
        let Part { application: origin, proposal: source, .. } = &mut plan.parts[leader.unwrap_or(0)];
        let mut proposal = Proposal::for_copy(&application, login, method, source)?;
        require_own_secret(&proposal)?;

        let own = source.add_source();
        let read = match leader {
            Some(_) => &own,
            None => alone.get_or_insert_with(|| {
                let name = self.free_name(source.namespace(), source.name());
                source.acknowledge(origin, copies::holder(source.namespace(), &name));
                let (alone, manifests) = own.alone(&name);
                plan.for_other_namespaces = manifests;
                alone
            }),
        };
        proposal.read_from(read);
        source.acknowledge(origin, copies::holder(&namespace, proposal.name()));
        plan.parts.push(self.part(application, proposal));
        Ok(())
    }

    /// Chooses the name of the Secret that has only the login of the ExternalSecret `source`.
    fn free_name(&mut self, namespace: &str, source: &str) -> String {
        let home = self.snapshot.namespaces.get(namespace);
        let planned = self.names.entry(namespace.to_owned()).or_default();
        let mut name = format!("{}-shared", bounded(source, 200));
        while planned.contains(&name)
            || home.is_some_and(|it| it.taken_names.contains(&name) || it.secrets.contains_key(&name))
        {
            name += "-login";
        }
        planned.insert(name.clone());
        name
    }

    /// What a person has to do about `other`, if anything.
    fn remedy(&self, main: &Part, Other { namespace, object, form, .. }: &Other) -> Option<String> {
        let Part { application, proposal, .. } = main;
        let secret = proposal.destination.target(application);
        let key = proposal.plain_key().unwrap_or("KEY");
        let reference = match namespace == application.namespace() {
            true => format!("valueFrom: {{secretKeyRef: {{name: {secret}, key: {key}}}}}"),
            false => "a reference to a Secret of that namespace".to_owned(),
        };
        let name = format!("{namespace}:{object}");
        Some(match form {
            Form::OtherLogin => return None,
            Form::Unnamed => format!(
                "{name} has the login too, which may be a leak. If it should have it, run: {} --copies-in {}",
                self.scope.command(application.namespace(), application.name()),
                quote(namespace)
            ),
            Form::Key(key) => format!(
                "{name} has the password in its key {key}, which no template replaces. Give the password a key of its \
                 own with a name such as DB_PASSWORD, or remove it."
            ),
            Form::Setting(key) => format!(
                "{name} has the password in its key {key}. Remove it there, and give its readers a variable with {reference}."
            ),
            Form::Variable(variable) => format!(
                "{name} has the password in its variable {variable}. Replace that value with {reference}; inside a \
                 longer one, write $(NAME) for such a variable."
            ),
            Form::Argument(container) => format!(
                "{name} has the password in the command of its container {container}. Write $(NAME) there, and add the \
                 variable NAME with {reference}."
            ),
        })
    }

    /// Decides whether the operator may end the hand-made password by itself. `others` still have it afterwards.
    fn settle_ending(&self, plan: &mut Plan, others: &[Other]) -> Result<(), UserError> {
        let Part { application, proposal, .. } = &plan.parts[0];
        let Credential::Login(login, method) = &proposal.credential else { return Ok(()) };
        let home = application.namespace();
        let searchable = login.searchable();
        let mut elsewhere = others.iter().filter(|it| it.namespace != home);
        let is_spread = elsewhere.clone().next().is_some()
            || plan.parts.iter().any(|it| it.application.namespace() != home);
        let is_visible = match searchable {
            Searchable::Always => true,
            Searchable::WithoutIsolation => !is_spread && self.snapshot.is_complete,
            Searchable::Nowhere => false,
        };

        let is_shared = plan.administrators.iter().any(|it| it.is_shared);
        let is_alone = others.is_empty() && self.snapshot.is_complete;
        let is_merged = matches!(proposal.destination, Destination::Merged | Destination::Edited(_));
        let mut generators = plan.parts.iter().filter(|it| it.proposal.has_generator());
        let is_found = generators.all(|it| it.proposal.recognizes_password(&it.application));
        let ends_role = *method == Method::Role
            && login.engine == Engine::Postgresql
            && (is_shared || self.is_for_folder)
            && (is_visible && is_alone && is_merged && is_found);

        if self.is_for_folder {
            match method {
                Method::Role if ends_role => {}
                Method::Role => plan.notes.push(format!(
                    "The hand-made password stays valid. Once every place has moved, end it with: {}",
                    ending_statement(login.engine, &login.user)
                )),
                _ if let Some(hidden) = elsewhere.find(|it| !it.is_recognized && searchable == Searchable::Always) => {
                    let Other { namespace, object, .. } = hidden;
                    return Err(UserError::problem(format!(
                        "{namespace}:{object} has the password where the operator would not find it"
                    ))
                    .next("make it a reference to a Secret of that namespace"));
                }
                _ if !is_found => plan.notes.push(format!(
                    "Coffer will not recognize the hand-made password. Once every place has moved, end it with: \
                     coffer rotate -n {home} es/{} --revoke-leftover original --force",
                    proposal.name()
                )),
                _ if !is_visible => plan.notes.push(format!(
                    "The hand-made password is too short for the operator to find its copies. Once every place has \
                     moved, let it end with: kubectl -n {home} annotate secret {} {ACKNOWLEDGED_HOLDERS}=Key/{}",
                    application.name(),
                    login.password_key
                )),
                _ => {}
            }
            if login.engine != Engine::Redis
                && proposal.generator["spec"]["tls"]["mode"] == serde_json::json!(TlsMode::Disable)
            {
                plan.notes.push("The operator's connections to its server are not encrypted.".to_owned());
            }
        }

        for Part { application, proposal, .. } in
            plan.parts.iter_mut().filter(|it| it.proposal.has_generator())
        {
            if ends_role {
                proposal.retire_original();
            }
            if is_visible && (self.is_for_folder || ends_role) {
                proposal.acknowledge_short_password(application);
            }
        }
        Ok(())
    }
}

impl Plan {
    /// All its objects, except those of its administrators.
    pub fn manifests(&self) -> Vec<Json> {
        let of_parts = self.parts.iter().flat_map(|it| it.proposal.manifests());
        of_parts.chain(self.for_other_namespaces.iter().cloned()).collect()
    }

    /// The manifests with which the administrators in the operator's namespace change their own passwords.
    pub fn administrator_manifests(&self) -> Vec<Json> {
        self.administrators.iter().find(|it| it.is_shared).map(Administrator::manifests).unwrap_or_default()
    }

    /// Whether `holder`, which is `[NAMESPACE:]KIND/NAME` as the main namespace sees it, gets the new login.
    pub fn covers(&self, holder: &str) -> bool {
        let home = self.parts[0].application.namespace();
        let (namespace, object) = holder.split_once(':').unwrap_or((home, holder));
        self.parts.iter().map(|it| &it.application).filter(|it| it.namespace() == namespace).any(|it| {
            object.strip_prefix("Secret/") == Some(it.name())
                || it.consumers.iter().any(|it| it.to_string() == object)
        })
    }

    /// The Secret with the administrator's login, if the generator needs one.
    pub fn administrator_secret(&self) -> Option<ObjectKey> {
        let Part { application, proposal, .. } = &self.parts[0];
        let namespace = self.administrators.first().map_or(application.namespace(), |it| &it.namespace);
        proposal.admin_secret.as_ref().map(|name| ObjectKey::new(namespace, name))
    }

    pub fn has_problem(&self) -> bool {
        !self.remaining.is_empty() || self.parts.iter().any(|it| it.findings.has_problem())
    }
}

/// Fails unless `proposal` writes into the Secret that the workloads read now.
pub(super) fn require_own_secret(proposal: &Proposal) -> Result<(), UserError> {
    match proposal.destination {
        Destination::Merged | Destination::Edited(_) => Ok(()),
        Destination::Copy(_) | Destination::Beside(_) => {
            Err(UserError::problem("it is immutable, or another program writes it")
                .next("point its workloads at a Secret that nothing else writes"))
        }
    }
}

/// Whether the text in a tenant's Secret can be printed as the name of its administrator.
fn is_account_name(text: &str) -> bool {
    !text.is_empty()
        && text != SHARED_ACCOUNT
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.".contains(&it))
}

impl Grant {
    fn of(login: &Login, method: Method, privileges: &[String]) -> Self {
        match (login.engine, method) {
            (Engine::Mysql, Method::Role) => {
                let list =
                    if privileges.is_empty() { ALL_PRIVILEGES.to_owned() } else { privileges.join(", ") };
                Self::Privileges { database: login.database.clone(), list }
            }
            (Engine::Mysql, _) => Self::Database(login.database.clone()),
            _ => Self::Role(login.user.clone()),
        }
    }
}
