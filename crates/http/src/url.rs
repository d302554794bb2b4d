//! URLs of requests, redirects and error messages.

use http::Uri;
use reqwest::Url;

use crate::{Answer, TransportError};

/// Removes the user, password, query and fragment from a URL, which need not be valid.
pub fn redact_url(url: &str) -> String {
    let scheme = url.find("://").filter(|end| url[..*end].bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let (scheme, rest) = url.split_at(scheme.map_or(0, |end| end + 3));
    // A password may contain an unescaped `/` or `?`, and a query an `@`: keep only what is neither.
    let start = rest.rfind('@').map_or(0, |at| at + 1);
    let end = rest.find(['?', '#']).unwrap_or(rest.len());
    format!("{scheme}{}", rest.get(start..end).unwrap_or("[redacted]"))
}

/// Parses the URL of a request without changing the resource that it names.
///
/// The URL parser resolves `..` segments, even escaped ones, and reads `\` as `/`. A name from a
/// manifest could use either to leave the path that it was appended to.
pub fn request_url(url: &str) -> Result<Url, TransportError> {
    const DOTS: [&str; 6] = [".", "%2e", "..", ".%2e", "%2e.", "%2e%2e"];
    let mut segments = url.split('?').next().unwrap_or_default().split('/');
    if segments.any(|segment| DOTS.iter().any(|dots| segment.eq_ignore_ascii_case(dots))) {
        return Err(TransportError::invalid("the URL path has a \".\" or \"..\" segment"));
    }
    Url::parse(&url.replace('\\', "%5C"))
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| TransportError::invalid("the URL is not a valid http or https URL"))
}

impl Answer {
    /// Returns the target if this response to a request for `from` is a redirect.
    ///
    /// # Errors
    /// If the location is missing or invalid, or leads from HTTPS to HTTP.
    pub fn redirect(&self, from: &Uri) -> Result<Option<Uri>, TransportError> {
        if !matches!(self.status, 301..=303 | 307 | 308) {
            return Ok(None);
        }
        let invalid = || TransportError::invalid("the redirect has no valid location");
        let location = self.headers.get(http::header::LOCATION).and_then(|value| value.to_str().ok());
        let from = request_url(&from.to_string())?;
        let target = from.join(location.ok_or_else(invalid)?).map_err(|_| invalid())?;
        match (from.scheme(), target.scheme()) {
            ("https", "http") => Err(TransportError::invalid("redirect would cause protocol downgrade")),
            (_, "http" | "https") => target.as_str().parse().map(Some).map_err(|_| invalid()),
            _ => Err(invalid()),
        }
    }
}
