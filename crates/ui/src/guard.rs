//! Decides which requests are served, and sets the headers that confine the pages.
//!
//! - Every report needs the token, 128 random bits that are valid until the process ends. The page removes it from the
//!   address bar, keeps it in the local storage of that port, and sends it in a header. There is no cookie.
//! - Other `Host` and `Origin` values, methods other than GET, and more than 64 KiB of headers are rejected. The
//!   console serves 256 connections at once.
//! - The Content Security Policy allows only the embedded files, and forbids inline code, frames and the parsing of
//!   markup from strings. Nothing is cached.

use std::io;
use std::net::SocketAddr;

use coffer_runtime::serve::Reply;
use coffer_types::random::Random;
use http::header::{ALLOW, AUTHORIZATION, HOST, ORIGIN};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use subtle::ConstantTimeEq as _;

/// The limit on the size of a request's target and headers. It is generous, because browsers add the cookies of all
/// other loopback ports.
const HEAD_LIMIT: usize = 64 * 1024;

/// The Content Security Policy. It requires Trusted Types and allows no policy for them, so the browser rejects
/// every assignment that parses markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(crate) struct Guard {
    address: SocketAddr,
    /// The accepted values of `Host`. Any other name may have been rebound to loopback by a web page.
    hosts: [String; 2],
    token: String,
}

impl Guard {
    pub(crate) fn new(address: SocketAddr, random: &dyn Random) -> io::Result<Self> {
        if !address.ip().is_loopback() {
            return Err(io::Error::other(format!("{address} is not a loopback address")));
        }
        let mut bytes = [0_u8; 16];
        random.fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
        // Browsers omit the default port.
        let hosts = [address.to_string(), format!("localhost:{}", address.port())]
            .map(|host| host.strip_suffix(":80").unwrap_or(&host).to_owned());
        Ok(Self { address, hosts, token: format!("{:032x}", u128::from_le_bytes(bytes)) })
    }

    pub(crate) fn link(&self, page: &str) -> String {
        let separator = if page.contains('?') { '&' } else { '?' };
        format!("http://{}/#{page}{separator}token={}", self.address, self.token)
    }

    /// Rejects a request that is too large, names another host, comes from another origin, or is no GET.
    pub(crate) fn admit<B>(&self, request: &Request<B>) -> Result<(), StatusCode> {
        let headers = request.headers();
        let size: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if HEAD_LIMIT < size + request.uri().to_string().len() {
            return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        }

        let hosts = Vec::from_iter(headers.get_all(HOST).iter().map(HeaderValue::as_bytes));
        let is_own = |host: &[u8]| self.hosts.iter().any(|own| own.as_bytes().eq_ignore_ascii_case(host));
        if !matches!(hosts.as_slice(), [host] if is_own(host)) || request.uri().authority().is_some() {
            return Err(StatusCode::MISDIRECTED_REQUEST);
        }

        let mut origins = headers.get_all(ORIGIN).iter();
        if !origins.all(|origin| origin.as_bytes().strip_prefix(b"http://").is_some_and(is_own)) {
            return Err(StatusCode::FORBIDDEN);
        }

        if request.method() == Method::GET { Ok(()) } else { Err(StatusCode::METHOD_NOT_ALLOWED) }
    }

    /// Checks the bearer token. It travels in a header, because a cookie would also be sent to every other loopback
    /// port.
    pub(crate) fn authenticate(&self, headers: &HeaderMap) -> Result<(), StatusCode> {
        let offered = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        let matches = offered.is_some_and(|offered| offered.ct_eq(self.token.as_bytes()).into());
        if matches { Ok(()) } else { Err(StatusCode::UNAUTHORIZED) }
    }
}

/// Adds the security headers to `reply`, and the header that its status requires, if any.
pub(crate) fn confine(mut reply: Reply) -> Reply {
    let required = match reply.status() {
        StatusCode::METHOD_NOT_ALLOWED => Some((ALLOW, "GET")),
        StatusCode::UNAUTHORIZED => Some((http::header::WWW_AUTHENTICATE, "Bearer")),
        _ => None,
    };
    let headers = reply.headers_mut();
    headers.extend(required.map(|(name, value)| (name, HeaderValue::from_static(value))));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    reply
}
