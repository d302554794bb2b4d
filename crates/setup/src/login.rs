//! Works out the present login from the choices, the Secret and the variables of its consumers. Pure.
//!
//! Each source gives clues of some strength. The strongest clues decide if they agree; otherwise a flag has to.

use std::collections::{BTreeMap, BTreeSet};

use coffer_resolver::login_keys::{Container, Variable};
use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::choices::{Choices, Engine, TlsMode};
use crate::connection::{ConnectionString, is_host, resembles_connection_string, split_port};
use crate::names::{self, Part};

/// The most bytes in a name that is taken for that of a database or a user.
const MAX_NAME: usize = 128;

/// The login that an application has now.
pub(super) struct Login {
    pub(super) engine: Engine,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) database: String,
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
    pub(super) fn find(application: &Application, choices: &Choices) -> Result<Self, UserError> {
        let (password_key, password) = find_password(application, choices)?;
        let clues = Clues::gather(application, &password_key, &password, choices);

        let port = match choices.port {
            Some(port) => Some(port),
            None => clues.optional(Part::Port, "--port")?.and_then(|it| it.parse().ok()),
        };
        let engine = choices.engine.or_else(|| clues.engine(port)).ok_or_else(|| {
            UserError::usage("nothing shows the kind of the server")
                .next("add --engine postgresql or --engine mysql")
        })?;
        let tls = match choices.tls_mode {
            Some(mode) => Some(mode),
            None => clues.optional(Part::TlsMode, "--tls-mode")?.and_then(|it| tls_mode(&it)),
        };

        let host = clues.required(Part::Host, "--host", choices.host.as_deref())?;
        if !is_host(&host) {
            return Err(
                UserError::usage("--host must be one DNS name or IP address").next("give a port with --port")
            );
        }
        Ok(Self {
            engine,
            host: if choices.host.is_some() { host } else { application.qualified(host) },
            port: port.unwrap_or(engine.default_port()),
            database: clues.required(Part::Database, "--database", choices.database.as_deref())?,
            user: clues.required(Part::User, "--user", choices.user.as_deref())?,
            tls,
            password,
            password_key,
        })
    }
}

/// Finds the database's password in the Secret, and returns its key and the password.
fn find_password(application: &Application, choices: &Choices) -> Result<(String, String), UserError> {
    let secret = application.name();
    let values = application.texts();
    let in_connection_string = |text| Some(ConnectionString::parse(text)?.field(Part::Password)?.value());

    // If the user has named the key, its value is the password or a connection string that contains it.
    if let Some(key) = &choices.password_key {
        let text = values.get(key.as_str()).ok_or_else(|| {
            UserError::usage(format!("Secret {secret} has no key {key} with a text"))
                .next(application.list_keys())
        })?;
        return match in_connection_string(text) {
            Some(password) => Ok((key.clone(), password)),
            None if resembles_connection_string(text) => Err(UserError::problem(format!(
                "the key {key} of Secret {secret} seems to have a connection string, but no password can be read from it"
            ))
            .next("percent-encode the special characters of a URL's password, or give the password a key of its own")),
            None => Ok((key.clone(), (*text).to_owned())),
        };
    }

    // Otherwise each key that may hold a password is a clue, and the most reliable ones decide.
    let mut clues = Clues::default();
    for (key, text) in values.iter().filter(|(key, _)| !choices.keep_key.iter().any(|it| it == *key)) {
        // `labels` are the names of the key, and of the variables that get it, which suggest a password.
        let labels = application.names_of(key);
        let labels = Vec::from_iter(labels.iter().filter(|it| names::part(it) == Some(Part::Password)));

        // Rate the clue. A connection string is the strongest, then a name such as `DB_PASSWORD`, then a plain
        // `password`. A key of another account, such as `root-password`, is the weakest.
        let (value, strength) = match in_connection_string(text) {
            Some(password) => (password, Strength::ConnectionString),
            None if labels.is_empty() || resembles_connection_string(text) => continue,
            None if labels.iter().any(|it| names::mentions_database(it)) => {
                ((*text).to_owned(), Strength::Named)
            }
            None => ((*text).to_owned(), Strength::Unspecific),
        };
        let strength = if names::mentions_other_login(key) { Strength::OtherLogin } else { strength };
        clues.add(Part::Password, value, strength, key);
    }

    // Take the strongest clue. If its name mentions no database, several keys may have that password, and `choose_key`
    // picks the database's.
    match clues.decide(Part::Password, "--password-key")? {
        Some(clue) if clue.strength == Strength::Unspecific => {
            Ok((choose_key(application, &clues)?, clue.value.clone()))
        }
        Some(clue) => Ok((clue.origin.clone(), clue.value.clone())),
        None => Err(UserError::usage(format!("no key of Secret {secret} looks like a database's password"))
            .next(format!("add --password-key KEY; {}", application.list_keys()))),
    }
}

/// Chooses the database's key among several that have the same password and whose names mention no database.
///
/// A rotation replaces that one, so the order of the keys must not decide between `APP_PASSWORD` and `MAIL_PASSWORD`.
fn choose_key(application: &Application, clues: &Clues) -> Result<String, UserError> {
    let candidates = clues.all.iter().filter(|it| it.strength == Strength::Unspecific);
    let keys = Vec::from_iter(candidates.map(|it| it.origin.as_str()));
    let has_no_prefix = |key: &&str| {
        application.names_of(key).iter().all(|name| names::exact_part(name) == Some(Part::Password))
    };

    match keys[..] {
        [only] => Ok(only.to_owned()),
        _ => keys.iter().copied().find(has_no_prefix).map(str::to_owned).ok_or_else(|| {
            UserError::usage(format!("the keys {} have the same password", keys.join(", ")))
                .next("choose the database's with --password-key")
        }),
    }
}

/// Parses a driver's TLS mode. Returns `None` for one that only prefers TLS or needs a CA, so that the user chooses.
fn tls_mode(text: &str) -> Option<TlsMode> {
    match text.to_ascii_lowercase().as_str() {
        "verify-full" | "verifyfull" | "verify_identity" => Some(TlsMode::VerifyFull),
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
    fn gather(application: &Application, password_key: &str, password: &str, choices: &Choices) -> Self {
        let mut clues = Self::default();
        let values = application.texts();

        for (key, text) in values.iter().filter(|(key, _)| !choices.keep_key.iter().any(|it| it == *key)) {
            match ConnectionString::parse(text) {
                Some(found) => match found.field(Part::Password) {
                    Some(field) if field.is(password) => {
                        clues.add_fields(&found, Strength::ConnectionString, key)
                    }
                    Some(_) => {}
                    None => clues.add_fields(&found, Strength::Named, key),
                },
                None if *key == password_key
                    || names::mentions_other_login(key)
                    || names::has_secret_word(key) => {}
                None => {
                    application.names_of(key).iter().for_each(|name| clues.add_variable(name, text));
                    if let Some(part) = names::exact_part(key) {
                        clues.add(part, (*text).to_owned(), Strength::Unspecific, key);
                    }
                }
            }
        }

        for container in application.containers_reading(password_key) {
            for (name, text) in plain_variables(application, container) {
                clues.add_variable(&name, text);
            }
        }
        clues
    }

    fn add_variable(&mut self, name: &str, text: &str) {
        if !names::mentions_database(name) || names::mentions_other_login(name) || text.contains("$(") {
            return;
        }
        // A switch such as `POSTGRESQL_LOG_HOSTNAME` only ends like a setting.
        if ["true", "false", "yes", "no", "on", "off"].contains(&text) {
            return;
        }
        if let Some(found) = ConnectionString::parse(text) {
            return self.add_fields(&found, Strength::Named, name);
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

    fn add_fields(&mut self, found: &ConnectionString<'_>, strength: Strength, origin: &str) {
        self.engines.extend(found.engine);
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
            Part::Database | Part::User => is_plain_name(&value),
            Part::Password | Part::TlsMode => !value.is_empty(),
        };
        if is_possible {
            self.all.push(Clue { part, value, strength, origin: origin.to_owned() });
        }
    }

    /// Returns one of the strongest clues for `part`, and fails if they disagree. The error names no value.
    fn decide(&self, part: Part, flag: &str) -> Result<Option<&Clue>, UserError> {
        let clues = self.all.iter().filter(|it| it.part == part);
        let greatest = clues.clone().map(|it| it.strength).max();
        let strongest = Vec::from_iter(clues.filter(|it| Some(it.strength) == greatest));

        if strongest.iter().all(|it| it.value == strongest[0].value) {
            return Ok(strongest.first().copied());
        }
        let origins = Vec::from_iter(BTreeSet::from_iter(strongest.iter().map(|it| it.origin.as_str())));
        Err(UserError::usage(format!("found more than one {}, in {}", noun(part), origins.join(", ")))
            .next(format!("choose with {flag}")))
    }

    fn optional(&self, part: Part, flag: &str) -> Result<Option<String>, UserError> {
        Ok(self.decide(part, flag)?.map(|it| it.value.clone()))
    }

    /// The value that the user has `given` with `flag`, or else that of the clues.
    fn required(&self, part: Part, flag: &str, given: Option<&str>) -> Result<String, UserError> {
        if let Some(value) = given {
            return Ok(value.to_owned());
        }
        self.optional(part, flag)?.ok_or_else(|| {
            UserError::usage(format!(
                "neither the Secret nor a variable of its consumers shows the {}",
                noun(part)
            ))
            .next(format!("add {flag}"))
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

fn noun(part: Part) -> &'static str {
    match part {
        Part::Host => "host",
        Part::Port => "port",
        Part::Database => "database",
        Part::User => "user",
        Part::Password => "password",
        Part::TlsMode => "TLS mode",
    }
}

/// The variables that `container` gets from its manifest and from ConfigMaps.
fn plain_variables<'a>(application: &'a Application, container: Container<'a>) -> BTreeMap<String, &'a str> {
    let mut variables = BTreeMap::new();
    for (name, prefix) in container.imported_config_maps() {
        let data = application.config_maps.get(name).into_iter().flatten();
        variables.extend(data.map(|(key, value)| (format!("{prefix}{key}"), value.as_str())));
    }

    for (name, variable) in container.variables() {
        let value = match variable {
            Variable::Literal(text) => Some(text),
            Variable::ConfigMap(map, key) => {
                application.config_maps.get(map).and_then(|data| data.get(key)).map(String::as_str)
            }
            _ => None,
        };
        match value {
            Some(value) => variables.insert(name.to_owned(), value),
            None => variables.remove(name),
        };
    }
    variables
}
