//! An authenticating proxy: it presents a client certificate and names the user in request headers.

use std::sync::Arc;

use coffer_types::go::url::path_unescape;
use http::{HeaderMap, HeaderValue};

use super::X509;
use crate::ports::{Credentials, UserInfo};

/// The `--requestheader-*` flags.
#[derive(Clone)]
pub struct FrontProxy {
    /// Verifies the proxy's certificate.
    pub authority: Arc<X509>,
    /// The accepted common names; any if empty.
    pub allowed_names: Vec<String>,
    /// The first of these with a value is the user name.
    pub username_headers: Vec<String>,
    /// The first of these with a value is the UID.
    pub uid_headers: Vec<String>,
    /// All values of these are groups.
    pub group_headers: Vec<String>,
    /// The rest of such a header's name is the key of an extra attribute.
    pub extra_prefixes: Vec<String>,
}

impl FrontProxy {
    /// Rejects settings under which every holder of a client certificate could name any user.
    pub fn check_separate_from(&self, clients: &[u8], proxies: &[u8]) -> Result<(), String> {
        let clients = X509::certificates(clients);
        if self.allowed_names.is_empty() && X509::certificates(proxies).iter().any(|ca| clients.contains(ca))
        {
            return Err(
                "--requestheader-client-ca-file and --client-ca-file contain overlapping certificates; \
                 --requestheader-allowed-names must be specified"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// The user name in the headers, before anything is verified.
    pub(super) fn claimed_name(&self, headers: &HeaderMap) -> Option<String> {
        first(headers, &self.username_headers)
    }

    /// Returns `None` if the proxy names no user.
    pub(super) fn authenticate(&self, credentials: &Credentials<'_>) -> Result<Option<UserInfo>, String> {
        let Credentials { headers, certificates } = credentials;
        if certificates.is_empty() {
            return Ok(None);
        }
        let proxy = self.authority.authenticate(certificates).map_err(|error| error.to_string())?;
        let proxy = proxy.unwrap_or_default().name;
        if !self.allowed_names.is_empty() && !self.allowed_names.contains(&proxy) {
            return Err(format!("x509: subject with cn={proxy} is not in the allowed list"));
        }
        let Some(name) = self.claimed_name(headers) else { return Ok(None) };
        let groups = self.group_headers.iter().flat_map(|header| headers.get_all(header.trim()));
        let mut user = UserInfo {
            name,
            uid: first(headers, &self.uid_headers).unwrap_or_default(),
            groups: groups.filter(|value| !value.is_empty()).filter_map(text).collect(),
            ..UserInfo::default()
        };
        for prefix in self.extra_prefixes.iter().map(|prefix| prefix.trim().to_lowercase()) {
            for (header, value) in *headers {
                if let Some(key) = header.as_str().strip_prefix(&prefix) {
                    let key = path_unescape(key).unwrap_or_else(|| key.to_owned());
                    user.extra.entry(key).or_default().extend(text(value));
                }
            }
        }
        Ok(Some(user))
    }
}

fn first(headers: &HeaderMap, names: &[String]) -> Option<String> {
    names.iter().filter_map(|name| headers.get(name.trim())).find(|value| !value.is_empty()).and_then(text)
}

fn text(value: &HeaderValue) -> Option<String> {
    String::from_utf8(value.as_bytes().to_vec()).ok()
}
