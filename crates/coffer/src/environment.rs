//! The process environment, in the forms that the libraries take.

use std::collections::BTreeMap;

use coffer_http::Proxies;

/// Returns the environment variables whose name and value are valid UTF-8.
pub(crate) fn variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}

/// Returns the proxies that `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` configure.
pub(crate) fn proxies() -> Proxies {
    Proxies::from_variables(|name| std::env::var(name).ok())
}

/// Returns the kernel's host name in lower case, or `localhost` if it cannot be read.
pub(crate) fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_lowercase(),
    }
}
