//! IP addresses, parsed with the rules and messages of Go's `netip`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::quote::go_quote;

/// A parsed IP address, and whether an IPv6 zone such as `%eth0` followed it.
pub struct Address {
    /// The address without its zone.
    pub address: IpAddr,
    /// Whether it has a zone.
    pub zone: bool,
}

/// Parses an IPv4 or IPv6 address like Go's `netip.ParseAddr`, and with its messages.
pub fn read_address(text: &str) -> Result<Address, String> {
    let failed = |(why, at): (&str, Option<&str>)| {
        let at = at.map(|at| format!(" (at {})", go_quote(at))).unwrap_or_default();
        format!("ParseAddr({}): {why}{at}", go_quote(text))
    };
    match text.bytes().find(|byte| matches!(byte, b'.' | b':' | b'%')) {
        Some(b'.') => {
            let address = read_v4(text).map_err(failed)?;
            Ok(Address { address: IpAddr::V4(address), zone: false })
        }
        Some(b':') => {
            let (address, zone) = match text.split_once('%') {
                Some((_, "")) => return Err(failed(("zone must be a non-empty string", None))),
                Some((address, _)) => (address, true),
                None => (text, false),
            };
            Ok(Address { address: IpAddr::V6(read_v6(address).map_err(failed)?), zone })
        }
        Some(_) => Err(failed(("missing IPv6 address", None))),
        None => Err(failed(("unable to parse IP", None))),
    }
}

/// The reason that a string is not an address and, for some reasons, the rest of it from the error on.
type ParseFailure<'t> = (&'static str, Option<&'t str>);

/// Parses an IPv4 address such as `10.0.0.1`, with the errors of Go's `netip.ParseAddr`.
fn read_v4(text: &str) -> Result<Ipv4Addr, ParseFailure<'_>> {
    let bytes = text.as_bytes();
    // `position` is the index of the octet being read, and `value` and `digits` are its value and length so far. An
    // error has its reason and, for some reasons, the rest of the text from that point.
    let mut octets = [0; 4];
    let mut position = 0;
    let mut value = 0u32;
    let mut digits = 0;

    for (index, byte) in bytes.iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                if digits == 1 && value == 0 {
                    return Err(("IPv4 field has octet with leading zero", None));
                }
                value = value * 10 + u32::from(byte - b'0');
                digits += 1;
                if value > 255 {
                    return Err(("IPv4 field has value >255", None));
                }
            }
            b'.' => {
                if index == 0 || index == bytes.len() - 1 || bytes[index - 1] == b'.' {
                    return Err(("IPv4 field must have at least one digit", Some(&text[index..])));
                }
                if position == 3 {
                    return Err(("IPv4 address too long", None));
                }
                octets[position] = value as u8;
                position += 1;
                (value, digits) = (0, 0);
            }
            _ => return Err(("unexpected character", Some(&text[index..]))),
        }
    }

    if position < 3 {
        return Err(("IPv4 address too short", None));
    }
    octets[3] = value as u8;
    Ok(Ipv4Addr::from(octets))
}

/// Parses an IPv6 address without a zone, with the errors of Go's `netip.ParseAddr`.
fn read_v6(text: &str) -> Result<Ipv6Addr, ParseFailure<'_>> {
    let mut groups: Vec<u16> = Vec::with_capacity(8);
    // The number of groups before the `::`, if there is one.
    let mut ellipsis = None;
    let mut rest = text;
    if let Some(after) = rest.strip_prefix("::") {
        ellipsis = Some(0);
        rest = after;
        if rest.is_empty() {
            return Ok(Ipv6Addr::UNSPECIFIED);
        }
    }

    while groups.len() < 8 {
        // Read one group of hexadecimal digits.
        let mut group = 0u32;
        let digits = rest.bytes().take_while(u8::is_ascii_hexdigit).count();
        for digit in rest.bytes().take(digits.min(4)) {
            group = group * 16 + char::from(digit).to_digit(16).unwrap_or(0);
        }
        if digits > 4 {
            return Err(("each group must have 4 or less digits", Some(rest)));
        }
        if digits == 0 {
            return Err(("each colon-separated field must have at least one digit", Some(rest)));
        }

        // A dot means that the digits start an embedded IPv4 address, which ends the input.
        let after = &rest[digits..];
        if after.starts_with('.') {
            if ellipsis.is_none() && groups.len() != 6 {
                let why = "embedded IPv4 address must replace the final 2 fields of the address";
                return Err((why, Some(rest)));
            }
            if groups.len() > 6 {
                let why = "too many hex fields to fit an embedded IPv4 at the end of the address";
                return Err((why, Some(rest)));
            }
            let bits = read_v4(rest)?.to_bits();
            groups.extend([(bits >> 16) as u16, bits as u16]);
            rest = "";
            break;
        }
        groups.push(group as u16);
        rest = after;
        if rest.is_empty() {
            break;
        }

        // Read the `:` or `::` after the group.
        let Some(after) = rest.strip_prefix(':') else {
            return Err(("unexpected character, want colon", Some(rest)));
        };
        if after.is_empty() {
            return Err(("colon must be followed by more characters", Some(rest)));
        }
        rest = after;
        if let Some(after) = rest.strip_prefix(':') {
            if ellipsis.is_some() {
                return Err(("multiple :: in address", Some(rest)));
            }
            ellipsis = Some(groups.len());
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
    }
    if !rest.is_empty() {
        return Err(("trailing garbage after address", Some(rest)));
    }

    // Expand the `::` to the missing groups.
    match ellipsis {
        None if groups.len() < 8 => return Err(("address string too short", None)),
        Some(_) if groups.len() == 8 => {
            return Err(("the :: must expand to at least one field of zeros", None));
        }
        Some(at) => {
            let missing = 8 - groups.len();
            groups.splice(at..at, std::iter::repeat_n(0, missing));
        }
        None => {}
    }
    let mut address = [0; 8];
    address.copy_from_slice(&groups);
    Ok(Ipv6Addr::from(address))
}
