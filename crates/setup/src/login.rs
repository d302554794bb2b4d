//! Works out the present login from the choices, the Secret and the variables of its consumers. Pure.
//!
//! Each source gives clues of some strength. The strongest clues decide if they agree; otherwise a flag has to.

use std::collections::{BTreeMap, BTreeSet};

use coffer_providers::login::connection_string::{
    ConnectionString, Part, is_host, normalized, resembles_connection_string, split_port,
};
use coffer_trace::Searchable;
use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::choices::{Choices, TlsMode};
use crate::engine::Engine;
use crate::names::{self, Family, canonical_host};
use crate::questions::{Flag, Questions};

/// The most bytes in a name that is taken for that of a database or a user.
const MAX_NAME: usize = 128;

/// The login that an application has now.
pub(super) struct Login {
    pub(super) engine: Engine,
    pub(super) host: String,
    pub(super) port: u16,
    /// The database, or "" on Redis.
    pub(super) database: String,
    /// The user, or "" for the default user of Redis.
    pub(super) user: String,
    /// The application's TLS mode, or `None` if nothing shows it.
    pub(super) tls: Option<TlsMode>,
    pub(super) password: String,
    /// The key from which the password was taken.
    pub(super) password_key: String,
}

/// How reliably a [`Clue`] belongs to the application's database login, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Strength {
    /// The name mentions another account or service, as `root-password` does.
    OtherLogin,
    /// The Service of a server that reads the password. The application may use another address.
    Service,
    /// The name is only that of the part, such as `password`.
    Unspecific,
    /// The name mentions a database, as `DB_PASSWORD` does.
    Named,
    /// The value comes from a connection string in the Secret.
    ConnectionString,
}

/// A candidate value for one part of an application's database login, such as its host, from a key or a variable.
struct Clue {
    part: Part,
    value: String,
    strength: Strength,
    /// The name of the key or variable that the value came from.
    origin: String,
}

impl Login {
    /// Works out the login. If that needs further flags, the error names them all.
    pub(super) fn find(application: &Application, choices: &Choices) -> Result<Self, UserError> {
        if choices.host.as_deref().is_some_and(|it| !is_host(it)) {
            return Err(
                UserError::usage("--host must be one DNS name or IP address").next("give a port with --port")
            );
        }

        // If the key is unknown too, the next run must have the flags that any of the candidates needs.
        let mut questions = Questions::default();
        let candidates = find_passwords(application, choices, &mut questions)?;
        let logins = Vec::from_iter(
            candidates.into_iter().map(|it| Self::with_password(application, choices, it, &mut questions)),
        );
        match logins.into_iter().next() {
            Some(login) if questions.is_empty() => Ok(login),
            _ => Err(questions.into_error(&application.list_keys())),
        }
    }

    /// This login as another Secret has it in `key`. `None` if that Secret or its consumers show another server or user,
    /// or too little to rule out chance.
    pub(super) fn copy_in(&self, application: &Application, key: &str) -> Option<Self> {
        let mut choices = Choices::default().with_key(key);
        let mut questions = Questions::default();
        Self::with_password(application, &choices, (key.to_owned(), self.password.clone()), &mut questions);

        let is_url = application.texts().get(key).is_some_and(|it| *it != self.password);
        let shows_account =
            !questions.lacks(Flag::Host) && (self.engine == Engine::Redis || !questions.lacks(Flag::User));
        let may_be_chance = self.searchable() == Searchable::Nowhere && !shows_account;
        if may_be_chance || !(is_url || self.suits(application, key)) {
            return None;
        }
        if questions.lacks(Flag::Host) {
            choices.host = Some(self.host.clone());
            choices.port = Some(self.port);
        }
        choices.engine = questions.lacks(Flag::Engine).then_some(self.engine);
        choices.user = questions.lacks(Flag::User).then(|| self.user.clone());
        choices.database = questions.lacks(Flag::Database).then(|| self.database.clone());
        let copy = Self::find(application, &choices).ok()?;

        // The clients of Redis can use any of its Services.
        let has_own_server = application.servers(Engine::Redis, &copy.password_key).next().is_some();
        let is_same_server = match self.engine {
            Engine::Redis => {
                !has_own_server && service_namespace(&copy.host) == service_namespace(&self.host)
            }
            _ => (canonical_host(&copy.host), copy.port) == (canonical_host(&self.host), self.port),
        };
        (is_same_server && (copy.engine, &copy.user) == (self.engine, &self.user)).then_some(copy)
    }

    /// Whether the names of a `key` with only a password allow that it is this login's.
    fn suits(&self, application: &Application, key: &str) -> bool {
        let family = Family::of(self.engine);
        let is_own = |stem: String| {
            stem.is_empty()
                || family.is_in(&stem)
                || [&self.user, &self.database].iter().any(|it| normalized(it) == stem)
        };
        let names = application.names_of(key);
        let mut stems = names.iter().filter_map(|it| names::stem(it, Part::Password));
        let is_foreign = |name: &str| family.is_foreign(name);
        stems.any(is_own)
            && !names.iter().any(|it| is_foreign(it))
            && (family.is_in(key) || !is_foreign(application.name()))
    }

    /// The `given` choices for the Secret that has this login.
    pub(super) fn choices(&self, given: &Choices) -> Choices {
        Choices {
            engine: Some(self.engine),
            host: Some(self.host.clone()),
            port: Some(self.port),
            database: Some(self.database.clone()),
            user: Some(self.user.clone()),
            ..given.with_key(&self.password_key)
        }
    }

    /// How far the operator can search for the copies of the password.
    pub(super) fn searchable(&self) -> Searchable {
        Searchable::of(&self.password.clone().into())
    }

    /// Works out the rest of the login. The result is valid only if this adds no question.
    fn with_password(
        application: &Application,
        choices: &Choices,
        (password_key, password): (String, String),
        questions: &mut Questions,
    ) -> Self {
        let family = choices.engine.map_or_else(|| family_of(application, &password_key), Family::of);
        // Clients can have the password in a URL, but a Redis server reads it from a key of its own.
        let is_read_by_server = |(key, text): &(&str, &str)| {
            *text == password && application.servers(Engine::Redis, key).next().is_some()
        };
        let of_server =
            application.texts().into_iter().find(is_read_by_server).filter(|_| family == Family::Redis);
        let password_key = of_server.map_or(password_key, |(key, _)| key.to_owned());
        let mut clues = Clues::gather(application, (&password_key, &password), family, choices);
        let cluster = application.owner.cluster();

        let port = choices.port.or_else(|| clues.optional(Part::Port, questions)?.parse().ok());
        let is_served = |engine: &Engine| application.servers(*engine, &password_key).next().is_some();
        let engine = match family {
            Family::Redis => Some(Engine::Redis),
            Family::Sql => {
                choices.engine.or(cluster.map(|_| Engine::Postgresql)).or_else(|| clues.engine(port))
            }
        };
        let engine = engine
            .or_else(|| [Engine::Postgresql, Engine::Mysql].into_iter().find(is_served))
            .unwrap_or_else(|| {
                questions.ask(Flag::Engine, Vec::new());
                Engine::Postgresql
            });

        // A server that reads the Secret is found by its Service, whatever address its clients have.
        let service = application.service_of(engine, &password_key);
        let redis_service = service.filter(|_| family == Family::Redis);
        let own_service =
            redis_service.map(|(name, _)| name.to_owned()).or(cluster.map(|it| format!("{}-rw", it.name)));
        if let Some((name, _)) = service {
            clues.add(Part::Host, name.to_owned(), Strength::Service, name);
        }
        let host = choices
            .host
            .clone()
            .or(own_service.map(|name| format!("{name}.{}.svc", application.namespace())));
        let host = host.unwrap_or_else(|| application.qualified(clues.required(Part::Host, questions)));

        let service = service.filter(|(name, _)| host == format!("{name}.{}.svc", application.namespace()));
        let port = choices.port.or(service.map(|(_, port)| port)).or(port);

        let given_user = choices.user.clone().filter(|it| family == Family::Sql || it != "default");
        let user = given_user.unwrap_or_else(|| match family {
            Family::Redis => {
                clues.optional(Part::User, questions).filter(|it| it != "default").unwrap_or_default()
            }
            Family::Sql => clues.required(Part::User, questions),
        });
        let database = choices.database.clone().unwrap_or_else(|| match family {
            Family::Redis => String::new(),
            // CloudNativePG names no database for its superuser.
            Family::Sql if cluster.is_some() && user == "postgres" => user.clone(),
            Family::Sql => clues.required(Part::Database, questions),
        });
        let tls = choices.tls_mode.or_else(|| tls_mode(&clues.optional(Part::TlsMode, questions)?));
        Self {
            engine,
            host,
            port: port.unwrap_or(engine.default_port()),
            database,
            user,
            tls,
            password,
            password_key,
        }
    }
}

/// The password in `text`, if that is a connection string with one.
pub(super) fn password_in(text: &str) -> Option<String> {
    ConnectionString::parse(text)?.value(Part::Password)
}

/// The key and the value of the only password in the Secret.
pub(super) fn only_password(application: &Application, choices: &Choices) -> Option<(String, String)> {
    let mut questions = Questions::default();
    find_passwords(application, choices, &mut questions).ok()?.pop().filter(|_| questions.is_empty())
}

/// The namespace in a host `[POD.]SERVICE.NAMESPACE[.svc]`, or else the whole host.
fn service_namespace(host: &str) -> String {
    let short = canonical_host(host);
    let is_service = short.len() < host.trim_end_matches('.').len() || short.matches('.').count() == 1;
    short.rsplit('.').next().filter(|_| is_service).unwrap_or(&short).to_owned()
}

/// The kind of server that the password in `key` seems to be for.
fn family_of(application: &Application, key: &str) -> Family {
    let is_redis = match application.texts().get(key).and_then(|it| ConnectionString::parse(it)) {
        Some(found) => Family::Redis.fits(&found),
        None => {
            application.names_of(key).iter().any(|it| names::mentions_redis(it))
                || application.servers(Engine::Redis, key).next().is_some()
        }
    };
    if is_redis { Family::Redis } else { Family::Sql }
}

/// Finds the login's password in the Secret, and returns it with its key. If a person has to choose the key, this adds
/// that question and returns all candidates.
fn find_passwords(
    application: &Application,
    choices: &Choices,
    questions: &mut Questions,
) -> Result<Vec<(String, String)>, UserError> {
    let secret = application.name();
    let values = application.texts();

    // If the user has named the key, its value is the password or a connection string that contains it.
    if let Some(key) = &choices.password_key {
        let text = values.get(key.as_str()).ok_or_else(|| {
            UserError::usage(format!("Secret {secret} has no key {key} with a text"))
                .next(application.list_keys())
        })?;
        return match password_in(text) {
            Some(password) => Ok(vec![(key.clone(), password)]),
            None if resembles_connection_string(text) => Err(UserError::problem(format!(
                "the key {key} of Secret {secret} seems to have a connection string, but no password can be read from it"
            ))
            .next("percent-encode the special characters of a URL's password, or give the password a key of its own")),
            None => Ok(vec![(key.clone(), (*text).to_owned())]),
        };
    }

    // Otherwise each key that may hold a password is a clue, and the most reliable ones decide.
    let family = choices.engine.map_or(Family::Sql, Family::of);
    let mut clues = Clues::default();
    for (key, text) in values.iter().filter(|(key, _)| !choices.keep_key.iter().any(|it| it == *key)) {
        // `labels` are the names of the key, and of the variables that get it, which suggest a password.
        let labels = application.names_of(key);
        let labels = Vec::from_iter(labels.iter().filter(|it| names::part(it) == Some(Part::Password)));
        let is_of_redis = application.servers(Engine::Redis, key).next().is_some() && values.len() == 1;

        // Rate the clue. A connection string is the strongest, then a name such as `DB_PASSWORD`, then a plain
        // `password`. A key of another account or service, such as `root-password`, is the weakest.
        let (value, strength) = match password_in(text) {
            Some(password) => (password, Strength::ConnectionString),
            None if labels.is_empty() && !is_of_redis || resembles_connection_string(text) => continue,
            None if labels.iter().any(|it| family.is_in(it)) => ((*text).to_owned(), Strength::Named),
            None => ((*text).to_owned(), Strength::Unspecific),
        };
        let is_foreign =
            family.is_foreign(key) || ConnectionString::parse(text).is_some_and(|it| !family.fits(&it));
        clues.add(Part::Password, value, if is_foreign { Strength::OtherLogin } else { strength }, key);
    }

    let strongest = clues.strongest(Part::Password);
    let candidates = Vec::from_iter(strongest.iter().map(|it| (it.origin.clone(), it.value.clone())));
    let Some(first) = strongest.first() else {
        questions.ask(Flag::PasswordKey, Vec::new());
        return Ok(values.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect());
    };

    // Several keys can have the password. If their names mention no database, their order must not decide between
    // `APP_PASSWORD` and `MAIL_PASSWORD`, because a rotation replaces only one.
    let has_no_prefix =
        |key: &str| application.names_of(key).iter().all(|name| Part::named(name) == Some(Part::Password));
    let is_clear = |(key, _): &&(String, String)| {
        first.strength != Strength::Unspecific || candidates.len() == 1 || has_no_prefix(key)
    };
    match candidates.iter().find(is_clear).filter(|_| strongest.iter().all(|it| it.value == first.value)) {
        Some(chosen) => Ok(vec![chosen.clone()]),
        None => {
            questions.ask(Flag::PasswordKey, candidates.iter().map(|(key, _)| key.clone()).collect());
            Ok(candidates)
        }
    }
}

/// Parses a driver's TLS mode. Returns `None` for one that only prefers TLS, so that the user chooses.
fn tls_mode(text: &str) -> Option<TlsMode> {
    match text.to_ascii_lowercase().as_str() {
        "verify-full" | "verifyfull" | "verify_identity" => Some(TlsMode::VerifyFull),
        "verify-ca" | "verifyca" | "verify_ca" => Some(TlsMode::VerifyCa),
        "require" | "required" => Some(TlsMode::Require),
        "disable" | "disabled" => Some(TlsMode::Disable),
        _ => None,
    }
}

#[derive(Default)]
struct Clues {
    all: Vec<Clue>,
    /// The engines that connection strings and the names of variables mention.
    engines: BTreeSet<Engine>,
}

impl Clues {
    /// Collects the clues about the server and the user from the Secret, and from the containers that read the
    /// password.
    fn gather(
        application: &Application,
        (password_key, password): (&str, &str),
        family: Family,
        choices: &Choices,
    ) -> Self {
        let mut clues = Self::default();
        let values = application.texts();

        for (key, text) in values.iter().filter(|(key, _)| !choices.keep_key.iter().any(|it| it == *key)) {
            match ConnectionString::parse(text) {
                Some(found) if !family.fits(&found) => {}
                Some(found) => match found.field(Part::Password) {
                    Some(field) if field.is(password) => {
                        clues.add_fields(&found, Strength::ConnectionString, key);
                        if text.starts_with("rediss://") {
                            clues.add(
                                Part::TlsMode,
                                "verify-full".to_owned(),
                                Strength::ConnectionString,
                                key,
                            );
                        }
                    }
                    Some(_) => {}
                    None => clues.add_fields(&found, Strength::Named, key),
                },
                None if *key == password_key || family.is_foreign(key) || names::has_secret_word(key) => {}
                None => {
                    application.names_of(key).iter().for_each(|name| clues.add_variable(family, name, text));
                    if let Some(part) = Part::named(key) {
                        clues.add(part, (*text).to_owned(), Strength::Unspecific, key);
                    }
                }
            }
        }

        for container in application.containers_reading(password_key) {
            let variables = application.plain_variables(container);
            for (name, text) in &variables {
                clues.add_variable(family, name, text);
            }
            clues.add_bare_name(family, &variables);
        }
        clues
    }

    fn add_variable(&mut self, family: Family, name: &str, text: &str) {
        if !family.is_in(name) || family.is_foreign(name) || text.contains("$(") {
            return;
        }
        // A switch such as `POSTGRESQL_LOG_HOSTNAME` only ends like a setting.
        if ["true", "false", "yes", "no", "on", "off"].contains(&text) {
            return;
        }
        if let Some(found) = ConnectionString::parse(text) {
            if family.fits(&found) {
                self.add_fields(&found, Strength::Named, name);
            }
            return;
        }

        self.engines.extend(names::engine(name));

        // A variable such as `KC_DB` names the kind of the server, and not a database.
        let is_engine = ["postgres", "postgresql", "mysql", "mariadb"].contains(&text);
        match names::part(name) {
            Some(Part::Database) if is_engine && !name.to_ascii_lowercase().ends_with("name") => {}
            // The value of a variable such as `PASSWORD_DB` must not be printed as a name.
            Some(Part::Database | Part::User) if names::has_secret_word(name) => {}
            Some(part) => self.add(part, text.to_owned(), Strength::Named, name),
            None => {}
        }
    }

    /// Takes a variable such as `POSTGRES_NAME` for the database, if it stands beside `POSTGRES_HOST` and nothing else
    /// names one.
    fn add_bare_name(&mut self, family: Family, variables: &BTreeMap<String, &str>) {
        let hosts = Vec::from_iter(variables.keys().filter_map(|it| names::stem(it, Part::Host)));
        let is_beside_host = |name: &str| {
            normalized(name).strip_suffix("name").is_some_and(|it| hosts.iter().any(|host| host == it))
        };
        let is_named =
            |name: &str| family.is_in(name) && !family.is_foreign(name) && !names::has_secret_word(name);
        if self.strongest(Part::Database).is_empty() {
            for (name, text) in variables.iter().filter(|(name, _)| is_named(name) && is_beside_host(name)) {
                self.add(Part::Database, (*text).to_owned(), Strength::Named, name);
            }
        }
    }

    fn add_fields(&mut self, found: &ConnectionString<'_>, strength: Strength, origin: &str) {
        self.engines.extend(found.protocol.map(Engine::from));
        for field in &found.fields {
            if let Some(part) = field.part {
                self.add(part, field.value(), strength, origin);
            }
        }
    }

    /// Adds a clue, unless `value` cannot be that `part`. A host with a port gives a clue for each.
    fn add(&mut self, part: Part, mut value: String, strength: Strength, origin: &str) {
        if part == Part::Host
            && let (host, Some(port)) = split_port(&value)
        {
            self.add(Part::Port, port.to_owned(), strength, origin);
            value = host.to_owned();
        }

        let is_possible = match part {
            Part::Host => is_host(&value),
            Part::Port => value.parse::<u16>().is_ok(),
            // A field of a connection string, or a key such as `username`, has nothing but the name.
            Part::Database | Part::User
                if matches!(strength, Strength::ConnectionString | Strength::Unspecific) =>
            {
                (1..=MAX_NAME).contains(&value.len())
                    && !value.contains(char::is_control)
                    && (is_plain_name(&value) || !value.contains(['=', ':', '/']))
            }
            Part::Database | Part::User => is_plain_name(&value),
            Part::Password | Part::TlsMode => !value.is_empty(),
        };
        if is_possible {
            self.all.push(Clue { part, value, strength, origin: origin.to_owned() });
        }
    }

    fn strongest(&self, part: Part) -> Vec<&Clue> {
        let clues = self.all.iter().filter(|it| it.part == part);
        let greatest = clues.clone().map(|it| it.strength).max();
        clues.filter(|it| Some(it.strength) == greatest).collect()
    }

    /// Returns the value of the strongest clues for `part`. If they disagree, it adds a question instead.
    fn optional(&self, part: Part, questions: &mut Questions) -> Option<String> {
        let strongest = self.strongest(part);
        let longest = &strongest.iter().max_by_key(|it| it.value.len())?.value;
        // A Service has a short and a full name.
        let agrees = |it: &&Clue| {
            it.value == *longest || part == Part::Host && longest.starts_with(&format!("{}.", it.value))
        };
        if strongest.iter().all(agrees) {
            return Some(longest.clone());
        }
        questions.ask(
            flag(part),
            Vec::from_iter(BTreeSet::from_iter(strongest.iter().map(|it| it.origin.clone()))),
        );
        None
    }

    /// Like [`Self::optional`], but it also adds a question if there is no clue. The result is "" then.
    fn required(&self, part: Part, questions: &mut Questions) -> String {
        self.optional(part, questions).unwrap_or_else(|| {
            questions.ask(flag(part), Vec::new());
            String::new()
        })
    }

    fn engine(&self, port: Option<u16>) -> Option<Engine> {
        match Vec::from_iter(&self.engines)[..] {
            [engine] => Some(*engine),
            _ => [Engine::Postgresql, Engine::Mysql].into_iter().find(|it| Some(it.default_port()) == port),
        }
    }
}

/// Whether `text` can be printed as a name. A variable such as `REPORTS_DB` can have a whole connection string instead.
fn is_plain_name(text: &str) -> bool {
    (1..=MAX_NAME).contains(&text.len())
        && text.chars().all(|it| it.is_alphanumeric() || "_-.@$ ".contains(it))
}

fn flag(part: Part) -> Flag {
    match part {
        Part::Host => Flag::Host,
        Part::Port => Flag::Port,
        Part::Database => Flag::Database,
        Part::User => Flag::User,
        Part::Password => Flag::PasswordKey,
        Part::TlsMode => Flag::TlsMode,
    }
}
