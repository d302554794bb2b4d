//! Turns a kubeconfig's user into TLS material and headers.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use coffer_http::Tls;
use coffer_types::time::{Clock, Timestamp};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::kubeconfig::User;
use super::{Config, load};

/// The kubeconfig and its token, certificate and CA files are read again after this time, as client-go does for tokens.
pub(super) const RELOAD: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) tls: Tls,
    pub(super) authorization: Option<HeaderValue>,
    /// When to load the credentials again. With `None`, they are reloaded only after a 401.
    pub(super) expires: Option<Timestamp>,
    pub(super) from_plugin: bool,
}

impl Credentials {
    pub(super) async fn load(config: &Config, clock: &dyn Clock) -> Result<Self, String> {
        let Config { cluster, user, .. } = config;
        let authority = data_or_file(
            "certificate-authority",
            &cluster.certificate_authority,
            &cluster.certificate_authority_data,
        )?;
        let mut credentials = Self {
            tls: Tls { authority, identity: None },
            authorization: authorization(user)?,
            expires: clock.now().checked_add(RELOAD).ok(),
            from_plugin: false,
        };

        if let Some(chain) =
            data_or_file("client-certificate", &user.client_certificate, &user.client_certificate_data)?
        {
            let key = data_or_file("client-key", &user.client_key, &user.client_key_data)?;
            credentials.tls.identity =
                Some((chain, key.ok_or("the client certificate has no client-key")?.into()));
        }

        // As in kubectl, any other credential takes precedence over the plugin.
        if let Some(exec) = &user.exec
            && credentials.authorization.is_none()
            && !user.has_certificate()
        {
            credentials.from_plugin = true;
            exec.run(config, &mut credentials, clock).await?;
        }
        Ok(credentials)
    }
}

/// Reads `FIELD-data`, or else the file that `FIELD` names.
fn data_or_file(field: &str, path: &str, data: &str) -> Result<Option<Vec<u8>>, String> {
    match (path, data) {
        ("", "") => Ok(None),
        // The path is not shown: people paste the key itself into this field.
        (path, "") => load::read(Path::new(path))
            .map(Some)
            .map_err(|error| format!("cannot read the file in {field}: {error}")),
        (_, data) => BASE64_STANDARD
            .decode(data.replace(['\r', '\n'], ""))
            .map(Some)
            .map_err(|_| format!("{field}-data is not base64")),
    }
}

/// Builds the `Authorization` header from the user's token file, token, password or OIDC token, in that order.
fn authorization(user: &User) -> Result<Option<HeaderValue>, String> {
    match data_or_file("tokenFile", &user.token_file, "") {
        Ok(Some(token)) if !token.trim_ascii().is_empty() => {
            return bearer(&String::from_utf8_lossy(&token)).map(Some);
        }
        _ if !user.token.is_empty() => return bearer(&user.token).map(Some),
        Ok(Some(_)) => return Err("the file in tokenFile is empty".to_owned()),
        Err(error) => return Err(error),
        Ok(None) => {}
    }
    if !user.username.is_empty() {
        return sensitive("Basic", &BASE64_STANDARD.encode(format!("{}:{}", user.username, user.password)))
            .map(Some);
    }
    let Some(provider) = &user.auth_provider else { return Ok(None) };
    match (provider["name"].as_str(), provider["config"]["id-token"].as_str()) {
        (Some("oidc"), Some(token)) => bearer(token).map(Some),
        (Some("oidc"), None) => {
            Err("the oidc auth-provider has no id-token; run kubectl once to get one".to_owned())
        }
        _ => Err("kubectl has removed every auth-provider except oidc; use an exec plugin".to_owned()),
    }
}

pub(super) fn bearer(token: &str) -> Result<HeaderValue, String> {
    sensitive("Bearer", token.trim())
}

fn sensitive(scheme: &str, value: &str) -> Result<HeaderValue, String> {
    let mut header = HeaderValue::try_from(format!("{scheme} {value}").into_bytes())
        .map_err(|_| "the token contains a line break or another control character")?;
    header.set_sensitive(true);
    Ok(header)
}

pub(super) fn impersonation(user: &User) -> Result<HeaderMap, http::Error> {
    let mut headers = HeaderMap::new();
    let groups = user.as_groups.iter().map(|group| ("impersonate-group", group));
    for (name, value) in
        [("impersonate-user", &user.as_user), ("impersonate-uid", &user.as_uid)].into_iter().chain(groups)
    {
        if !value.is_empty() {
            headers.try_append(name, value.as_bytes().try_into()?)?;
        }
    }
    for (key, values) in &user.as_user_extra {
        let mut name = "impersonate-extra-".to_owned();
        crate::api::percent_encode(key, &mut name);
        for value in values {
            headers.try_append(HeaderName::try_from(&name)?, value.as_bytes().try_into()?)?;
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_outside_ascii_are_sent_as_utf_8() {
        let user = User {
            as_user: "zoë".to_owned(),
            as_groups: vec!["büro".to_owned()],
            as_user_extra: [("city".to_owned(), vec!["東京".to_owned()])].into(),
            ..User::default()
        };

        let headers = impersonation(&user).unwrap();
        assert_eq!(headers["impersonate-user"].as_bytes(), "zoë".as_bytes());
        assert_eq!(headers["impersonate-group"].as_bytes(), "büro".as_bytes());
        assert_eq!(headers["impersonate-extra-city"].as_bytes(), "東京".as_bytes());
        assert_eq!(bearer("schlüssel").unwrap().as_bytes(), "Bearer schlüssel".as_bytes());
    }
}
