//! Proxy selection, by the rules of Go's `http.ProxyFromEnvironment`.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use reqwest::Url;

use crate::{ErrorKind, TransportError};

/// The proxy settings. The default connects directly.
#[derive(Clone, Default)]
pub struct Proxies {
    http: Option<Result<Url, TransportError>>,
    https: Option<Result<Url, TransportError>>,
    exceptions: Vec<Exception>,
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, or their lower-case forms, through `variable`.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|value| !value.is_empty())
        };
        let proxy = |name| read(name).map(|value| parse_proxy(name, &value));
        let list = read("NO_PROXY").unwrap_or_default().to_lowercase();
        let mut exceptions = vec![Exception::Loopback];
        exceptions.extend(list.split(',').filter_map(|entry| Exception::parse(entry.trim())));
        Self { http: proxy("HTTP_PROXY"), https: proxy("HTTPS_PROXY"), exceptions }
    }

    /// Uses one proxy for every host, loopback included, like a kubeconfig's `proxy-url`.
    pub fn fixed(url: &str) -> Result<Self, TransportError> {
        let proxy = Some(Ok(parse_proxy("proxy-url", url)?));
        Ok(Self { http: proxy.clone(), https: proxy, exceptions: Vec::new() })
    }

    /// Returns the proxy for `target`. Its URL may contain a password.
    ///
    /// # Errors
    /// If the proxy that applies is invalid: the request must not bypass it.
    pub fn select(&self, target: &Url) -> Result<Option<Url>, TransportError> {
        let proxy = if target.scheme() == "https" { &self.https } else { &self.http };
        let Some(proxy) = proxy else { return Ok(None) };
        let host = target.host_str().unwrap_or_default().trim_matches(['[', ']']);
        if self.exceptions.iter().any(|exception| exception.matches(host, target.port_or_known_default())) {
            return Ok(None);
        }
        proxy.clone().map(Some)
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Proxies").finish_non_exhaustive()
    }
}

fn parse_proxy(setting: &str, value: &str) -> Result<Url, TransportError> {
    let invalid = || {
        TransportError::new(
            ErrorKind::InvalidProxy,
            format!("{setting} is not a valid http, https or socks5 URL"),
        )
    };
    let (scheme, rest) = value.split_once("://").unwrap_or(("http", value));
    let scheme = match scheme.to_lowercase().as_str() {
        "http" => "http",
        "https" => "https",
        // Go lets the proxy resolve names under both schemes.
        "socks5" | "socks5h" => "socks5h",
        _ => return Err(invalid()),
    };
    let url = Url::parse(&format!("{scheme}://{rest}")).ok();
    url.filter(|url| url.has_host() && url.as_str().parse::<http::Uri>().is_ok()).ok_or_else(invalid)
}

/// An entry of `NO_PROXY`: hosts that are reached directly. An entry without a port matches every port.
#[derive(Clone)]
enum Exception {
    All,
    Loopback,
    Range(IpNet),
    Address(IpAddr, Option<u16>),
    /// A domain and its subdomains; with a leading dot, only the subdomains.
    Domain(String, Option<u16>),
}

impl Exception {
    fn parse(entry: &str) -> Option<Self> {
        if entry == "*" {
            return Some(Self::All);
        }
        if let Ok(range) = entry.parse() {
            return Some(Self::Range(range));
        }

        let (host, port) = match entry.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
                let port = if port.is_empty() { None } else { Some(port.parse().ok()?) };
                (host.trim_matches(['[', ']']), port)
            }
            _ => (entry, None),
        };
        if let Ok(address) = host.parse::<IpAddr>() {
            return Some(Self::Address(address.to_canonical(), port));
        }
        let domain = if host.starts_with("*.") { &host[1..] } else { host };
        (!domain.is_empty()).then(|| Self::Domain(domain.to_owned(), port))
    }

    fn matches(&self, host: &str, port: Option<u16>) -> bool {
        let port_matches = |wanted: &Option<u16>| wanted.is_none() || *wanted == port;
        match (self, host.parse::<IpAddr>().ok().map(|address| address.to_canonical())) {
            (Self::All, _) => true,
            (Self::Loopback, address) => address.map_or(host == "localhost", |address| address.is_loopback()),
            (Self::Range(range), Some(address)) => range.contains(&address),
            (Self::Address(wanted, port), Some(address)) => *wanted == address && port_matches(port),
            (Self::Domain(domain, port), None) => host.strip_suffix(domain).is_some_and(|rest| {
                port_matches(port) && (domain.starts_with('.') || rest.is_empty() || rest.ends_with('.'))
            }),
            _ => false,
        }
    }
}
