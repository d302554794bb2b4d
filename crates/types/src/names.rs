//! Validation of names, labels and keys, with upstream's rules and messages.
//!
//! Each rule returns one message per violation, so an empty list means that the value is valid. A [`PathSegment`]
//! is a name that is known to be safe as one element of a path or storage key.

use std::fmt;

/// The message for a string that is not an IP address.
pub(crate) const BAD_ADDRESS: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

/// Longest DNS label, in bytes.
pub(crate) const DNS_LABEL_LIMIT: usize = 63;
/// Longest DNS subdomain, and longest key of a Secret or ConfigMap, in bytes.
pub(crate) const DNS_SUBDOMAIN_LIMIT: usize = 253;
/// Longest name part of a label key, and longest label value, in bytes.
pub(crate) const LABEL_LIMIT: usize = 63;

/// A function that returns the violations of an object's name. The flag marks a `generateName` prefix, to which a
/// suffix will be appended.
pub(crate) type NameRule = fn(&str, bool) -> Vec<String>;

/// A name that is safe as one element of a path: not empty, not `.` or `..`, no `/`, `%` or NUL.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PathSegment(String);

impl PathSegment {
    /// Accepts `name` if it is safe as a path segment, and otherwise returns its violations.
    pub fn parse(name: &str) -> Result<Self, Vec<String>> {
        let mut violations = is_path_segment(name);
        if name.is_empty() {
            violations.push("must be non-empty".to_owned());
        }
        if name.contains('\0') {
            violations.push("may not contain '\\x00'".to_owned());
        }
        if violations.is_empty() { Ok(Self(name.to_owned())) } else { Err(violations) }
    }

    /// Returns the segment as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PathSegment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// [`NameRule`] of most kinds: a DNS subdomain.
pub fn dns_subdomain(name: &str, prefix: bool) -> Vec<String> {
    is_dns1123_subdomain(&masked(name, prefix))
}

/// [`NameRule`] of namespaces: a DNS label.
pub fn dns_label(name: &str, prefix: bool) -> Vec<String> {
    is_dns1123_label(&masked(name, prefix))
}

/// A [`NameRule`]: a DNS label that begins with a letter.
pub fn dns1035_label(name: &str, prefix: bool) -> Vec<String> {
    is_dns1035_label(&masked(name, prefix))
}

/// [`NameRule`] of roles and bindings: any path segment.
pub fn path_segment(name: &str, _prefix: bool) -> Vec<String> {
    is_path_segment(name)
}

/// Returns the violations of the name rule that applies to every kind: a name must be a valid segment of a URL path,
/// and a `generateName` prefix the beginning of one.
pub(crate) fn path_segment_or_prefix(name: &str, prefix: bool) -> Vec<String> {
    if prefix { path_segment_characters(name) } else { is_path_segment(name) }
}

/// Returns the name to validate. A prefix may end in a dash, so upstream replaces its last two characters with a
/// letter.
fn masked(name: &str, prefix: bool) -> String {
    match name.strip_suffix('-') {
        Some(rest) if prefix && !rest.is_empty() => {
            let mut rest: Vec<char> = rest.chars().collect();
            rest.pop();
            rest.into_iter().chain(['a']).collect()
        }
        _ => name.to_owned(),
    }
}

const DNS_LABEL_FORMAT: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const DNS_SUBDOMAIN_FORMAT: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*";

/// Returns the reasons that `value` is not a lower-case DNS label (RFC 1123).
pub fn is_dns1123_label(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.len() > DNS_LABEL_LIMIT {
        violations.push(max_characters(DNS_LABEL_LIMIT));
    }
    if !matches_dns_label(value) {
        violations.push(if matches_dns_subdomain(value) {
            "must not contain dots".to_owned()
        } else {
            regex_error(
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', \
                 and must start and end with an alphanumeric character",
                DNS_LABEL_FORMAT,
                &["my-name", "123-abc"],
            )
        });
    }
    violations
}

/// Returns the reasons that `value` is not a DNS subdomain: lower-case labels joined by dots (RFC 1123).
pub fn is_dns1123_subdomain(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.len() > DNS_SUBDOMAIN_LIMIT {
        violations.push(max_characters(DNS_SUBDOMAIN_LIMIT));
    }
    violations.extend(subdomain_form(value));
    violations
}

/// Returns the reasons that `value` is not a DNS label that begins with a letter (RFC 1035).
pub fn is_dns1035_label(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.len() > DNS_LABEL_LIMIT {
        violations.push(max_characters(DNS_LABEL_LIMIT));
    }
    if !(matches_dns_label(value) && value.starts_with(|first: char| first.is_ascii_lowercase())) {
        violations.push(regex_error(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', \
             start with an alphabetic character, and end with an alphanumeric character",
            "[a-z]([-a-z0-9]*[a-z0-9])?",
            &["my-name", "abc-123"],
        ));
    }
    violations
}

const LABEL_KEY_FORMAT: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
const LABEL_KEY_TEXT: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end \
                              with an alphanumeric character";

/// Returns the reasons that `value` is not of the form `[prefix/]name`, which label keys, lower-cased annotation
/// keys, finalizers and condition types must have.
pub fn is_qualified_name(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let examples = ["MyName", "my.name", "123-abc"];
    let name = match value.split('/').collect::<Vec<_>>().as_slice() {
        [name] => *name,
        [prefix, name] => {
            if prefix.is_empty() {
                violations.push("prefix part must be non-empty".to_owned());
            } else {
                if prefix.len() > DNS_SUBDOMAIN_LIMIT {
                    violations.push(format!("prefix part {}", max_bytes(DNS_SUBDOMAIN_LIMIT)));
                }
                violations.extend(subdomain_form(prefix).map(|violation| format!("prefix part {violation}")));
            }
            *name
        }
        _ => {
            return vec![format!(
                "a valid label key {} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
                regex_error(LABEL_KEY_TEXT, LABEL_KEY_FORMAT, &examples)
            )];
        }
    };

    if name.is_empty() {
        violations.push("name part must be non-empty".to_owned());
    } else if name.len() > LABEL_LIMIT {
        violations.push(format!("name part {}", max_bytes(LABEL_LIMIT)));
    }
    if !matches_label(name) {
        violations.push(format!("name part {}", regex_error(LABEL_KEY_TEXT, LABEL_KEY_FORMAT, &examples)));
    }
    violations
}

/// Returns the reasons that `value` is not a valid label value. The empty string is valid.
pub fn is_label_value(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.len() > LABEL_LIMIT {
        violations.push(max_bytes(LABEL_LIMIT));
    }
    if !(value.is_empty() || matches_label(value)) {
        violations.push(regex_error(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', \
             and must start and end with an alphanumeric character",
            "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?",
            &["MyValue", "my_value", "12345"],
        ));
    }
    violations
}

/// Returns the reasons that `value` is not a valid key of a Secret or ConfigMap, which may become a file name.
pub fn is_config_map_key(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.len() > DNS_SUBDOMAIN_LIMIT {
        violations.push(max_characters(DNS_SUBDOMAIN_LIMIT));
    }
    if value.is_empty() || !value.bytes().all(is_label_byte) {
        violations.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    violations.extend(directory_change(value));
    violations
}

/// Returns the reasons that `value` is not a valid name of an environment variable: printable ASCII without `=`.
pub(crate) fn is_environment_name(value: &str) -> Vec<String> {
    let mut violations = Vec::new();
    if value.is_empty() {
        violations.push("environment variable name must be non-empty".to_owned());
    }
    if !value.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=') {
        violations.push(
            "a valid environment variable name must consist only of printable ASCII characters other than '='"
                .to_owned(),
        );
    }
    violations
}

/// Returns the reasons that `value` is not a valid name of a port, such as `http`.
pub(crate) fn is_port_name(value: &str) -> Vec<String> {
    const PORT_NAME_LIMIT: usize = 15;
    let mut violations = Vec::new();
    if value.len() > PORT_NAME_LIMIT {
        violations.push(max_characters(PORT_NAME_LIMIT));
    }
    let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if value.is_empty() || !value.bytes().all(allowed) {
        violations.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned());
    }
    if !value.bytes().any(|byte| byte.is_ascii_lowercase()) {
        violations.push("must contain at least one letter (a-z)".to_owned());
    }
    if value.contains("--") {
        violations.push("must not contain consecutive hyphens".to_owned());
    }
    if value.starts_with('-') || value.ends_with('-') {
        violations.push("must not begin or end with a hyphen".to_owned());
    }
    violations
}

/// Returns the reasons that `name` cannot be one segment of a URL's path.
pub fn is_path_segment(name: &str) -> Vec<String> {
    match name {
        "." | ".." => vec![format!("may not be '{name}'")],
        _ => path_segment_characters(name),
    }
}

fn path_segment_characters(name: &str) -> Vec<String> {
    ["/", "%"]
        .iter()
        .filter(|character| name.contains(**character))
        .map(|character| format!("may not contain '{character}'"))
        .collect()
}

/// Returns upstream's message for a number outside the range from `low` to `high`.
pub(crate) fn range_error(low: i64, high: i64) -> String {
    format!("must be between {low} and {high}, inclusive")
}

/// Returns a violation if `port` is not between 1 and 65535.
pub(crate) fn is_port_number(port: i64) -> Vec<String> {
    if (1..=65_535).contains(&port) { Vec::new() } else { vec![range_error(1, 65_535)] }
}

fn max_characters(limit: usize) -> String {
    format!("must be no more than {limit} characters")
}

fn max_bytes(limit: usize) -> String {
    format!("must be no more than {limit} bytes")
}

/// Builds upstream's message for a value that does not match `pattern`.
pub(crate) fn regex_error(text: &str, pattern: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{text} (regex used for validation is '{pattern}')");
    }
    let examples: Vec<_> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{text} (e.g. {}regex used for validation is '{pattern}')", examples.join(" or "))
}

fn subdomain_form(value: &str) -> Option<String> {
    (!matches_dns_subdomain(value)).then(|| {
        regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', \
             and must start and end with an alphanumeric character",
            DNS_SUBDOMAIN_FORMAT,
            &["example.com"],
        )
    })
}

fn directory_change(value: &str) -> Option<String> {
    match value {
        "." | ".." => Some(format!("must not be '{value}'")),
        other if other.starts_with("..") => Some("must not start with '..'".to_owned()),
        _ => None,
    }
}

fn matches_dns_subdomain(value: &str) -> bool {
    value.split('.').all(matches_dns_label)
}

fn matches_dns_label(value: &str) -> bool {
    let alphanumeric = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9');
    let bytes = value.as_bytes();
    bytes.first().is_some_and(alphanumeric)
        && bytes.last().is_some_and(alphanumeric)
        && bytes.iter().all(|byte| alphanumeric(byte) || *byte == b'-')
}

fn matches_label(value: &str) -> bool {
    let bytes = value.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().copied().all(is_label_byte)
}

fn is_label_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' \
        or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation \
        is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
    const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and \
        must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation \
        is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
    const KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  \
        or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
    const QUALIFIED: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and \
        end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation \
        is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";

    #[track_caller]
    fn check(violations: Vec<String>, expected: &[&str]) {
        assert_eq!(violations, expected);
    }

    #[test]
    fn subdomains() {
        let check = |value: &str, expected: &[&str]| check(is_dns1123_subdomain(value), expected);
        for good in ["a", "0", "a.b", "a-b.c-d", "1.2", &"a".repeat(253)] {
            check(good, &[]);
        }
        for bad in ["", "A", "-a", "a-", ".", "a..b", "a.", ".a", "a_b", "a b", "ä", "a.-b", "a\n"] {
            check(bad, &[SUBDOMAIN]);
        }
        check(&"a".repeat(254), &["must be no more than 253 characters"]);
        check(&"A".repeat(254), &["must be no more than 253 characters", SUBDOMAIN]);
    }

    #[test]
    fn labels() {
        let check = |value: &str, expected: &[&str]| check(is_dns1123_label(value), expected);
        check("a", &[]);
        check(&"a".repeat(63), &[]);
        check(&"a".repeat(64), &["must be no more than 63 characters"]);
        check("a.b", &["must not contain dots"]);
        check("", &[LABEL]);
        check("a_b", &[LABEL]);
    }

    #[test]
    fn prefixes_may_end_in_a_dash() {
        check(dns_subdomain("a-", true), &[]);
        check(dns_subdomain("a-", false), &[SUBDOMAIN]);
        check(dns_subdomain("-", true), &[SUBDOMAIN]);
        check(dns_subdomain("ü-", true), &[]);
        check(path_segment_or_prefix("..", true), &[]);
        check(path_segment_or_prefix("..", false), &["may not be '..'"]);
        check(path_segment_or_prefix("a/b%", true), &["may not contain '/'", "may not contain '%'"]);
    }

    #[test]
    fn qualified_names() {
        let check = |value: &str, expected: &[&str]| check(is_qualified_name(value), expected);
        for good in ["a", "A.b_c-d", "x.y/z", "0", &"a".repeat(63), &format!("{}/a", "a".repeat(253))] {
            check(good, &[]);
        }
        check("", &["name part must be non-empty", QUALIFIED]);
        check("a b", &[QUALIFIED]);
        check(&"a".repeat(64), &["name part must be no more than 63 bytes"]);
        check("/a", &["prefix part must be non-empty"]);
        check("a/", &["name part must be non-empty", QUALIFIED]);
        check("A/a", &[&format!("prefix part {SUBDOMAIN}")]);
        check(&format!("{}/a", "a".repeat(254)), &["prefix part must be no more than 253 bytes"]);
        check(
            "a/b/c",
            &[
                "a valid label key must consist of alphanumeric characters, '-', '_' or '.', and must start and end \
               with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for \
               validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix \
               and '/' (e.g. 'example.com/MyName')",
            ],
        );
    }

    #[test]
    fn label_values() {
        let form = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', \
            and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', \
            regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
        let check = |value: &str, expected: &[&str]| check(is_label_value(value), expected);
        for good in ["", "a", "A_b.c-1", &"a".repeat(63)] {
            check(good, &[]);
        }
        check(&"a".repeat(64), &["must be no more than 63 bytes"]);
        check("-a", &[form]);
        check("a/b", &[form]);
        check(&"-".repeat(64), &["must be no more than 63 bytes", form]);
    }

    #[test]
    fn config_map_keys() {
        let check = |value: &str, expected: &[&str]| check(is_config_map_key(value), expected);
        for good in ["a", ".foo", "A_b-c.d", "-", &"a".repeat(253)] {
            check(good, &[]);
        }
        check("", &[KEY]);
        check("a/b", &[KEY]);
        check("a\n", &[KEY]);
        check(".", &["must not be '.'"]);
        check("..", &["must not be '..'"]);
        check("..data", &["must not start with '..'"]);
        check("../x", &[KEY, "must not start with '..'"]);
        check(&"a".repeat(254), &["must be no more than 253 characters"]);
    }

    #[test]
    fn ports_and_environment_names() {
        check(is_port_name("http"), &[]);
        check(is_port_name("a-1"), &[]);
        check(is_port_name(&"a".repeat(16)), &["must be no more than 15 characters"]);
        check(is_port_name("1"), &["must contain at least one letter (a-z)"]);
        check(
            is_port_name("a--b-"),
            &["must not contain consecutive hyphens", "must not begin or end with a hyphen"],
        );
        check(is_port_number(1), &[]);
        check(is_port_number(65_535), &[]);
        check(is_port_number(0), &["must be between 1 and 65535, inclusive"]);
        check(is_port_number(65_536), &["must be between 1 and 65535, inclusive"]);
        check(is_environment_name("1 a/b"), &[]);
        check(is_environment_name(""), &["environment variable name must be non-empty"]);
        let form = "a valid environment variable name must consist only of printable ASCII characters other than '='";
        check(is_environment_name("a=b"), &[form]);
        check(is_environment_name("ä"), &[form]);
    }

    /// CVE-2015-5305: a name with path parts must never reach the storage.
    #[test]
    fn names_with_path_parts_are_rejected() {
        let parts = ["..", ".", "/", "%", "\0"];
        let words = ["", "a", "kube-system", "registry", "secrets", "%2f", "%2e%2e", "../..", "x\0y", "//"];
        let mut hostile = std::collections::BTreeSet::new();
        for part in parts {
            for word in words {
                for name in [
                    format!("{part}/{word}"),
                    format!("{word}/{part}"),
                    format!("{word}%{part}"),
                    format!("{part}\0{word}"),
                    format!("/{word}{part}"),
                    format!("{word}{part}/../x"),
                ] {
                    hostile.insert(name);
                }
            }
        }
        hostile.extend(["", ".", "..", "\0", "%", "/"].map(str::to_owned));
        assert!(hostile.len() >= 200, "{}", hostile.len());

        for name in &hostile {
            assert!(PathSegment::parse(name).is_err(), "{name:?} passed as a path segment");
            assert!(!dns_subdomain(name, false).is_empty(), "{name:?} passed as a subdomain");
            assert!(!dns_label(name, false).is_empty(), "{name:?} passed as a label");
            assert!(!is_config_map_key(name).is_empty(), "{name:?} passed as a key");
        }
        assert_eq!(
            PathSegment::parse("system:node-1").map(|segment| segment.to_string()),
            Ok("system:node-1".into())
        );
    }
}
