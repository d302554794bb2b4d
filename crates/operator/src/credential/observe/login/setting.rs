//! The annotation `coffer.dev/check-login`: where to log in, and with which keys. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_model::annotations::login::CHECK;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::{self, Authentication, Credential, Target};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_trace::holders::CutOver;
use coffer_types::SecretBytes;

use crate::credential::holders::cut_over;
use crate::generated::provenance::Provenance;

/// The parsed annotation `coffer.dev/check-login`.
#[derive(Clone)]
pub(crate) struct Setting {
    server: Server,
    username_key: Option<String>,
    password_key: Option<String>,
    token_key: Option<String>,
    /// Whether the server takes the password from the target, so that it can be tried only after the delivery.
    pub(crate) is_after_delivery: bool,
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
    pub(crate) target: Arc<dyn Target>,
    pub(crate) credential: Credential,
}

impl PartialEq for Login {
    fn eq(&self, other: &Self) -> bool {
        self.credential == other.credential && self.target.to_string() == other.target.to_string()
    }
}

/// The host of the server that takes its password from the target of `object`, which has these `values`.
pub fn awaited_server(object: &ExternalSecret, values: &SecretMap) -> Option<String> {
    let setting = Setting::of(object).ok()?.filter(|it| it.is_after_delivery)?;
    Some(setting.server(values).ok()?.0.host())
}

/// The end of the password in `target`, if its server takes the next one from there. `wanted` is the target with that.
pub fn cut_over_of_server(object: &ExternalSecret, target: &Secret, wanted: &Secret) -> Option<CutOver> {
    let setting = Setting::of(object).ok()?.filter(|it| it.is_after_delivery)?;
    let password = setting.login(&target.data).ok()?.credential.password;
    let is_generated = Provenance::of(target, object).is_some_and(|it| it.is_generated() && it.is_in(target));
    (!password.is_empty()).then(|| cut_over(object, (target, wanted), password, !is_generated))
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

    /// Parses `[URL] [after-delivery] NAME=VALUE...`. No error quotes `text`, which may have a password by mistake.
    fn parse(text: &str) -> Result<Self, String> {
        let mut words = text.split_whitespace().peekable();
        let url = words.next_if(|word| word.contains("://"));
        let (switches, words): (Vec<_>, Vec<_>) = words.partition(|word| *word == "after-delivery");
        let mut options = BTreeMap::new();
        for word in words {
            let option = word.split_once('=').filter(|(_, value)| !value.is_empty());
            let (name, value) =
                option.ok_or("write a URL, and then after-delivery or options as NAME=VALUE")?;
            if options.insert(name, value.to_owned()).is_some() {
                return Err("an option is repeated".to_owned());
            }
        }

        let server = match (url, options.remove("url-key")) {
            (Some(url), None) => match login::parse(url).map_err(|error| error.to_string())? {
                (_, None) => Server::Url(url.to_owned()),
                (_, Some(_)) => return Err("its URL must not have a user or password".to_owned()),
            },
            (None, Some(key)) => Server::Key(key),
            _ => return Err("it needs either a URL or url-key".to_owned()),
        };

        let [username_key, password_key, token_key] =
            ["username", "password", "token"].map(|key| options.remove(format!("{key}-key").as_str()));
        let authority = options.remove("ca-configmap").map(Authority::ConfigMap);
        let authority = authority.or_else(|| options.remove("ca-secret").map(Authority::Secret));

        if !options.is_empty() {
            return Err(
                "the options are after-delivery, url-key, username-key, password-key, token-key, and either ca-configmap or ca-secret".to_owned(),
            );
        }
        Ok(Self {
            server,
            username_key,
            password_key,
            token_key,
            is_after_delivery: !switches.is_empty(),
            authority,
        })
    }

    /// Fails if the template of `spec` gives the key with the URL a constant start that no check supports.
    pub(crate) fn require_supported_scheme(&self, spec: &Spec) -> Result<(), String> {
        let Server::Key(key) = &self.server else { return Ok(()) };
        let template = spec.target.template.as_ref().and_then(|it| it.data.get(key));
        let Some((scheme, _)) =
            template.and_then(|it| it.split_once("://")).filter(|(it, _)| !it.contains("{{"))
        else {
            return Ok(());
        };
        login::parse(&format!("{scheme}://host"))
            .map(drop)
            .map_err(|why| format!("the annotation {CHECK} cannot use the key {key}: {why}"))
    }

    /// The server to log in to, and the credential that its URL contains, if any.
    pub(crate) fn server(&self, values: &SecretMap) -> Result<login::Parsed, String> {
        let url = match &self.server {
            Server::Url(url) => url.as_str(),
            Server::Key(key) => text(values, key)?,
        };
        login::parse(url).map_err(|error| error.to_string())
    }

    /// The login in `values`. A credential in the URL takes precedence over the keys that the annotation names.
    pub(crate) fn login(&self, values: &SecretMap) -> Result<Login, String> {
        let (target, credential) = self.server(values)?;
        let user = || text(values, self.username_key.as_deref().unwrap_or("username"));
        let password = || value(values, self.password_key.as_deref().unwrap_or("password")).cloned();
        // The key `username` belongs to the key `password`, and to no other.
        let has_user =
            self.username_key.is_some() || self.password_key.is_none() && values.contains_key("username");
        let names_login = self.username_key.is_some() || self.password_key.is_some();
        let has_only_login = !values.contains_key("token") && values.contains_key("password");
        let is_basic = self.token_key.is_none() && (names_login || has_only_login);

        let credential = match (credential, target.authentication()) {
            (Some(credential), _) => credential,
            (None, Authentication::Http) if !is_basic => {
                Credential::new("", value(values, self.token_key.as_deref().unwrap_or("token"))?.clone())
            }
            (None, Authentication::OptionalUser) if !has_user => Credential::new("", password()?),
            (None, _) => Credential::new(user()?, password()?),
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
