//! Splits the URL of a login. It may contain a password, so no error quotes it.
//!
//! A web URL parser would misread what database clients accept, such as a `#` in a password.

use percent_encoding::percent_decode_str;

use super::Credential;
use crate::contract::{Result, config};

/// The parts of `SCHEME://USER:PASSWORD@HOST:PORT/PATH?QUERY`, still percent-encoded. An IPv6 host is in brackets.
pub(super) struct Parts<'a> {
    login: &'a str,
    pub(super) host: &'a str,
    pub(super) port: Option<u16>,
    pub(super) path: &'a str,
    pub(super) query: &'a str,
}

impl<'a> Parts<'a> {
    pub(super) fn of(url: &'a str) -> Result<Self> {
        let (_, rest) = split_scheme(url);
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        if login.contains(['/', '?']) {
            return Err(config("the URL has a \"/\", \"?\" or \"@\" that must be percent-encoded"));
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => {
                (host, Some(port.parse().map_err(|_| config("the URL has an invalid port"))?))
            }
            None => (address, None),
        };

        Ok(Self { login, host, port, path, query })
    }

    /// The credential, if there is one. `alone` makes a user and a password of a login without a colon.
    pub(super) fn credential(&self, alone: fn(&str) -> (&str, &str)) -> Result<Option<Credential>> {
        let (username, password) = self.login.split_once(':').unwrap_or_else(|| alone(self.login));
        Ok((!self.login.is_empty()).then_some(Credential::new(decode(username)?, decode(password)?.into())))
    }
}

/// The scheme of `url` and what follows its `://`. Both are empty if it has none.
pub(super) fn split_scheme(url: &str) -> (&str, &str) {
    url.split_once("://").filter(|(scheme, _)| !scheme.contains(':')).unwrap_or_default()
}

pub(super) fn decode(text: &str) -> Result<String> {
    percent_decode_str(text).decode_utf8().map(String::from).map_err(|_| config("the URL is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use crate::login::{Credential, parse};

    #[test]
    fn a_server_is_shown_without_the_login_in_its_url() {
        for (url, server, user) in [
            ("redis://:p%40ss@cache/0", "redis://cache:6379", ""),
            ("redis://p%40ss@cache", "redis://cache:6379", ""),
            ("rediss://ann:p%40ss@[::1]:6380", "rediss://[::1]:6380", "ann"),
            ("https://ann:p%40ss@api/me", "https://api/me", "ann"),
            ("db+postgresql://ann:p%40ss@db/shop", "postgresql://db:5432/shop", "ann"),
        ] {
            let (target, credential) = parse(url).unwrap();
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
