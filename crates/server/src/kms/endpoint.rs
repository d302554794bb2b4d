//! Finds the socket that the `endpoint` of a KMS provider names.

/// Returns the percent-decoded path of a `unix:` URL.
///
/// The path `/@NAME` means the socket `NAME` in Linux's abstract namespace, and is returned as `@NAME`.
pub fn socket_name(endpoint: &str) -> Result<String, String> {
    if endpoint.is_empty() {
        return Err("remote KMS provider can't use empty string as endpoint".to_owned());
    }
    let (scheme, rest) = endpoint.split_once(':').unwrap_or(("", endpoint));
    if !scheme.eq_ignore_ascii_case("unix") {
        return Err(format!("unsupported scheme {scheme:?} for remote KMS provider"));
    }

    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let path = match rest.strip_prefix("//") {
        Some(authority) => authority.find('/').map_or("", |start| &authority[start..]),
        // `unix:name` has no path.
        None if !rest.starts_with('/') => "",
        None => rest,
    };
    let path = percent_decoded(path);
    Ok(path
        .strip_prefix('/')
        .filter(|name| name.starts_with('@'))
        .map_or_else(|| path.clone(), str::to_owned))
}

fn percent_decoded(path: &str) -> String {
    percent_encoding::percent_decode_str(path).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cases of upstream's TestParseEndpoint, and further URLs that Go accepts.
    #[test]
    fn test_parse_endpoint() {
        let check = |endpoint: &str, expected: Result<&str, &str>| {
            let found = socket_name(endpoint);
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{endpoint}");
        };
        check("unix:///kms-socket.sock", Ok("/kms-socket.sock"));
        check("unix:///@kms-socket.sock", Ok("@kms-socket.sock"));
        check("unix:///a/@b", Ok("/a/@b"));
        check("UNIX:///a%20b.sock?x#y", Ok("/a b.sock"));
        check("unix://host/run/a.sock", Ok("/run/a.sock"));
        check("unix:/run/a.sock", Ok("/run/a.sock"));
        check("unix:///a%2", Ok("/a%2"));
        check("unix://host", Ok(""));
        check("unix:name", Ok(""));
        check("", Err("remote KMS provider can't use empty string as endpoint"));
        check("tcp://localhost:1234", Err("unsupported scheme \"tcp\" for remote KMS provider"));
    }
}
