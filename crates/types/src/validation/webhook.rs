//! Validation of the `url` or `service` in the `clientConfig` of an admission or conversion webhook.

use super::field::{FieldError, FieldErrors, Path};
use crate::Value;
use crate::go::url::Url;
use crate::names::is_dns1123_subdomain;

/// The parts of a webhook's URL, as slices of the original string.
#[derive(Default, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The scheme, without its colon.
    pub scheme: &'a str,
    user: &'a str,
    has_user: bool,
    /// The host, including any port.
    pub host: &'a str,
    /// The path, including its leading slash.
    pub path: &'a str,
    query: &'a str,
    fragment: &'a str,
}

impl<'a> Parts<'a> {
    /// Splits a URL into its parts. The error is that of Go's `url.Parse`.
    pub fn of(url: &'a str) -> Result<Self, String> {
        let scheme_length = Url::parse(url)?.scheme.len();
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (scheme, rest) = rest.split_at(scheme_length);
        let rest = rest.strip_prefix(':').unwrap_or(rest);
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let Some(rest) = rest.strip_prefix("//") else {
            return Ok(Self { scheme, path: rest, query, fragment, ..Self::default() });
        };
        let (authority, path) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };
        let (user, host, has_user) = match authority.rsplit_once('@') {
            Some((user, host)) => (user, host, true),
            None => ("", authority, false),
        };
        Ok(Self { scheme, user, has_user, host, path, query, fragment })
    }
}

/// Validates a webhook's `url`, which must be HTTPS with a host, and have no user, query or fragment.
pub fn check_url(path: &Path, url: &str) -> FieldErrors {
    const FORM: &str = "; desired format: https://host[/path]";
    let parts = match Parts::of(url) {
        Ok(parts) => parts,
        Err(why) => return vec![FieldError::required(path, format!("url must be a valid URL: {why}{FORM}"))],
    };
    let mut errors = FieldErrors::new();
    if parts.scheme != "https" {
        let detail = format!("'https' is the only allowed URL scheme{FORM}");
        errors.push(FieldError::invalid(path, parts.scheme, detail));
    }
    if parts.host.is_empty() {
        errors.push(FieldError::invalid(path, parts.host, format!("host must be specified{FORM}")));
    }
    for (present, shown, detail) in [
        (parts.has_user, parts.user, "user information is not permitted in the URL"),
        (!parts.fragment.is_empty(), parts.fragment, "fragments are not permitted in the URL"),
        (!parts.query.is_empty(), parts.query, "query parameters are not permitted in the URL"),
    ] {
        if present {
            errors.push(FieldError::invalid(path, shown, detail));
        }
    }
    errors
}

/// The bytes of a `caBundle`, which typed objects hold decoded and untyped ones as base64.
pub fn bundle_bytes(bundle: &Value) -> Option<Vec<u8>> {
    match bundle {
        Value::Bytes(bytes) => Some(bytes.expose().to_vec()),
        Value::String(text) => base64_simd::STANDARD.decode_to_vec(text).ok(),
        _ => None,
    }
}

/// Validates a webhook's `service`: its name, namespace, port and path.
pub fn check_service(path: &Path, service: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    for name in ["name", "namespace"] {
        if service.str_at(&[name]).is_empty() {
            errors.push(FieldError::required(&path.child(name), ""));
        }
    }
    let port = service.get("port").and_then(Value::as_i64).unwrap_or(0);
    if !(1..=65_535).contains(&port) {
        let detail = "port is not valid: must be between 1 and 65535, inclusive";
        errors.push(FieldError::invalid(&path.child("port"), port, detail));
    }

    let url_path = service.str_at(&["path"]);
    if url_path.is_empty() || url_path == "/" {
        return errors;
    }
    let at = path.child("path");
    if url_path == "//" {
        errors.push(FieldError::invalid(&at, url_path, "segment[0] may not be empty"));
        return errors;
    }
    if !url_path.starts_with('/') {
        errors.push(FieldError::invalid(&at, url_path, "must start with a '/'"));
    }

    // Upstream drops the first character, even if it is not a slash.
    let mut characters = url_path.chars();
    characters.next();
    let segments = characters.as_str();
    let segments = segments.strip_suffix('/').unwrap_or(segments);
    for (index, segment) in segments.split('/').enumerate() {
        if segment.is_empty() {
            errors.push(FieldError::invalid(&at, url_path, format!("segment[{index}] may not be empty")));
            continue;
        }
        for fault in is_dns1123_subdomain(segment) {
            errors.push(FieldError::invalid(&at, url_path, format!("segment[{index}]: {fault}")));
        }
    }
    errors
}
