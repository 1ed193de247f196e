//! Revocation lists that rcgen cannot write, or writes too slowly.

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::SigningKey;

use super::{Authority, Identity};

const ECDSA_WITH_SHA256: &[u8] = &[0x30, 10, 6, 8, 42, 134, 72, 206, 61, 4, 3, 2];
/// The extensions of an entry with the reason keyCompromise.
const REASON: &[u8] = &[0x30, 12, 0x30, 10, 6, 3, 85, 29, 21, 4, 3, 10, 1, 1];
const THIS_UPDATE: &[u8] = b"\x17\x0d200101000000Z";
const NEXT_UPDATE: &[u8] = b"\x17\x0d491231000000Z";

/// The kind of an [`Authority::special_list`].
#[derive(Clone, Copy, Debug)]
pub enum ListKind {
    /// A complete list with this many further entries, of 49 bytes each.
    Padded(u32),
    /// A delta list.
    Delta,
    /// An indirect list.
    Indirect,
}

impl Authority {
    /// Issues a list in DER that is valid until 2049.
    pub fn special_list(&self, revoked: &[&Identity], kind: ListKind) -> Result<Vec<u8>> {
        let entry = |serial: &[u8]| value(0x30, &[&value(2, &[serial]), THIS_UPDATE, REASON]);
        let critical = |id, content: &[u8]| {
            let extension = value(0x30, &[&[6, 3, 85, 29, id, 1, 1, 255], &value(4, &[content])]);
            value(0xa0, &[&value(0x30, &[&extension])])
        };
        let (padding, extensions) = match kind {
            ListKind::Padded(count) => (count, Vec::new()),
            ListKind::Delta => (0, critical(27, &[2, 1, 1])),
            ListKind::Indirect => (0, critical(28, &[0x30, 3, 0x84, 1, 255])),
        };
        let (mut entries, mut filler) = (Vec::new(), entry(&[0x40; 16]));
        for number in 0..padding {
            filler[5..9].copy_from_slice(&number.to_le_bytes());
            entries.extend_from_slice(&filler);
        }
        for Identity { serial, .. } in revoked {
            let zeros = (serial.leading_zeros() as usize - 1) / 8;
            entries.extend(entry(&serial.to_be_bytes()[zeros..]));
        }
        let common_name = value(0x30, &[&[6, 3, 85, 4, 3], &value(12, &[self.name.as_bytes()])]);
        let (issuer, entries) =
            (value(0x30, &[&value(0x31, &[&common_name])]), value(0x30, &[&entries]));
        let header = [&[2, 1, 1], ECDSA_WITH_SHA256, &issuer, THIS_UPDATE, NEXT_UPDATE].concat();
        let signed = value(0x30, &[&header, &entries, &extensions]);
        let signature = value(3, &[&[0], &self.issuer.key().sign(&signed)?]);
        Ok(value(0x30, &[&signed, ECDSA_WITH_SHA256, &signature]))
    }
}

/// Converts a list from DER to PEM.
pub fn list_pem(der: &[u8]) -> String {
    let lines = Vec::from_iter(der.chunks(48).map(|line| STANDARD.encode(line)));
    format!("-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n", lines.join("\n"))
}

fn value(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let header = match (content.len() as u64).to_be_bytes() {
        [.., 0, 0, 0, a @ ..0x80] => vec![tag, a],
        [.., 0, 0, 0, a] => vec![tag, 0x81, a],
        [.., 0, 0, a, b] => vec![tag, 0x82, a, b],
        [.., 0, a, b, c] => vec![tag, 0x83, a, b, c],
        [.., a, b, c, d] => vec![tag, 0x84, a, b, c, d],
    };
    [header, content].concat()
}
