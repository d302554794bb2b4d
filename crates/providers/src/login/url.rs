//! Parses the URL of a login. It may contain a password, so no error quotes it.

use percent_encoding::percent_decode_str;

use super::sql::{Database, Engine, TlsMode};
use super::{Credential, Service};
use crate::contract::{Result, config};

/// Parses a PostgreSQL, MySQL or HTTPS URL into the service to log in to, and the credential if the URL has one.
pub(super) fn parse(url: &str) -> Result<(Service, Option<Credential>)> {
    let url = url.trim();
    // A scheme can name a driver, as in `postgresql+asyncpg`.
    let parts = url.split_once("://").and_then(|(scheme, rest)| Some((scheme.split('+').next()?, rest)));
    let (engine, rest) = match parts {
        Some(("postgresql" | "postgres", rest)) => (Engine::Postgresql, rest),
        Some(("mysql" | "mysql2" | "mariadb", rest)) => (Engine::Mysql, rest),
        Some(("https", _)) => {
            let parsed = coffer_http::request_url(url).map_err(|error| config(error.to_string()))?;
            if !parsed.username().is_empty() || parsed.password().is_some() {
                return Err(config("an https URL must not have a user or password"));
            }
            return Ok((Service::Https { url: parsed.to_string(), authority: None }, None));
        }
        _ => return Err(config("the URL must start with postgresql://, mysql:// or https://")),
    };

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

    let (username, password) = user.split_once(':').unwrap_or((user, ""));
    let credential = Credential::new(decode(username)?, decode(password)?.into());
    Ok((Service::Sql(database), (!user.is_empty()).then_some(credential)))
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
    fn a_bad_url_is_not_quoted() {
        for url in [
            "hunter2",
            "http://db/hunter2",
            "https://ann:hunter2@db",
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
