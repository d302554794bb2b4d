//! Parses the URL of a login. It may contain a password, so no error quotes it.

use percent_encoding::percent_decode_str;

use super::connection_string::Protocol;
use super::sql::{Database, Engine, TlsMode, checked_host};
use super::{Credential, RedisServer, Service};
use crate::contract::{Result, config};

/// Parses a PostgreSQL, MySQL, Redis or HTTP URL into the service to log in to, and the credential if the URL has one.
pub(super) fn parse(url: &str) -> Result<(Service, Option<Credential>)> {
    let url = url.trim();
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    if ["http", "https"].contains(&scheme) {
        return parse_http(url);
    }
    let Some(protocol) = Protocol::of_scheme(scheme).filter(|_| !scheme.contains(':')) else {
        return Err(config(
            "the URL must start with postgresql://, mysql://, redis://, rediss://, https:// or http://",
        ));
    };

    if scheme.contains("sentinel") {
        return Err(config(
            "a Sentinel's URL does not name the server that has the password; use a redis:// URL of that server",
        ));
    }

    // Split the rest, which has the form `USER:PASSWORD@HOST:PORT/NAME?QUERY`. An IPv6 host is in brackets.
    let (user, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    if user.contains(['/', '?']) {
        return Err(config("the URL has a \"/\", \"?\" or \"@\" that must be percent-encoded"));
    }
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (address, name) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().map_err(|_| config("the URL has an invalid port"))?)),
        None => (address, None),
    };

    // As for redis-cli, a Redis URL without a colon has only a password.
    let alone = if protocol == Protocol::Redis { ("", user) } else { (user, "") };
    let (username, password) = user.split_once(':').unwrap_or(alone);
    let credential =
        (!user.is_empty()).then_some(Credential::new(decode(username)?, decode(password)?.into()));

    let engine = match protocol {
        Protocol::Postgresql => Engine::Postgresql,
        Protocol::Mysql => Engine::Mysql,
        Protocol::Redis => {
            let tls =
                if scheme == "redis" || scheme == "valkey" { TlsMode::Disable } else { redis_tls(query) };
            let server =
                RedisServer { host: checked_host(host)?, port: port.unwrap_or(6379), tls, authority: None };
            return Ok((Service::Redis(server), credential));
        }
    };
    let mut database = Database::new(engine, host, port, decode(name)?)?;
    // Only the TLS mode is read from the query. The other parameters are for the application's driver.
    for (key, value) in form_urlencoded::parse(query.as_bytes()) {
        if matches!(&*key, "sslmode" | "ssl-mode" | "sslMode") {
            database.tls = match &*value.to_ascii_lowercase() {
                "verify-full" | "verify_identity" => TlsMode::VerifyFull,
                "verify-ca" | "verify_ca" => TlsMode::VerifyCa,
                "require" | "required" | "prefer" | "preferred" => TlsMode::Require,
                "disable" | "disabled" => TlsMode::Disable,
                _ => {
                    return Err(config(
                        "the URL's sslmode must be verify-full, verify-ca, require or disable",
                    ));
                }
            };
        }
    }

    Ok((Service::Sql(database), credential))
}

fn parse_http(url: &str) -> Result<(Service, Option<Credential>)> {
    let mut parsed = coffer_http::request_url(url).map_err(|error| config(error.to_string()))?;
    let credential = match (parsed.username(), parsed.password()) {
        ("", None) => None,
        (user, Some(password)) if !user.is_empty() => {
            Some(Credential::new(decode(user)?, decode(password)?.into()))
        }
        _ => return Err(config("an HTTP URL must have both a user and a password, or neither")),
    };
    parsed
        .set_password(None)
        .and_then(|()| parsed.set_username(""))
        .map_err(|()| config("the URL has no host"))?;
    Ok((Service::Http { url: parsed.to_string(), authority: None }, credential))
}

/// The mode of a Redis URL with TLS. `ssl_cert_reqs` is the parameter of redis-py and Celery.
fn redis_tls(query: &str) -> TlsMode {
    let skips_verification = form_urlencoded::parse(query.as_bytes())
        .any(|(key, value)| key == "ssl_cert_reqs" && ["none", "CERT_NONE"].contains(&&*value));
    if skips_verification { TlsMode::Require } else { TlsMode::VerifyFull }
}

fn decode(text: &str) -> Result<String> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| config("the URL is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_gives_back_what_it_was_made_of() {
        let text = "a b'\"@:/?#%+店";
        for engine in [Engine::Postgresql, Engine::Mysql] {
            for tls in [TlsMode::VerifyFull, TlsMode::VerifyCa, TlsMode::Require, TlsMode::Disable] {
                let made = Database { tls, ..Database::new(engine, "::1", None, text.to_owned()).unwrap() };
                let Ok((Service::Sql(read), credential)) = parse(&made.uri(text, text)) else {
                    panic!("{made}")
                };
                assert_eq!(read.to_string(), made.to_string());
                assert!(read.tls == tls && credential == Some(Credential::new(text, text.to_owned().into())));
            }
        }
    }

    #[test]
    fn a_server_is_shown_without_the_login_in_its_url() {
        for (url, server, user) in [
            ("redis://:p%40ss@cache/0", "redis://cache:6379", ""),
            ("redis://p%40ss@cache", "redis://cache:6379", ""),
            ("rediss://ann:p%40ss@[::1]:6380", "rediss://[::1]:6380", "ann"),
            ("https://ann:p%40ss@api/me", "https://api/me", "ann"),
            ("db+postgresql://ann:p%40ss@db/shop", "postgresql://db:5432/shop", "ann"),
        ] {
            let (target, credential) = crate::login::Target::parse(url).unwrap();
            assert_eq!(target.to_string(), server);
            assert!(credential == Some(Credential::new(user, "p@ss".to_owned().into())), "{url}");
        }
    }

    #[test]
    fn a_bad_url_is_not_quoted() {
        for url in [
            "hunter2",
            "ftp://db/hunter2",
            "https://:hunter2@db",
            "redis://:hunter2@one,two",
            "redis+sentinel://:hunter2@one:26379/main",
            "postgresql://ann:hunter2",
            "postgresql://ann:1/hunter2@db",
            "postgresql://ann:hunter2@/shop",
            "postgresql://ann:hunter2@one,two/shop",
            "mysql://ann:hunter2%ff@db",
            "mysql://db?sslmode=hunter2",
        ] {
            assert!(!parse(url).err().expect(url).to_string().contains("hunter2"), "{url}");
        }
    }
}
