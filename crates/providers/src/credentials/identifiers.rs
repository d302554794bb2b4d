//! Checks of identifiers and addresses before they go into a request.

use http::Uri;

use super::oauth::is_host_label;

/// Whether `text` is a UUID with its four hyphens.
pub(crate) fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

/// The lower-case host of an HTTPS address, unless it has user information or an unusual host name.
pub(crate) fn https_host(url: &str) -> Option<String> {
    let uri =
        url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("https") && !url.contains('@'))?;
    uri.host().filter(|host| host.split('.').all(is_host_label)).map(str::to_ascii_lowercase)
}
