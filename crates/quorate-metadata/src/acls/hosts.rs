//! The host of an ACL: `*`, an address or a CIDR block.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The longest IPv4 part of an IPv6 address that Java reads.
const MAX_EMBEDDED_V4_BYTES: usize = 15;

/// The clients to which an ACL applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hosts {
    All,
    /// The addresses that share this many leading bits with an address.
    Block(IpAddr, u32),
    /// A name is never resolved, so it matches no client.
    None,
}

impl Hosts {
    pub(super) fn parse(text: &str) -> Hosts {
        if text == "*" {
            return Hosts::All;
        }
        if text.contains('/') {
            let block = parse_cidr_block(text);
            return block.map_or(Hosts::None, |(network, bits)| Hosts::Block(network, bits));
        }
        match parse_address(text) {
            Some(address @ IpAddr::V4(_)) => Hosts::Block(address, Ipv4Addr::BITS),
            Some(address @ IpAddr::V6(_)) => Hosts::Block(address, Ipv6Addr::BITS),
            None => Hosts::None,
        }
    }

    pub(super) fn contains(self, client: IpAddr) -> bool {
        let Hosts::Block(network, bits) = self else { return self == Hosts::All };
        match (network, client.to_canonical()) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= bits,
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= bits,
            _ => false,
        }
    }
}

/// Reads an address as Kafka 4.4.1 does. Unlike the standard library, it accepts any number of
/// leading zeros, and ignores the zone of an IPv6 address. An IPv4-mapped address becomes IPv4.
fn parse_address(text: &str) -> Option<IpAddr> {
    let (address, zone) = text.split_once('%').unwrap_or((text, "none"));
    let is_zone_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    if zone.is_empty() || !zone.bytes().all(is_zone_byte) {
        return None;
    }
    let Some((groups, last)) = address.rsplit_once(':') else {
        return without_leading_zeros(text, ".").parse().ok().map(IpAddr::V4);
    };
    if last.contains('.') && last.len() > MAX_EMBEDDED_V4_BYTES {
        return None;
    }
    let plain = [without_leading_zeros(groups, ":"), without_leading_zeros(last, ".")].join(":");
    plain.parse().ok().map(|address: Ipv6Addr| address.to_canonical())
}

fn without_leading_zeros(text: &str, separator: &str) -> String {
    let numbers = text.split(separator).map(|number| match number.trim_start_matches('0') {
        "" if !number.is_empty() => "0",
        digits => digits,
    });
    Vec::from_iter(numbers).join(separator)
}

/// Parses a CIDR block into its address and prefix length, with Kafka's syntax and messages.
///
/// # Errors
/// The text is no valid block.
pub fn parse_cidr_block(text: &str) -> Result<(IpAddr, u32), String> {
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
    match parse_address(bare) {
        Some(IpAddr::V6(address)) => Ok(address),
        Some(IpAddr::V4(_)) => Err(format!("Could not parse [{text}] - not an IPv6 address")),
        None => Err(format!("Could not parse [{text}]")),
    }
}
