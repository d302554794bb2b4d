//! URLs, read and written as Go's `net/url` does, with its messages.

use super::netip::read_address;
use super::quote::go_quote;

/// The maximum number of query parameters. A query with more reads as empty.
const MAXIMUM_PARAMETERS: usize = 10_000;

/// A URL, split into the same parts as Go's `url.URL`.
#[derive(Clone, Default)]
pub struct Url {
    /// The scheme in lower case, or "" if there is none.
    pub scheme: String,
    /// Host and port, unescaped.
    pub host: String,
    opaque: String,
    user: Option<(Vec<u8>, Option<Vec<u8>>)>,
    path: Vec<u8>,
    raw_path: String,
    query: String,
    force_query: bool,
    omit_host: bool,
    fragment: Vec<u8>,
    raw_fragment: String,
}

/// A part of a URL. Each has its own set of characters that must be escaped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Path,
    Host,
    Zone,
    User,
    Query,
    Fragment,
}

/// Checks that `text` is an absolute URL or an absolute path, like Go's `url.ParseRequestURI`.
pub fn is_request_uri(text: &str) -> Result<(), String> {
    read(text, true).map(drop).map_err(|why| format!("parse {}: {why}", go_quote(text)))
}

/// Decodes percent escapes like Go's `url.PathUnescape`. Returns `None` for a malformed escape. Invalid UTF-8 is
/// replaced.
pub fn path_unescape(escaped: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let well_formed = escaped.split('%').skip(1).all(is_escape);
    well_formed.then(|| percent_encoding::percent_decode_str(escaped).decode_utf8_lossy().into_owned())
}

impl Url {
    /// Parses an absolute or relative URL like Go's `url.Parse`, and with its messages.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut url = read(before, false).map_err(|why| format!("parse {}: {why}", go_quote(before)))?;
        if !fragment.is_empty() {
            url.fragment = unescape(fragment, Part::Fragment)
                .map_err(|why| format!("parse {}: {why}", go_quote(text)))?;
            if escape(&url.fragment, Part::Fragment) != fragment {
                url.raw_fragment = fragment.to_owned();
            }
        }
        Ok(url)
    }

    /// Returns the host without brackets, and the port, which is "" if there is none.
    pub fn host_and_port(&self) -> (&str, &str) {
        let mut host = &*self.host;
        let mut port = "";
        if let Some(colon) = host.rfind(':')
            && is_optional_port(&host[colon..])
        {
            port = &host[colon + 1..];
            host = &host[..colon];
        }
        let within = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        (within.unwrap_or(host), port)
    }

    /// The path, escaped.
    pub fn escaped_path(&self) -> String {
        escaped(&self.raw_path, &self.path, Part::Path)
    }

    /// The decoded path.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// The rest of a URL such as `mailto:x`, whose scheme no slash follows.
    pub fn opaque(&self) -> &str {
        &self.opaque
    }

    /// The decoded user name and password.
    pub fn user(&self) -> Option<(&[u8], Option<&[u8]>)> {
        self.user.as_ref().map(|(name, password)| (name.as_slice(), password.as_deref()))
    }

    /// The user name and password, escaped.
    pub fn userinfo(&self) -> String {
        let parts = self.user.iter().flat_map(|(name, password)| std::iter::once(name).chain(password));
        parts.map(|part| escape(part, Part::User)).collect::<Vec<_>>().join(":")
    }

    /// Replaces everything after the authority. `path` and `fragment` are not escaped yet.
    pub fn with_resource(self, opaque: String, path: Vec<u8>, query: String, fragment: Vec<u8>) -> Self {
        let Self { scheme, host, user, .. } = self;
        Self { scheme, host, user, opaque, path, query, fragment, ..Self::default() }
    }

    /// The query as it was written, without the question mark.
    pub fn raw_query(&self) -> &str {
        &self.query
    }

    /// The decoded fragment.
    pub fn fragment(&self) -> &[u8] {
        &self.fragment
    }

    /// The query's values by key, in the order of the keys' first values.
    pub fn query(&self) -> Vec<(String, Vec<String>)> {
        let mut found: Vec<(String, Vec<String>)> = Vec::new();
        if MAXIMUM_PARAMETERS < self.query.matches('&').count() + 1 {
            return found;
        }
        let mut index_by_key = std::collections::HashMap::new();
        for parameter in self.query.split('&') {
            if parameter.is_empty() || parameter.contains(';') {
                continue;
            }
            let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let (Ok(key), Ok(value)) = (unescape(key, Part::Query), unescape(value, Part::Query)) else {
                continue;
            };
            let key = text(&key);
            let value = text(&value);
            let index = *index_by_key.entry(key.clone()).or_insert_with(|| {
                found.push((key, Vec::new()));
                found.len() - 1
            });
            found[index].1.push(value);
        }
        found
    }
}

/// Formats the whole URL like Go's `URL.String`.
impl std::fmt::Display for Url {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut written = String::new();
        if !self.scheme.is_empty() {
            written.push_str(&self.scheme);
            written.push(':');
        }

        // An opaque URL, such as `mailto:x`, has neither host nor path. `omit_host` keeps `file:/x` without `//`.
        if self.opaque.is_empty() {
            let hidden = self.omit_host && self.host.is_empty() && self.user.is_none();
            let authority = !self.scheme.is_empty() || !self.host.is_empty() || self.user.is_some();
            if authority && !hidden {
                if !self.host.is_empty() || !self.path.is_empty() || self.user.is_some() {
                    written.push_str("//");
                }
                if self.user.is_some() {
                    written.push_str(&self.userinfo());
                    written.push('@');
                }
                written.push_str(&escape(self.host.as_bytes(), Part::Host));
            }

            let path = self.escaped_path();
            if !path.is_empty() && !path.starts_with('/') && !self.host.is_empty() {
                written.push('/');
            }
            // A colon in the first segment of a relative path would be read as the end of a scheme.
            if written.is_empty() && path.split('/').next().is_some_and(|first| first.contains(':')) {
                written.push_str("./");
            }
            written.push_str(&path);
        } else {
            written.push_str(&self.opaque);
        }

        // `force_query` keeps the `?` of an empty query.
        if self.force_query || !self.query.is_empty() {
            written.push('?');
            written.push_str(&self.query);
        }
        if !self.fragment.is_empty() {
            written.push('#');
            written.push_str(&escaped(&self.raw_fragment, &self.fragment, Part::Fragment));
        }
        formatter.write_str(&written)
    }
}

/// Converts bytes to a string, lossily. Go's strings can hold any bytes.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Parses a URL without its fragment. With `request`, only an absolute URL or an absolute path is accepted.
fn read(whole: &str, request: bool) -> Result<Url, String> {
    if whole.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    if whole.is_empty() && request {
        return Err("empty url".to_owned());
    }
    let mut url = Url::default();
    if whole == "*" {
        url.path = b"*".to_vec();
        return Ok(url);
    }

    // Split off the scheme and the query. `force_query` remembers a `?` with nothing after it.
    let (scheme, mut rest) = split_scheme(whole)?;
    url.scheme = scheme.to_ascii_lowercase();
    if rest.ends_with('?') && rest.matches('?').count() == 1 {
        url.force_query = true;
        rest = &rest[..rest.len() - 1];
    } else if let Some((before, query)) = rest.split_once('?') {
        url.query = query.to_owned();
        rest = before;
    }

    // Without a leading slash, the rest is opaque after a scheme, and otherwise a relative path.
    if !rest.starts_with('/') {
        if !url.scheme.is_empty() {
            url.opaque = rest.to_owned();
            return Ok(url);
        }
        if request {
            return Err("invalid URI for request".to_owned());
        }
        if rest.split('/').next().is_some_and(|first| first.contains(':')) {
            return Err("first path segment in URL cannot contain colon".to_owned());
        }
    }

    // Read the user and the host after `//`. `omit_host` remembers a URL such as `file:/x`, which has no `//`.
    let has_authority = !url.scheme.is_empty() || !request && !rest.starts_with("///");
    if let Some(authority) = rest.strip_prefix("//").filter(|_| has_authority) {
        let end = authority.find('/').unwrap_or(authority.len());
        rest = &authority[end..];
        read_authority(&mut url, &authority[..end])?;
    } else if !url.scheme.is_empty() && rest.starts_with('/') {
        url.omit_host = true;
    }

    // Decode the path, and keep its original spelling only if escaping it again would give another.
    url.path = unescape(rest, Part::Path)?;
    if escape(&url.path, Part::Path) != rest {
        url.raw_path = rest.to_owned();
    }
    Ok(url)
}

fn split_scheme(whole: &str) -> Result<(&str, &str), String> {
    for (index, byte) in whole.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if index > 0 => {}
            b':' if index == 0 => return Err("missing protocol scheme".to_owned()),
            b':' => return Ok((&whole[..index], &whole[index + 1..])),
            _ => break,
        }
    }
    Ok(("", whole))
}

fn read_authority(url: &mut Url, authority: &str) -> Result<(), String> {
    let (user, host) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        None => (None, authority),
    };
    url.host = read_host(&url.scheme, host)?;

    let Some(user) = user else { return Ok(()) };
    let allowed =
        |character: char| character.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(character);
    if !user.chars().all(allowed) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    let (name, password) = match user.split_once(':') {
        Some((name, password)) => (name, Some(password)),
        None => (user, None),
    };
    let name = unescape(name, Part::User)?;
    let password = password.map(|password| unescape(password, Part::User)).transpose()?;
    url.user = Some((name, password));
    Ok(())
}

/// Validates and unescapes the `host:port` of a URL, with the errors of Go's `url.Parse`.
fn read_host(scheme: &str, host: &str) -> Result<String, String> {
    let bad_port = |port: &str| format!("invalid port {} after host", go_quote(port));
    match host.rfind('[') {
        // An IPv6 address in brackets, with an optional zone.
        Some(0) => {
            let end = host.rfind(']').ok_or("missing ']' in host")?;
            let port = &host[end + 1..];
            if !is_optional_port(port) {
                return Err(bad_port(port));
            }

            let name = &host[1..end];
            let unescaped = match name.find("%25") {
                Some(zone) => {
                    let mut whole = unescape(&name[..zone], Part::Host)?;
                    whole.extend(unescape(&name[zone..], Part::Zone)?);
                    whole
                }
                None => unescape(name, Part::Host)?,
            };
            let name = text(&unescaped);
            let read = read_address(&name).map_err(|why| format!("invalid host: {why}"))?;
            if read.address.is_ipv4() {
                return Err("invalid IP-literal".to_owned());
            }
            Ok(format!("[{name}]{port}"))
        }
        Some(_) => Err("invalid IP-literal".to_owned()),
        // A name or an IPv4 address. The port starts at the first colon for HTTP, and at the last for other schemes.
        None => {
            if let Some(first) = host.find(':') {
                let strict = matches!(scheme, "http" | "https");
                let colon = if strict { first } else { host.rfind(':').unwrap_or(first) };
                if !is_optional_port(&host[colon..]) {
                    return Err(bad_port(&host[colon..]));
                }
            }
            Ok(text(&unescape(host, Part::Host)?))
        }
    }
}

fn is_optional_port(port: &str) -> bool {
    port.is_empty()
        || port.strip_prefix(':').is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

fn is_escaped(byte: u8, part: Part) -> bool {
    let kept = byte.is_ascii_alphanumeric()
        || b"-_.~".contains(&byte)
        || match part {
            Part::Host | Part::Zone => b"!$&'()*+,;=:[]<>\"".contains(&byte),
            Part::Path => b"$&+,/:;=@".contains(&byte),
            Part::User => b"$&+,;=".contains(&byte),
            Part::Query => false,
            Part::Fragment => b"$&+,/:;=?@!()*".contains(&byte),
        };
    !kept
}

fn escape(bytes: &[u8], part: Part) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for byte in bytes {
        if is_escaped(*byte, part) {
            escaped.push_str(percent_encoding::percent_encode_byte(*byte));
        } else {
            escaped.push(char::from(*byte));
        }
    }
    escaped
}

/// Returns `raw` if it is a valid encoding of `bytes`, and otherwise the default encoding.
fn escaped(raw: &str, bytes: &[u8], part: Part) -> String {
    let valid = |byte: u8| b"!$&'()*+,;=:@[]%".contains(&byte) || !is_escaped(byte, part);
    if !raw.is_empty() && raw.bytes().all(valid) && unescape(raw, part).as_deref() == Ok(bytes) {
        return raw.to_owned();
    }
    if bytes == b"*" && part == Part::Path {
        return "*".to_owned();
    }
    escape(bytes, part)
}

/// Decodes the percent escapes in one `part` of a URL, with the rules and errors of Go's `net/url`.
fn unescape(escaped: &str, part: Part) -> Result<Vec<u8>, String> {
    let bytes = escaped.as_bytes();
    let invalid_escape = |bytes: &[u8]| format!("invalid URL escape {}", go_quote(&text(bytes)));
    let mut unescaped = Vec::with_capacity(bytes.len());
    let mut index = 0;
    while index < bytes.len() {
        match bytes[index] {
            b'%' => {
                let escape = &bytes[index..(index + 3).min(bytes.len())];
                let value = match escape {
                    [_, high, low] => digit(*high).zip(digit(*low)).map(|(high, low)| high << 4 | low),
                    _ => None,
                };
                let value = value.ok_or_else(|| invalid_escape(escape))?;

                // A host may escape only `%` and non-ASCII bytes, and a zone only `%`, a space and what a host may
                // contain.
                let percent = escape == b"%25";
                if part == Part::Host && value < 0x80 && !percent {
                    return Err(invalid_escape(escape));
                }
                if part == Part::Zone && !percent && value != b' ' && is_escaped(value, Part::Host) {
                    return Err(invalid_escape(escape));
                }
                unescaped.push(value);
                index += 3;
                continue;
            }
            b'+' if part == Part::Query => unescaped.push(b' '),
            byte => {
                if matches!(part, Part::Host | Part::Zone) && byte < 0x80 && is_escaped(byte, part) {
                    let shown = go_quote(&char::from(byte).to_string());
                    return Err(format!("invalid character {shown} in host name"));
                }
                unescaped.push(byte);
            }
        }
        index += 1;
    }
    Ok(unescaped)
}

fn digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).map(|digit| digit as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_go() {
        let check = |url: &str, expected: Result<&str, &str>| {
            let expected =
                expected.map(str::to_owned).map_err(|text| format!("parse {}: {text}", go_quote(url)));
            assert_eq!(Url::parse(url).map(|url| url.scheme), expected);
        };
        check("unix:///a", Ok("unix"));
        check("UNIX:///@a", Ok("unix"));
        check("http://x:80/p?q#f", Ok("http"));
        check("a b", Ok(""));
        check("mailto:x", Ok("mailto"));
        check("*", Ok(""));
        check("///a", Ok(""));
        check("unix://u:p@h", Ok("unix"));
        check("unix://[::1]:80", Ok("unix"));
        check("unix:///a\u{1}b", Err("net/url: invalid control character in URL"));
        check(":foo", Err("missing protocol scheme"));
        check("1a:b", Err("first path segment in URL cannot contain colon"));
        check("%zz", Err("invalid URL escape \"%zz\""));
        check("unix:///%zz", Err("invalid URL escape \"%zz\""));
        check("unix:///%", Err("invalid URL escape \"%\""));
        check("unix:///a#%g", Err("invalid URL escape \"%g\""));
        check("unix://%41", Err("invalid URL escape \"%41\""));
        check("unix://a b", Err("invalid character \" \" in host name"));
        check("unix://h:x", Err("invalid port \":x\" after host"));
        check("unix://[::1", Err("missing ']' in host"));
        check("unix://a b@h", Err("net/url: invalid userinfo"));
    }
}
