//! An authenticating proxy: it presents a client certificate and names the user in request headers.

use std::sync::Arc;

use coffer_types::go::url::path_unescape;
use http::{HeaderMap, HeaderValue};

use super::X509;
use crate::ports::{Credentials, UserInfo};

/// An authenticating proxy, as the `--requestheader-*` flags describe it. It presents a client certificate, and names
/// the user in request headers.
#[derive(Clone)]
pub struct FrontProxy {
    /// Verifies the proxy's certificate.
    pub authority: Arc<X509>,
    /// The common names that the proxy's certificate may have. An empty list accepts any name.
    pub allowed_names: Vec<String>,
    /// The headers that may hold the user name. The first with a value is used.
    pub username_headers: Vec<String>,
    /// The headers that may hold the UID. The first with a value is used.
    pub uid_headers: Vec<String>,
    /// The headers whose values are the user's groups.
    pub group_headers: Vec<String>,
    /// The prefixes of the headers that hold extra attributes. The rest of a header's name is the attribute's
    /// key.
    pub extra_prefixes: Vec<String>,
}

impl FrontProxy {
    /// Fails if the CA bundles of `clients` and `proxies` overlap while any common name may act as the proxy. Every
    /// holder of a client certificate could then name any user.
    pub fn check_separate_from(&self, clients: &[u8], proxies: &[u8]) -> Result<(), String> {
        let clients = X509::certificates(clients);
        let shares_a_ca = || X509::certificates(proxies).iter().any(|ca| clients.contains(ca));
        if self.allowed_names.is_empty() && shares_a_ca() {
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
        first_value(headers, &self.username_headers)
    }

    /// Verifies the proxy's certificate and returns the user in its headers, or `None` if either is absent.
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
            uid: first_value(headers, &self.uid_headers).unwrap_or_default(),
            groups: groups.filter(|value| !value.is_empty()).filter_map(header_string).collect(),
            ..UserInfo::default()
        };

        for prefix in self.extra_prefixes.iter().map(|prefix| prefix.trim().to_lowercase()) {
            for (header, value) in *headers {
                if let Some(key) = header.as_str().strip_prefix(&prefix) {
                    let key = path_unescape(key).unwrap_or_else(|| key.to_owned());
                    user.extra.entry(key).or_default().extend(header_string(value));
                }
            }
        }
        Ok(Some(user))
    }
}

fn first_value(headers: &HeaderMap, names: &[String]) -> Option<String> {
    names
        .iter()
        .filter_map(|name| headers.get(name.trim()))
        .find(|value| !value.is_empty())
        .and_then(header_string)
}

fn header_string(value: &HeaderValue) -> Option<String> {
    String::from_utf8(value.as_bytes().to_vec()).ok()
}
