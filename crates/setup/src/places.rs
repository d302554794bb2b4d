//! Joins the Secrets that have one login, and finds what else has its password. Pure.
//!
//! Equal passwords do not make equal logins, because people reuse them. A Secret belongs to a login if all that it and
//! its consumers show about the server and the user agrees. One that shows nothing also needs a password that cannot be
//! equal by chance, and a name that suits the server.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;

use aho_corasick::AhoCorasick;
use coffer_inventory::credentials::kind::Kind;
use coffer_inventory::credentials::{complete, find};
use coffer_inventory::target::Target;
use coffer_model::json::{items, string};
use coffer_providers::login::OwnAccount;
use coffer_providers::login::connection_string::Part;
use coffer_trace::Searchable;
use coffer_types::user_error::UserError;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::access_key::AccessKey;
use crate::application::Application;
use crate::choices::{Choices, TlsMode};
use crate::engine::Engine;
use crate::login::{Login, only_password, password_in};
use crate::names::{self, Family};
use crate::scope::Scope;
use crate::snapshot::Snapshot;
use crate::workload::pod_spec;

/// What a URL escapes in a password.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// One credential with all its copies.
pub struct Places {
    /// The Secret that gets the generator.
    pub(super) main: Place,
    /// The other Secrets with this login in the named namespaces, the oldest first.
    pub(super) copies: Vec<Place>,
    /// All else that has the password.
    pub(super) others: Vec<Other>,
}

/// A Secret with a credential.
pub(super) struct Place {
    pub(super) application: Application,
    /// `None` for an access key, and for the login of an administrator.
    pub(super) login: Option<Login>,
    /// What gives a proposal this login.
    pub(super) choices: Choices,
    /// The result of logging in, if the caller has named the server.
    pub(super) proof: Option<Result<Proof, String>>,
}

/// What a server has said after it has accepted a password.
#[derive(Clone)]
pub(super) struct Proof {
    /// The caller's spelling of the server's name.
    pub(super) host: String,
    /// The mode of the connection. It is never the tenant's choice, because the administrator will use it too.
    pub(super) tls: TlsMode,
    /// The ConfigMap beside the administrator's Secret that has the CA of that connection.
    pub(super) authority: Option<String>,
    pub(super) account: OwnAccount,
}

/// An object that has a password, and gets no manifest.
#[derive(Clone)]
pub(super) struct Other {
    pub(super) namespace: String,
    /// Its `KIND/NAME`.
    pub(super) object: String,
    pub(super) form: Form,
    /// Whether a search from another, isolated namespace would recognize a long password in it.
    pub(super) is_recognized: bool,
}

/// How an [`Other`] has the password.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Form {
    /// A Secret has the same login, but its namespace is not named.
    Unnamed,
    /// A Secret has another login with the same password.
    OtherLogin,
    /// A Secret has it in this key, which is not known to be this login.
    Key(String),
    /// A ConfigMap has it in this key.
    Setting(String),
    /// A container has it in this variable.
    Variable(String),
    /// This container has it in its command.
    Argument(String),
}

/// A credential that gets no manifest, or a place of one.
pub struct Omission {
    /// `NAMESPACE/SECRET` of the credential.
    pub secret: String,
    pub error: UserError,
}

/// The credentials of all named namespaces.
#[derive(Default)]
pub struct AllPlaces {
    pub credentials: Vec<Places>,
    pub omitted: Vec<Omission>,
    /// The number of those that an ExternalSecret rotates already.
    pub rotating: usize,
}

/// A key of a Secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    namespace: &'a str,
    secret: &'a str,
    key: &'a str,
}

/// Where one password is.
#[derive(Default)]
struct Occurrences<'a> {
    /// The keys that are the password, or a connection string with it.
    keys: Vec<Key<'a>>,
    /// The texts that contain it in another way.
    texts: Vec<Other>,
}

impl Places {
    /// The credential in the Secret of `target`, whose copies can show what that Secret does not.
    pub fn of(
        snapshot: &Snapshot,
        (namespace, target): (&str, &Target),
        choices: &Choices,
        scope: &Scope,
    ) -> Result<Self, UserError> {
        let application = snapshot.target(namespace, target, choices.password_key.as_deref())?;
        choices.check(&application)?;
        let is_administrator = !application.administered.is_empty()
            || choices.admin_secret.as_deref() == Some(application.name());
        let login = Login::find(&application, choices).ok().filter(|_| !is_administrator);
        let known = login.as_ref().map(|it| (it.password_key.clone(), it.password.clone()));
        let password = known.or_else(|| only_password(&application, choices)).filter(|_| !is_administrator);

        let has_access_key = !matches!(AccessKey::find(&application, choices), Ok(None));
        let given = Place { application, login, choices: choices.clone(), proof: None };
        let Some((key, password)) = password.filter(|_| !has_access_key) else {
            return Ok(Self { main: Place { login: None, ..given }, copies: Vec::new(), others: Vec::new() });
        };
        let found = search(snapshot, &[&password]).remove(0);
        let name = given.application.name().to_owned();
        let is_given = |it: &Key<'_>| (it.namespace, it.secret) == (namespace, &name);

        // The given Secret leads, unless only another one shows the login or has its Redis server.
        let others = found.keys.iter().filter(|it| !is_given(it) && scope.includes(it.namespace));
        let better = leaders(snapshot, others, choices).find(|other| {
            let is_needed = given.login.is_none() || other.has_redis_server() && !given.has_redis_server();
            is_needed && other.login.as_ref().is_some_and(|it| it.copy_in(&given.application, &key).is_some())
        });
        Ok(Self::gather(snapshot, better.unwrap_or(given), &found, scope))
    }

    /// All hand-made logins of the named namespaces. `progress` gets the number of finished passwords, and their total.
    pub fn all(
        snapshot: &Snapshot,
        choices: &Choices,
        scope: &Scope,
        progress: &mut dyn FnMut(u64, u64),
    ) -> AllPlaces {
        let mut all = AllPlaces::default();
        let candidates = candidates(snapshot, scope, &mut all.omitted);
        let found = search(snapshot, &Vec::from_iter(candidates.keys().map(String::as_str)));

        for (done, (keys, found)) in (1..).zip(candidates.values().zip(found)) {
            progress(done, candidates.len() as u64);
            let application = |it: &Key<'_>| snapshot.application(it.namespace, it.secret, Some(it.key));
            if found.keys.iter().any(|it| application(it).is_ok_and(|it| it.rotates())) {
                all.rotating += 1;
                continue;
            }

            let mut covered = BTreeSet::new();
            let identity =
                |it: &Place| (it.application.namespace().to_owned(), it.application.name().to_owned());
            for main in leaders(snapshot, keys.iter(), choices) {
                if !covered.contains(&identity(&main)) {
                    let places = Self::gather(snapshot, main, &found, scope);
                    covered.extend(places.copies.iter().chain([&places.main]).map(identity));
                    all.credentials.push(places);
                }
            }
            for it in keys.iter().filter(|it| covered.insert((it.namespace.to_owned(), it.secret.to_owned())))
            {
                let login = application(it).and_then(|own| Login::find(&own, &choices.with_key(it.key)));
                all.omitted.extend(login.err().map(|error| it.omission(scope, &error)));
            }
        }

        // Redis comes first, because its ExternalSecret needs the name of its Secret.
        all.credentials.sort_by_cached_key(|Self { main, .. }| {
            let key = main.login.as_ref().map(|it| (it.engine != Engine::Redis, it.password_key.clone()));
            (main.application.namespace().to_owned(), main.application.name().to_owned(), key)
        });
        all
    }

    /// Sorts the occurrences of the password of `main`.
    fn gather(snapshot: &Snapshot, main: Place, found: &Occurrences<'_>, scope: &Scope) -> Self {
        let mut copies = Vec::new();
        let mut others = Vec::new();
        let Some(login) = &main.login else { return Self { main, copies, others } };
        let is_main = |namespace: &str, object: &str| {
            namespace == main.application.namespace()
                && object.strip_prefix("Secret/") == Some(main.application.name())
        };

        for keys in
            found.keys.chunk_by(|one, other| (one.namespace, one.secret) == (other.namespace, other.secret))
        {
            let Key { namespace, secret, key } = keys[0];
            let object = format!("Secret/{secret}");
            if is_main(namespace, &object) {
                continue;
            }
            let application = |key| snapshot.application(namespace, secret, Some(key)).ok();
            let copy = keys.iter().find_map(|it| {
                let application = application(it.key)?;
                Some((login.copy_in(&application, it.key)?, application))
            });
            let has_login = |it: Application| Login::find(&it, &Choices::default().with_key(key)).is_ok();
            let form = match copy {
                Some((login, application)) if scope.includes(namespace) => {
                    let choices = login.choices(&main.choices);
                    copies.push(Place { application, login: Some(login), choices, proof: None });
                    continue;
                }
                Some(_) => Form::Unnamed,
                None if login.searchable() == Searchable::Nowhere => continue,
                None if application(key).is_some_and(has_login) => Form::OtherLogin,
                None => Form::Key(key.to_owned()),
            };
            others.push(Other { namespace: namespace.to_owned(), object, form, is_recognized: true });
        }

        // The templates of a Secret with the login deal with all its keys.
        let is_copy = |other: &Other| {
            let mut names = copies.iter().map(|it| (it.application.namespace(), it.application.name()));
            names.any(|(namespace, name)| {
                other.namespace == namespace && other.object == format!("Secret/{name}")
            })
        };
        others.extend(
            found.texts.iter().filter(|it| !is_main(&it.namespace, &it.object) && !is_copy(it)).cloned(),
        );
        copies.sort_by_key(Place::created);
        Self { main, copies, others }
    }

    /// Whether a Secret of this credential is in `namespace`.
    pub fn is_in(&self, namespace: &str) -> bool {
        self.copies.iter().chain([&self.main]).any(|it| it.application.namespace() == namespace)
    }
}

impl Place {
    fn has_redis_server(&self) -> bool {
        let mut logins = self.login.iter().filter(|it| it.engine == Engine::Redis);
        logins.any(|it| self.application.servers(Engine::Redis, &it.password_key).next().is_some())
    }

    fn created(&self) -> i64 {
        self.application.secret.metadata.creation_timestamp.as_ref().map_or(0, |it| it.0.as_second())
    }

    /// `NAMESPACE/SECRET`.
    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.application.namespace(), self.application.name())
    }
}

impl Key<'_> {
    fn omission(self, scope: &Scope, error: &UserError) -> Omission {
        let command = format!("{} --password-key {}", scope.command(self.namespace, self.secret), self.key);
        let error = UserError::problem(&error.message).next(format!("for the next step, run: {command}"));
        Omission { secret: format!("{}/{}", self.namespace, self.secret), error }
    }
}

/// The `keys` that show a whole login. Those with a Redis server come first, and then the oldest.
fn leaders<'a>(
    snapshot: &Snapshot,
    keys: impl Iterator<Item = &'a Key<'a>>,
    choices: &Choices,
) -> impl Iterator<Item = Place> {
    let mut places = Vec::from_iter(keys.filter_map(|it| {
        let application = snapshot.application(it.namespace, it.secret, Some(it.key)).ok()?;
        let choices = choices.with_key(it.key);
        let login = Some(Login::find(&application, &choices).ok()?);
        Some(Place { application, login, choices, proof: None })
    }));
    places.sort_by_key(|it| (!it.has_redis_server(), it.created()));
    places.into_iter()
}

/// The keys of the named namespaces that seem to have a database's password, by that password. An access key is added
/// to `omitted`, because nothing shows its user.
fn candidates<'a>(
    snapshot: &'a Snapshot,
    scope: &Scope,
    omitted: &mut Vec<Omission>,
) -> BTreeMap<String, Vec<Key<'a>>> {
    let hasher = RandomState::new();
    let mut candidates = BTreeMap::<String, Vec<Key<'a>>>::new();
    for (namespace, home) in snapshot.namespaces.iter().filter(|(name, _)| scope.includes(name)) {
        for (name, secret) in &home.secrets {
            for found in find::credentials(name, &secret.data, &hasher) {
                let Some((key, value)) = secret.data.get_key_value(&found.key) else { continue };
                let place = Key { namespace, secret: name, key };
                let application = || snapshot.application(namespace, name, Some(key));
                match found.kind {
                    Kind::AccessKey if found.can_be_set_up && application().is_ok_and(|it| !it.rotates()) => {
                        let error = UserError::problem("an access key needs the name of its user");
                        omitted.push(place.omission(scope, &error));
                    }
                    Kind::Password
                        if found.can_be_set_up
                            || !found.is_embedded
                                && application().is_ok_and(|it| is_read_as_login(&it, key)) =>
                    {
                        let password =
                            text_of(value.expose()).map(|it| password_in(it).unwrap_or(it.to_owned()));
                        password.into_iter().for_each(|it| candidates.entry(it).or_default().push(place));
                    }
                    _ => {}
                }
            }
        }
    }
    candidates
}

/// Whether the consumers of `key` show that it has an application's password for a database or for Redis.
fn is_read_as_login(application: &Application, key: &str) -> bool {
    let is_login = |name: &String| {
        let is_of =
            |family: Family| family.is_in(name) && !family.is_foreign(name) && !family.is_foreign(key);
        names::part(name) == Some(Part::Password) && (is_of(Family::Sql) || is_of(Family::Redis))
    };
    application.names_of(key).iter().any(is_login) || application.servers(Engine::Redis, key).next().is_some()
}

fn text_of(value: &[u8]) -> Option<&str> {
    Some(str::from_utf8(value).ok()?.trim_end_matches(['\r', '\n'])).filter(|it| !it.is_empty())
}

/// Finds each of the `passwords` in one pass over the cluster. Inside a text, only a distinctive one counts.
fn search<'a>(snapshot: &'a Snapshot, passwords: &[&str]) -> Vec<Occurrences<'a>> {
    let mut all = Vec::from_iter(passwords.iter().map(|_| Occurrences::default()));
    let positions = BTreeMap::from_iter(passwords.iter().copied().zip(0..));

    let distinctive =
        positions.iter().filter(|(it, _)| Searchable::of(&(**it).to_owned().into()) != Searchable::Nowhere);
    let forms = |(password, position): (&&str, &usize)| {
        let forms = [(*password).to_owned(), utf8_percent_encode(password, RESERVED).to_string()];
        BTreeSet::from(forms.map(|it| (it, *position)))
    };
    let (needles, owners): (Vec<String>, Vec<usize>) = distinctive.flat_map(forms).unzip();
    // The limit on its states is far above what the Secrets of a cluster can need.
    let finder = AhoCorasick::new(&needles).ok();
    let inside = |text: &str| {
        let found = finder.iter().flat_map(|it| it.find_overlapping_iter(text));
        BTreeSet::from_iter(found.map(|it| owners[it.pattern()]))
    };

    for (namespace, home) in &snapshot.namespaces {
        let mut texts = Vec::new();
        let mut note =
            |(kind, name): (&str, &str), text: &str, except: Option<usize>, form: &dyn Fn() -> Form| {
                for position in inside(text).into_iter().filter(|it| Some(*it) != except) {
                    let is_password =
                        |it: &coffer_types::SecretBytes| it.expose() == passwords[position].as_bytes();
                    let is_recognized = complete::values(text.as_bytes()).iter().any(is_password);
                    let object = format!("{kind}/{name}");
                    texts.push((
                        position,
                        Other { namespace: namespace.clone(), object, form: form(), is_recognized },
                    ));
                }
            };

        for (secret, data) in home.secrets.iter().map(|(name, it)| (name, &it.data)) {
            for (key, text) in data.iter().filter_map(|(key, it)| Some((key, text_of(it.expose())?))) {
                let position = positions.get(text).or_else(|| positions.get(&*password_in(text)?)).copied();
                position.into_iter().for_each(|it| all[it].keys.push(Key { namespace, secret, key }));
                note(("Secret", secret), text, position, &|| Form::Key(key.clone()));
            }
        }
        for (name, data) in &home.config_maps {
            data.iter().for_each(|(key, text)| {
                note(("ConfigMap", name), text, None, &|| Form::Setting(key.clone()))
            });
        }
        for workload in &home.workloads {
            let object = (string(&workload["kind"]), string(&workload["metadata"]["name"]));
            for container in
                ["containers", "initContainers"].iter().flat_map(|it| items(&pod_spec(workload)[it]))
            {
                for variable in items(&container["env"]) {
                    let form = || Form::Variable(string(&variable["name"]).to_owned());
                    note(object, string(&variable["value"]), None, &form);
                }
                for word in ["command", "args"].iter().flat_map(|it| items(&container[it])) {
                    note(object, string(word), None, &|| {
                        Form::Argument(string(&container["name"]).to_owned())
                    });
                }
            }
        }
        texts.into_iter().for_each(|(position, other)| all[position].texts.push(other));
    }
    all
}
