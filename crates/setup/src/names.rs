//! The names of kinds, objects and hosts, and what that of a key, a variable or a parameter says about its value. Pure.

use coffer_providers::login::connection_string::{ConnectionString, PART_NAMES, Part, Protocol, normalized};
use coffer_providers::login::words::{ends_with_password, mentions_password};

use crate::engine::Engine;

pub(super) const DATABASE_LOGIN: &str = "DatabaseLogin";
pub(super) const ACCESS_KEY: &str = "AccessKey";
pub(super) const ESO_VERSION: &str = "external-secrets.io/v1";

const DATABASE_WORDS: [&str; 6] = ["db", "database", "sql", "postgres", "datasource", "jdbc"];
/// The words in the name of a key or variable that show that its value belongs to another account or service than the
/// application's database login.
const OTHER_WORDS: [&str; 14] = [
    "admin",
    "root",
    "superuser",
    "replication",
    "amqp",
    "broker",
    "cache",
    "elastic",
    "ldap",
    "mongo",
    "proxy",
    "rabbit",
    "redis",
    "smtp",
];
/// The words in a name that can stand for a Redis server.
const REDIS_WORDS: [&str; 4] = ["redis", "valkey", "cache", "broker"];

/// In Bitnami's charts, this key has the superuser's password, and `password` the application's.
const SUPERUSER_KEY: &str = "postgres-password";
/// The words for a secret, besides those for a password.
const SECRET_WORDS: [&str; 5] = ["secret", "token", "key", "credential", "signature"];
/// The further spellings with which a word for a secret can end.
const SECRET_FORMS: [&str; 2] = ["pw", "credentials"];

/// Returns the part of a login whose word `name` ends with, such as `User` for `DB_USER`.
pub(super) fn part(name: &str) -> Option<Part> {
    let name = normalized(name);
    PART_NAMES.iter().find(|(_, words)| words.iter().any(|word| name.ends_with(word))).map(|(part, _)| *part)
}

/// What precedes the word for `part` in `name`: `db` for both `DB_USER` and `db-password`.
pub(super) fn stem(name: &str, part: Part) -> Option<String> {
    let name = normalized(name);
    let (_, words) = PART_NAMES.iter().find(|(it, _)| *it == part)?;
    words.iter().find_map(|word| name.strip_suffix(word)).map(str::to_owned)
}

pub(super) fn mentions_database(name: &str) -> bool {
    let name = normalized(name);
    name.starts_with("pg") || DATABASE_WORDS.iter().any(|word| name.contains(word))
}

/// The kind of server that `name` mentions, as `PGHOST` and `MARIADB_HOST` do.
pub(super) fn engine(name: &str) -> Option<Engine> {
    let name = normalized(name);
    if name.starts_with("pg") || name.contains("postgres") {
        Some(Engine::Postgresql)
    } else {
        (name.contains("mysql") || name.contains("mariadb")).then_some(Engine::Mysql)
    }
}

pub(super) fn mentions_redis(name: &str) -> bool {
    let name = normalized(name);
    name.contains("redis") || name.contains("valkey")
}

/// The kind of server that the application's login is for, which decides whose names belong to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Sql,
    Redis,
}

impl Family {
    pub(super) fn of(engine: Engine) -> Self {
        if engine == Engine::Redis { Self::Redis } else { Self::Sql }
    }

    /// Whether `name` mentions a server of this family.
    pub(super) fn is_in(self, name: &str) -> bool {
        match self {
            Self::Sql => mentions_database(name),
            Self::Redis => mentions_redis(name),
        }
    }

    /// Whether `name` mentions an account or a service other than the application's login.
    pub(super) fn is_foreign(self, name: &str) -> bool {
        let letters = normalized(name);
        let mut others = OTHER_WORDS.iter().filter(|word| letters.contains(*word));
        match self {
            Self::Sql => name == SUPERUSER_KEY || others.next().is_some() || mentions_redis(name),
            Self::Redis => {
                !mentions_redis(name)
                    && (mentions_database(name) || others.any(|it| !REDIS_WORDS.contains(it)))
            }
        }
    }

    /// Whether `found` can be for a server of this family.
    pub(super) fn fits(self, found: &ConnectionString<'_>) -> bool {
        (found.protocol == Some(Protocol::Redis)) == (self == Self::Redis)
    }
}

pub(super) fn mentions_secret(name: &str) -> bool {
    let name = normalized(name);
    mentions_password(&name) || SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Whether a word of `name` stands for a secret, as in `PASSWORD_DB` and `apiKeyDb`. Unlike [`mentions_secret`], this
/// is false for a product's name such as `KEYCLOAK_DATABASE_USER`.
pub(super) fn has_secret_word(name: &str) -> bool {
    let name = name.as_bytes();
    let ends_word = |end: usize| match name.get(end) {
        Some(next) if next.is_ascii_uppercase() => name[end - 1].is_ascii_lowercase(),
        Some(next) => !next.is_ascii_lowercase(),
        None => true,
    };

    (1..=name.len()).filter(|end| ends_word(*end)).any(|end| {
        let start = String::from_utf8_lossy(&name[..end]).to_ascii_lowercase();
        ends_with_password(&start)
            || SECRET_WORDS.iter().chain(&SECRET_FORMS).any(|word| start.ends_with(word))
    })
}

/// `name` if it has at most `limit` characters, or else its start with a hash of the whole. It has to be ASCII.
pub(super) fn bounded(name: &str, limit: usize) -> String {
    const HASH_LENGTH: usize = 8;
    if name.len() <= limit {
        return name.to_owned();
    }
    let start = name.get(..limit - HASH_LENGTH).unwrap_or_default();
    format!("{start}{:.HASH_LENGTH$}", coffer_model::hash::text_hash(name))
}

/// `host` without the endings that the name of a Service may have or lack.
pub(super) fn canonical_host(host: &str) -> String {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let short = host.strip_suffix(".svc.cluster.local").or(host.strip_suffix(".svc"));
    short.unwrap_or(&host).to_owned()
}
