//! Validates strings against a schema's `format`. An unknown format only causes a warning on the CRD.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use regex::Regex;

use crate::format_codes::pattern;

use coffer_types::codec::times;

use super::format_codes as codes;

/// Whether `text` is valid for `format`. Every string is valid for an unknown format.
pub(crate) fn holds(format: &str, text: &str) -> bool {
    match format {
        "byte" => is_base64(text),
        "date-time" | "datetime" => is_date_time(text),
        "date" => is_date(text),
        "duration" => is_duration(text),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.contains(':') && text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => is_cidr(text),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_uuid(text, format.as_bytes().get(4).copied()),
        "k8s-short-name" => coffer_types::names::is_dns1123_label(text).is_empty(),
        "k8s-long-name" => coffer_types::names::is_dns1123_subdomain(text).is_empty(),
        "bsonobjectid" => codes::is_object_id(text),
        "creditcard" => codes::is_credit_card(text),
        "email" => codes::is_email(text),
        "hexcolor" => codes::is_hex_color(text),
        "hostname" => codes::is_hostname(text),
        "isbn" => codes::is_isbn10(text) || codes::is_isbn13(text),
        "isbn10" => codes::is_isbn10(text),
        "isbn13" => codes::is_isbn13(text),
        "mac" => codes::is_mac(text),
        "rgbcolor" => codes::is_rgb_color(text),
        "ssn" => codes::is_ssn(text),
        "uri" => codes::is_uri(text),
        _ => true,
    }
}

/// The recognized string formats, with their hyphens removed.
const KNOWN: [&str; 26] = [
    "bsonobjectid",
    "uri",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "cidr",
    "mac",
    "uuid",
    "uuid3",
    "uuid4",
    "uuid5",
    "isbn",
    "isbn10",
    "isbn13",
    "creditcard",
    "ssn",
    "hexcolor",
    "rgbcolor",
    "byte",
    "password",
    "date",
    "duration",
    "datetime",
    "k8sshortname",
    "k8slongname",
];

/// Whether `format` is recognized for a schema of type `kind`.
pub(crate) fn is_known(format: &str, kind: &str) -> bool {
    match kind {
        "" | "string" => KNOWN.contains(&format.replace('-', "").as_str()),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    }
}

/// Whether `text` is non-empty, padded base64 in the standard alphabet.
fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/'))
}

fn is_date_time(text: &str) -> bool {
    // Upstream is more lenient, and also accepts a lowercase `t` and a comma before the fraction.
    // The server itself writes neither.
    times::parse_seconds(text).is_ok()
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && times::parse_seconds(&format!("{text}T00:00:00Z")).is_ok()
}

/// Whether `text` is one or more numbers with units, such as `1h30m` or `1 day`.
fn is_duration(text: &str) -> bool {
    const UNITS: [&str; 11] = ["ns", "us", "\u{b5}s", "ms", "s", "m", "h", "hr", "d", "w", "wk"];
    const UNIT_PREFIXES: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    static TERM: LazyLock<Regex> = LazyLock::new(|| pattern(r"([0-9]+)[\t\n\f\r ]*([A-Za-z\xb5]+)"));

    if coffer_types::go::duration::parse(text).is_ok() {
        return true;
    }
    // As upstream, one term with a known unit is enough, and the text around it is ignored.
    let mut has_known_unit = false;
    for (_, [number, unit]) in TERM.captures_iter(text).map(|term| term.extract()) {
        if number.parse::<i64>().is_err() {
            return false;
        }
        let unit = unit.to_ascii_lowercase();
        has_known_unit |=
            UNITS.contains(&&*unit) || UNIT_PREFIXES.iter().any(|prefix| unit.starts_with(prefix));
    }
    has_known_unit
}

fn is_cidr(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else { return false };
    let limit = match (address.parse::<Ipv4Addr>(), address.parse::<Ipv6Addr>()) {
        (Ok(_), _) => 32,
        (_, Ok(_)) => 128,
        _ => return false,
    };
    bits.bytes().all(|byte| byte.is_ascii_digit()) && bits.parse::<u16>().is_ok_and(|bits| bits <= limit)
}

fn is_uuid(text: &str, version: Option<u8>) -> bool {
    let digits: Vec<u8> = text.bytes().filter(|byte| *byte != b'-').collect();
    digits.len() == 32
        && digits.iter().all(u8::is_ascii_hexdigit)
        && version.is_none_or(|version| digits[12] == version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats() {
        let check = |format, text, expected| assert_eq!(holds(format, text), expected, "{format} {text}");
        check("byte", "YQ==", true);
        check("byte", "YQ=", false);
        check("byte", "Y===", false);
        check("byte", "_w==", false);
        check("byte", "", false);
        check("date-time", "2026-11-30T07:36:25Z", true);
        check("date-time", "2026-11-30T07:36:25.5+01:00", true);
        check("date-time", "2026-11-30", false);
        check("datetime", "2026-11-30T07:36:25Z", true);
        check("datetime", "soon", false);
        check("date", "2026-11-30", true);
        check("date", "2026-13-30", false);
        check("duration", "1h30m", true);
        check("duration", "1 day", true);
        check("duration", "5 minutes", true);
        check("duration", "2 Weeks, 1 eon", true);
        check("duration", "99999999999999999999 days", false);
        check("duration", "1x", false);
        check("duration", "", false);
        check("ipv4", "10.0.0.1", true);
        check("ipv4", "10.0.0.256", false);
        check("ipv6", "::1", true);
        check("cidr", "10.0.0.0/8", true);
        check("cidr", "10.0.0.0/33", false);
        check("uuid", "11111111-2222-3333-4444-555555555555", true);
        check("uuid4", "11111111-2222-3333-4444-555555555555", false);
        check("uuid3", "11111111-2222-3333-4444-555555555555", true);
        check("password", "anything", true);
        check("int64", "anything", true);
    }
}
