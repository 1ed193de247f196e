//! The host of an ACL: `*`, an address as Java prints it, or a CIDR block.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A client's address.
pub(super) struct Host {
    address: IpAddr,
    text: String,
}

impl Host {
    pub(super) fn new(address: IpAddr) -> Host {
        let address = address.to_canonical();
        let text = match address {
            IpAddr::V4(address) => address.to_string(),
            // Brokers compare text, and Java does not abbreviate zeros with `::`.
            IpAddr::V6(address) => address.segments().map(|part| format!("{part:x}")).join(":"),
        };
        Host { address, text }
    }

    pub(super) fn matches(&self, pattern: &str) -> bool {
        if !pattern.contains('/') {
            return pattern == "*" || pattern == self.text;
        }
        parse_block(pattern).is_ok_and(|(network, bits)| match (network, self.address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= bits,
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= bits,
            _ => false,
        })
    }
}

/// Parses a CIDR block into its address and prefix length, with Kafka's syntax and messages.
pub(crate) fn parse_block(text: &str) -> Result<(IpAddr, u32), String> {
    let malformed = |detail: &str| format!("Could not parse [{text}]{detail}");
    let (address, bits) = text.split_once('/').ok_or_else(|| malformed(""))?;
    if text.contains(':') {
        let bits: i32 = bits.parse().map_err(|_| malformed(" - invalid prefix length"))?;
        if !(0..=128).contains(&bits) {
            return Err(malformed(" - prefix length must be between 0 and 128"));
        }
        return Ok((parse_v6(address)?.into(), bits.unsigned_abs()));
    }
    // Unlike the standard library, Kafka accepts leading zeros.
    let number = |text: &str, digits| {
        let is_plain = text.len() <= digits && !text.starts_with('+');
        text.parse::<u32>().ok().filter(|_| is_plain)
    };
    let octets: Option<Vec<_>> = address.splitn(4, '.').map(|part| number(part, 3)).collect();
    let parts = octets.filter(|octets| octets.len() == 4).zip(number(bits, 2));
    let (octets, bits) = parts.ok_or_else(|| malformed(""))?;
    let at_most = |value, max| match value <= max {
        true => Ok(value),
        false => Err(format!("Value [{value}] not in range [0,{max}]")),
    };
    let mut address = 0;
    for octet in octets {
        address = address << 8 | at_most(octet, 255)?;
    }
    Ok((Ipv4Addr::from_bits(address).into(), at_most(bits, 32)?))
}

fn parse_v6(text: &str) -> Result<Ipv6Addr, String> {
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let bare = bare.split_once('%').map_or(bare, |(address, _zone)| address);
    match bare.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V6(address)) => Ok(address),
        Ok(IpAddr::V4(_)) => Err(format!("Could not parse [{text}] - not an IPv6 address")),
        Err(_) => Err(format!("Could not parse [{text}]")),
    }
}
