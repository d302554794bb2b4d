//! The annotation `coffer.dev/check-login`: where to log in, and with which keys. Pure.

use std::collections::BTreeMap;

use coffer_model::annotations::login::CHECK;
use coffer_model::secret::SecretMap;
use coffer_providers::login::{Credential, Target};
use coffer_resolver::spec::ExternalSecret;
use coffer_types::SecretBytes;

/// The parsed annotation `coffer.dev/check-login`.
#[derive(Clone)]
pub(crate) struct Setting {
    server: Server,
    username_key: String,
    password_key: String,
    token_key: String,
    pub(crate) authority: Option<Authority>,
}

#[derive(Clone)]
enum Server {
    /// The annotation itself has the server's URL.
    Url(String),
    /// This key of the target has the server's URL.
    Key(String),
}

/// The object whose `ca.crt` verifies the server.
#[derive(Clone)]
pub(crate) enum Authority {
    ConfigMap(String),
    Secret(String),
}

/// The server and the credential that the values of a Secret amount to.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) target: Target,
    pub(crate) credential: Credential,
}

impl PartialEq for Login {
    fn eq(&self, other: &Self) -> bool {
        self.credential == other.credential && self.target.to_string() == other.target.to_string()
    }
}

impl Setting {
    /// Parses the annotation of `object`. Returns `Ok(None)` if it has none.
    pub(crate) fn of(object: &ExternalSecret) -> Result<Option<Self>, String> {
        let Some(text) = object.annotations.get(CHECK) else { return Ok(None) };
        if object.spec.as_deref().is_ok_and(|spec| spec.target.manifest.is_some()) {
            return Err(format!("the annotation {CHECK} needs a target that is a Secret"));
        }
        Self::parse(text).map(Some).map_err(|why| format!("the annotation {CHECK} is invalid: {why}"))
    }

    /// Parses `[URL] NAME=VALUE...`. No error quotes `text`, which may have a password by mistake.
    fn parse(text: &str) -> Result<Self, String> {
        let mut words = text.split_whitespace().peekable();
        let url = words.next_if(|word| word.contains("://"));
        let mut options = BTreeMap::new();
        for word in words {
            let option = word.split_once('=').filter(|(_, value)| !value.is_empty());
            let (name, value) = option.ok_or("write a URL, and then options as NAME=VALUE")?;
            if options.insert(name, value.to_owned()).is_some() {
                return Err("an option is repeated".to_owned());
            }
        }

        let server = match (url, options.remove("url-key")) {
            (Some(url), None) => match Target::parse(url).map_err(|error| error.to_string())? {
                (_, None) => Server::Url(url.to_owned()),
                (_, Some(_)) => return Err("its URL must not have a user or password".to_owned()),
            },
            (None, Some(key)) => Server::Key(key),
            _ => return Err("it needs either a URL or url-key".to_owned()),
        };

        let [username_key, password_key, token_key] = ["username", "password", "token"]
            .map(|key| options.remove(format!("{key}-key").as_str()).unwrap_or_else(|| key.to_owned()));
        let authority = options.remove("ca-configmap").map(Authority::ConfigMap);
        let authority = authority.or_else(|| options.remove("ca-secret").map(Authority::Secret));

        if !options.is_empty() {
            return Err(
                "the options are url-key, username-key, password-key, token-key, and either ca-configmap \
                                or ca-secret"
                    .to_owned(),
            );
        }
        Ok(Self { server, username_key, password_key, token_key, authority })
    }

    /// The server to log in to, and the credential that its URL contains, if any.
    pub(crate) fn server(&self, values: &SecretMap) -> Result<(Target, Option<Credential>), String> {
        let url = match &self.server {
            Server::Url(url) => url.as_str(),
            Server::Key(key) => text(values, key)?,
        };
        Target::parse(url).map_err(|error| error.to_string())
    }

    /// The login in `values`. A credential in the URL takes precedence over the keys that the annotation names.
    pub(crate) fn login(&self, values: &SecretMap) -> Result<Login, String> {
        let (target, credential) = self.server(values)?;
        let credential = match credential {
            Some(credential) => credential,
            None if target.takes_token() => Credential::new("", value(values, &self.token_key)?.clone()),
            None => {
                Credential::new(text(values, &self.username_key)?, value(values, &self.password_key)?.clone())
            }
        };
        Ok(Login { target, credential })
    }

    /// The login of the `earlier` values, if the `present` ones have another user. The sessions of two passwords of
    /// one user look alike.
    pub(crate) fn replaced_user(
        &self,
        earlier: Option<&SecretMap>,
        present: Option<&SecretMap>,
    ) -> Option<Login> {
        let old = self.login(earlier?).ok()?;
        let new = self.login(present?).ok()?;
        (old.credential.username != new.credential.username).then_some(old)
    }
}

fn value<'a>(values: &'a SecretMap, key: &str) -> Result<&'a SecretBytes, String> {
    values.get(key).ok_or_else(|| format!("they have no key {key}"))
}

fn text<'a>(values: &'a SecretMap, key: &str) -> Result<&'a str, String> {
    std::str::from_utf8(value(values, key)?.expose()).map_err(|_| format!("the key {key} is not valid UTF-8"))
}
