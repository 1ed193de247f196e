//! A reader for the BER of PKCS12 stores. Bouncy Castle writes indefinite lengths and splits octet
//! strings, which DER libraries refuse.

use pkcs5::der::asn1::ObjectIdentifier;

use super::{Content, MAX_ENTRIES};

const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;
const CONSTRUCTED: u8 = 0x20;
/// The nesting limit of indefinite lengths and of split strings. Real stores need 10.
const MAX_DEPTH: u8 = 24;

/// One encoded value.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    tag: u8,
    content: &'a [u8],
    /// With the tag and the length.
    pub(super) encoded: &'a [u8],
}

impl<'a> Value<'a> {
    /// The value that takes all of `bytes`.
    pub(super) fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        Self::read(&mut bytes, MAX_DEPTH).filter(|_| bytes.is_empty())
    }

    fn read(rest: &mut &'a [u8], depth: u8) -> Option<Self> {
        let start = *rest;
        let &[tag, length] = rest.split_off(..2)? else { return None };
        let content = match length {
            ..0x80 => rest.split_off(..usize::from(length))?,
            0x80 if tag & CONSTRUCTED != 0 => {
                let inner = *rest;
                while !rest.starts_with(&[0, 0]) {
                    Self::read(rest, depth.checked_sub(1)?)?;
                }
                let content = &inner[..inner.len() - rest.len()];
                rest.split_off(..2)?;
                content
            }
            0x81..=0x84 => {
                let digits = rest.split_off(..usize::from(length & 0x7f))?;
                rest.split_off(..big_endian(digits).try_into().ok()?)?
            }
            _ => return None,
        };
        Some(Self { tag, content, encoded: &start[..start.len() - rest.len()] })
    }

    /// The parts of a constructed value, unless there are more than a store can have entries.
    pub(super) fn items(self) -> Option<Vec<Self>> {
        let (mut rest, mut items) = (self.content, Vec::new());
        while !rest.is_empty() && items.len() < MAX_ENTRIES {
            items.push(Self::read(&mut rest, MAX_DEPTH)?);
        }
        (self.tag & CONSTRUCTED != 0 && rest.is_empty()).then_some(items)
    }

    /// The first `N` parts of a constructed value.
    pub(super) fn fields<const N: usize>(self) -> Option<[Self; N]> {
        self.items()?.first_chunk().copied()
    }

    /// The type and the value of `SEQUENCE { OID, [0] EXPLICIT value, ... }`.
    pub(super) fn typed(self) -> Option<(ObjectIdentifier, Self)> {
        let [kind, explicit] = self.fields()?;
        Some((kind.oid()?, Self::parse(explicit.content)?))
    }

    pub(super) fn oid(self) -> Option<ObjectIdentifier> {
        ObjectIdentifier::from_bytes(self.content).ok().filter(|_| self.tag == OBJECT_IDENTIFIER)
    }

    /// An integer from 0 to `i32::MAX`.
    pub(super) fn number(self) -> Option<u32> {
        let is_small = matches!(self.content, [..0x80, rest @ ..] if rest.len() < 4);
        (self.tag == INTEGER && is_small).then(|| big_endian(self.content))
    }

    /// The bytes of an octet string, whichever tag it has.
    pub(super) fn octets(self) -> Option<Content> {
        let mut octets = Content::new(Vec::with_capacity(self.content.len()));
        self.append_to(&mut octets, MAX_DEPTH).map(|()| octets)
    }

    fn append_to(self, octets: &mut Vec<u8>, depth: u8) -> Option<()> {
        let mut rest = self.content;
        if self.tag & CONSTRUCTED == 0 {
            octets.extend_from_slice(std::mem::take(&mut rest));
        }
        while !rest.is_empty() {
            Self::read(&mut rest, depth)?.append_to(octets, depth.checked_sub(1)?)?;
        }
        Some(())
    }
}

/// Takes at most four digits.
fn big_endian(digits: &[u8]) -> u32 {
    digits.iter().fold(0, |sum, &digit| sum << 8 | u32::from(digit))
}
