//! Where a webhook is: the `url` or `service` of a `clientConfig`, for admission and for conversion.

use super::field::{FieldError, FieldErrors, Path, go_quote};
use crate::Value;
use crate::names::is_dns1123_subdomain;

/// The parts of an address.
#[derive(Default, PartialEq, Eq)]
pub struct Parts<'a> {
    /// Without its colon.
    pub scheme: &'a str,
    user: &'a str,
    has_user: bool,
    /// With its port.
    pub host: &'a str,
    /// From its slash on.
    pub path: &'a str,
    query: &'a str,
    fragment: &'a str,
}

impl<'a> Parts<'a> {
    /// Splits an address; the error is that of Go's `url.Parse`.
    pub fn of(url: &'a str) -> Result<Self, String> {
        let fault = |why: &str| Err(format!("parse {}: {why}", go_quote(url)));
        if url.chars().any(|character| character.is_ascii_control()) {
            return fault("net/url: invalid control character in URL");
        }
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (scheme, rest) = match rest.split_once(':') {
            Some(("", _)) => return fault("missing protocol scheme"),
            Some((scheme, after)) if is_scheme(scheme) => (scheme, after),
            Some((scheme, _)) if !scheme.contains('/') => {
                return fault("first path segment in URL cannot contain colon");
            }
            _ => ("", rest),
        };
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
        if let Some(bad) = host
            .chars()
            .find(|character| matches!(character, ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}'))
        {
            return fault(&format!("invalid character {} in host name", go_quote(&bad.to_string())));
        }
        let port = host.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
        if port.is_some_and(|port| !port.bytes().all(|byte| byte.is_ascii_digit())) {
            let port = port.unwrap_or_default();
            return fault(&format!("invalid port {} after host", go_quote(&format!(":{port}"))));
        }
        Ok(Self { scheme, user, has_user, host, path, query, fragment })
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'))
}

/// What is wrong with the `url` of a webhook.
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

/// What is wrong with the `service` of a webhook.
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
    let own = service.str_at(&["path"]);
    if own.is_empty() || own == "/" {
        return errors;
    }
    let at = path.child("path");
    if own == "//" {
        errors.push(FieldError::invalid(&at, own, "segment[0] may not be empty"));
        return errors;
    }
    if !own.starts_with('/') {
        errors.push(FieldError::invalid(&at, own, "must start with a '/'"));
    }
    let mut characters = own.chars();
    characters.next();
    let steps = characters.as_str();
    let steps = steps.strip_suffix('/').unwrap_or(steps);
    for (index, step) in steps.split('/').enumerate() {
        if step.is_empty() {
            errors.push(FieldError::invalid(&at, own, format!("segment[{index}] may not be empty")));
            continue;
        }
        for fault in is_dns1123_subdomain(step) {
            errors.push(FieldError::invalid(&at, own, format!("segment[{index}]: {fault}")));
        }
    }
    errors
}
