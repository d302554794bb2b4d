//! Building requests.

use coffer_types::SecretBytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde_json::Value as Json;

use crate::contract::{Cause, Result, config};
use crate::https::escape;

/// A request. An invalid part is reported when it is sent.
#[derive(Clone)]
#[must_use]
pub struct Request {
    method: Method,
    url: String,
    /// The string that errors show instead of the URL.
    label: Option<String>,
    invalid_header: Option<String>,
    pub(super) headers: HeaderMap,
    pub(super) body: SecretBytes,
    pub(super) repeat: Repeat,
    pub(super) redirect: Redirect,
}

/// After which transient failures a request is sent again.
#[derive(Clone, Copy)]
pub(super) enum Repeat {
    Never,
    IfUnexecuted,
    Always,
}

/// Which redirect a request follows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Redirect {
    Never,
    SameOrigin,
    AnyOrigin,
}

impl Request {
    /// Starts a request. Escape names in `url` with [`crate::https::segment`].
    pub fn new(method: Method, url: impl Into<String>) -> Self {
        Self {
            repeat: if method.is_safe() { Repeat::Always } else { Repeat::IfUnexecuted },
            method,
            url: url.into(),
            label: None,
            invalid_header: None,
            headers: HeaderMap::new(),
            body: Vec::new().into(),
            redirect: Redirect::Never,
        }
    }

    /// Starts a GET request.
    pub fn get(url: impl Into<String>) -> Self {
        Self::new(Method::GET, url)
    }

    /// Starts a POST request.
    pub fn post(url: impl Into<String>) -> Self {
        Self::new(Method::POST, url)
    }

    /// Appends a query parameter, escaping it.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        self.url.push_str(&format!("{separator}{}={}", escape(name), escape(value)));
        self
    }

    /// Sets a header.
    pub fn header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.set_header(name, value.as_ref(), false)
    }

    /// Sets a header that holds a credential.
    pub(crate) fn secret_header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.set_header(name, value.as_ref(), true)
    }

    /// Sets `Authorization: Bearer`.
    pub fn bearer(self, token: &SecretBytes) -> Self {
        self.secret_header("authorization", [b"Bearer ", token.expose()].concat())
    }

    /// Sets the body.
    pub fn body(self, body: impl Into<SecretBytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Sets a JSON body and its content type.
    pub fn json(self, body: &Json) -> Self {
        self.header("content-type", "application/json").body(body.to_string())
    }

    /// Sets a form body and its content type.
    pub fn form(self, fields: &[(&str, &str)]) -> Self {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.header("content-type", "application/x-www-form-urlencoded").body(body)
    }

    /// Allows retries after any transient failure, or forbids all retries. By default, read methods such as GET are
    /// retried, and others only if the server did not execute them.
    pub fn idempotent(self, idempotent: bool) -> Self {
        Self { repeat: if idempotent { Repeat::Always } else { Repeat::Never }, ..self }
    }

    /// Sets whether a second execution would do harm. If so, the request is retried only if it was not executed.
    pub(crate) fn execute_once(self, once: bool) -> Self {
        Self { repeat: if once { Repeat::IfUnexecuted } else { Repeat::Always }, ..self }
    }

    /// Follows one redirect with the same method, credentials and body, but never from HTTPS to HTTP.
    pub fn follow_redirect(self) -> Self {
        Self { redirect: Redirect::AnyOrigin, ..self }
    }

    /// Follows one redirect to the same scheme, host and port. Any other redirect is an error.
    pub(crate) fn follow_redirect_within_origin(self) -> Self {
        Self { redirect: Redirect::SameOrigin, ..self }
    }

    /// Shows `label` in errors instead of a URL whose path may contain secrets.
    pub fn label(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// The equivalent `http` request, for signing. `From` converts it back.
    pub fn build(&self) -> Result<http::Request<Vec<u8>>> {
        if let Some(name) = &self.invalid_header {
            return Err(config(format!("invalid name or value of the header {name:?}")));
        }
        let mut request = http::Request::new(self.body.expose().to_vec());
        *request.uri_mut() = self
            .url
            .parse()
            .map_err(|error| config(format!("invalid request URL: {error}")).caused_by(Cause::InvalidUrl))?;
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }

    pub(super) fn describe(&self) -> String {
        let target = self.label.clone().unwrap_or_else(|| coffer_http::redact_url(&self.url));
        format!("{} {target}", self.method)
    }

    fn set_header(mut self, name: &str, value: &[u8], sensitive: bool) -> Self {
        if let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value)) {
            value.set_sensitive(sensitive);
            // A map holds at most 32,768 headers.
            if self.headers.try_insert(name, value).is_ok() {
                return self;
            }
        }
        self.invalid_header = Some(name.to_owned());
        self
    }
}

impl From<http::Request<Vec<u8>>> for Request {
    fn from(request: http::Request<Vec<u8>>) -> Self {
        let (parts, body) = request.into_parts();
        Self { headers: parts.headers, ..Self::new(parts.method, parts.uri.to_string()) }.body(body)
    }
}
