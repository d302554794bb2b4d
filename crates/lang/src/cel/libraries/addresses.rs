//! IP addresses and networks, read by the rules and with the messages of Go's `netip`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::any::Any;

use coffer_types::go::netip::read_address;
use coffer_types::validation::field::go_quote;

use crate::cel::error::Error;
use crate::cel::types::Type;
use crate::cel::value::Opaque;

/// An IP address that has no zone and is not an IPv4-mapped IPv6 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ip(pub IpAddr);

/// An IP address with a prefix length. The bits after the prefix need not be zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr {
    /// The address.
    pub address: IpAddr,
    /// The length of the prefix in bits.
    pub bits: u8,
}

impl Ip {
    /// Returns the CEL type of IP addresses.
    pub(super) fn declared() -> Type {
        Type::opaque("net.IP")
    }

    /// Parses an IP address for CEL's `ip()`, or returns the error message.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let read = read_address(text).map_err(|why| {
            format!("IP Address {} parse error during conversion from string: {why}", go_quote(text))
        })?;
        if read.zone {
            return Err(format!("IP address {} with zone value is not allowed", go_quote(text)));
        }
        if is_mapped(read.address) {
            return Err(format!("IPv4-mapped IPv6 address {} is not allowed", go_quote(text)));
        }
        Ok(Self(read.address))
    }
}

impl Cidr {
    /// Returns the CEL type of networks in CIDR notation.
    pub(super) fn declared() -> Type {
        Type::opaque("net.CIDR")
    }

    /// Parses a network such as `10.0.0.0/8` for CEL's `cidr()`, or returns the error message.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let prefix = read_prefix(text).map_err(|why| {
            format!(
                "network address parse error during conversion from string: netip.ParsePrefix({}): {why}",
                go_quote(text)
            )
        })?;
        if is_mapped(prefix.address) {
            return Err(format!("IPv4-mapped IPv6 address {} is not allowed", go_quote(text)));
        }
        Ok(prefix)
    }

    /// Clears the address bits after the prefix.
    pub(super) fn masked(self) -> Self {
        Self { address: masked(self.address, self.bits), ..self }
    }

    /// Whether the address is in the network.
    pub(super) fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4()
            && masked(self.address, self.bits) == masked(address, self.bits)
    }

    /// Whether the whole of the other network is in this one.
    pub(super) fn contains_network(self, other: Cidr) -> bool {
        self.bits <= other.bits && self.contains(other.address)
    }
}

impl std::fmt::Display for Ip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&canonical_text(self.0))
    }
}

impl std::fmt::Display for Cidr {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", canonical_text(self.address), self.bits)
    }
}

impl Opaque for Ip {
    fn type_of(&self) -> Type {
        Self::declared()
    }

    fn equals(&self, other: &dyn Opaque) -> Result<bool, Error> {
        let other = other.as_any().downcast_ref::<Self>().ok_or_else(Error::no_such_overload)?;
        Ok(self == other)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn size(&self) -> Option<u64> {
        Some(if self.0.is_ipv4() { 4 } else { 16 })
    }
}

impl Opaque for Cidr {
    fn type_of(&self) -> Type {
        Self::declared()
    }

    fn equals(&self, other: &dyn Opaque) -> Result<bool, Error> {
        let other = other.as_any().downcast_ref::<Self>().ok_or_else(Error::no_such_overload)?;
        Ok(self == other)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn size(&self) -> Option<u64> {
        Some(u64::from(self.bits).div_ceil(8))
    }
}

fn masked(address: IpAddr, bits: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits.min(32))).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(address.to_bits() & mask))
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits.min(128))).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & mask))
        }
    }
}

fn is_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some())
}

/// Formats an address canonically: in IPv6, the first of the longest runs of zeros becomes `::`.
fn canonical_text(address: IpAddr) -> String {
    let address = match address {
        IpAddr::V4(address) => return address.to_string(),
        IpAddr::V6(address) => address,
    };

    let groups = address.segments();
    let mut start = 8;
    let mut end = 8;
    let mut index = 0;
    while index < 8 {
        let zeros = groups[index..].iter().take_while(|group| **group == 0).count();
        if 2 <= zeros && end - start < zeros {
            (start, end) = (index, index + zeros);
        }
        index += zeros.max(1);
    }

    let text = |groups: &[u16]| groups.iter().map(|group| format!("{group:x}")).collect::<Vec<_>>().join(":");
    if start == end { text(&groups) } else { format!("{}::{}", text(&groups[..start]), text(&groups[end..])) }
}

/// Parses a network as Go's `netip.ParsePrefix` does.
fn read_prefix(text: &str) -> Result<Cidr, String> {
    let (address, length) = text.rsplit_once('/').ok_or("no '/'")?;
    let read = read_address(address)?;
    if read.zone {
        return Err("IPv6 zones cannot be present in a prefix".to_owned());
    }

    let bad_length = || format!("bad bits after slash: {}", go_quote(length));
    if length.len() > 1 && !matches!(length.as_bytes()[0], b'1'..=b'9') {
        return Err(bad_length());
    }
    if length.is_empty() || !length.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad_length());
    }

    // Go parses the length into 64 bits, so only a larger number is a syntax error.
    let bits: i64 = length.parse().map_err(|_| bad_length())?;
    let max_bits = if read.address.is_ipv4() { 32 } else { 128 };
    if max_bits < bits {
        return Err("prefix length out of range".to_owned());
    }
    Ok(Cidr { address: read.address, bits: bits as u8 })
}
