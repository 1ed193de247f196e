//! Password-based ciphers and MACs (RFC 7292, RFC 8018), within a limit on the work for one store.
//!
//! The libraries do whatever the parameters say. With scrypt, they allocate any amount of memory,
//! and panic at a cost of zero.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use hmac::digest::block_api::BlockSizeUser;
use hmac::digest::{Digest, FixedOutputReset};
use hmac::{Mac, SimpleHmac};
use pkcs5::der::Decode;
use pkcs5::pbes2::{Kdf, Parameters};
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use sha1::Sha1;

use super::Content;
use super::ber::Value;

/// The limit for all key derivations of a store. Java allows 5,000,000 for each one.
pub(super) const MAX_ITERATIONS: u64 = 10_000_000;
/// Twice OpenSSL's limit.
const MAX_SCRYPT_BYTES: u64 = 64 << 20;

/// The reason why a part of a store cannot be opened.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Error {
    Malformed,
    Unsupported,
    TooExpensive,
    WrongPassword,
}

/// The iterations that are left for a store.
pub(super) struct Budget(u64);

impl Budget {
    #[allow(unexpected_cfgs, reason = "a fuzzer would report the full limit as a timeout")]
    pub(super) fn new() -> Self {
        Self(if cfg!(fuzzing) { MAX_ITERATIONS / 100 } else { MAX_ITERATIONS })
    }

    fn spend(&mut self, iterations: u64) -> Result<(), Error> {
        self.0 = self.0.checked_sub(iterations).ok_or(Error::TooExpensive)?;
        Ok(())
    }

    /// Verifies a MacData.
    pub(super) fn verify(
        &mut self,
        mac: Value<'_>,
        data: &[u8],
        password: &str,
    ) -> Result<(), Error> {
        let parse = || {
            let [info, salt] = mac.fields()?;
            let [algorithm, digest] = info.fields()?;
            let iterations = mac.fields().map_or(Some(1), |[_, _, count]| count.number())?;
            Some((algorithm.fields::<1>()?[0].oid()?, digest.octets()?, salt.octets()?, iterations))
        };
        let (algorithm, digest, salt, iterations) = parse().ok_or(Error::Malformed)?;
        let is_valid = match algorithm.to_string().as_str() {
            "1.3.14.3.2.26" => is_valid::<Sha1>,
            "2.16.840.1.101.3.4.2.1" => is_valid::<sha2::Sha256>,
            "2.16.840.1.101.3.4.2.2" => is_valid::<sha2::Sha384>,
            "2.16.840.1.101.3.4.2.3" => is_valid::<sha2::Sha512>,
            "2.16.840.1.101.3.4.2.4" => is_valid::<sha2::Sha224>,
            "2.16.840.1.101.3.4.2.5" => is_valid::<sha2::Sha512_224>,
            "2.16.840.1.101.3.4.2.6" => is_valid::<sha2::Sha512_256>,
            _ => return Err(Error::Unsupported),
        };
        self.derive(password, &salt, iterations, |input| is_valid(input, data, &digest))
    }

    /// Decrypts `data`, which must then be one constructed value.
    pub(super) fn decrypt(
        &mut self,
        algorithm: Value<'_>,
        data: Value<'_>,
        password: &str,
    ) -> Result<Content, Error> {
        let [name, parameters] = algorithm.fields().ok_or(Error::Malformed)?;
        let (name, data) = name.oid().zip(data.octets()).ok_or(Error::Malformed)?;
        // One wrong password in 256 gives a valid padding.
        let is_plain = |plain: &Content| Value::parse(plain).and_then(Value::items).is_some();
        let (cipher, key_bytes): (Cipher, _) = match name.to_string().as_str() {
            "1.2.840.113549.1.12.1.3" => (decrypt_cbc::<des::TdesEde3>, 24),
            "1.2.840.113549.1.12.1.6" => (decrypt_cbc::<rc2::Rc2>, 5),
            "1.2.840.113549.1.5.13" => {
                let plain = self.pbes2(parameters)?.decrypt(password, &data).ok();
                return plain.map(Content::new).filter(is_plain).ok_or(Error::WrongPassword);
            }
            _ => return Err(Error::Unsupported),
        };
        let [salt, iterations] = parameters.fields().ok_or(Error::Malformed)?;
        let (salt, iterations) = salt.octets().zip(iterations.number()).ok_or(Error::Malformed)?;
        self.derive(password, &salt, iterations, |input| {
            let key = input.key::<Sha1>(Pkcs12KeyType::EncryptionKey, key_bytes)?;
            cipher(&key, &input.key::<Sha1>(Pkcs12KeyType::Iv, 8)?, &data).filter(is_plain)
        })
    }

    fn pbes2(&mut self, parameters: Value<'_>) -> Result<Parameters, Error> {
        let parameters = Parameters::from_der(parameters.encoded).or(Err(Error::Unsupported))?;
        match &parameters.kdf {
            Kdf::Pbkdf2(kdf) => self.spend(kdf.iteration_count.into())?,
            Kdf::Scrypt(kdf) => {
                let (n, r, p) = (kdf.cost_parameter, kdf.block_size, kdf.parallelization);
                let (r, p) = (u64::from(r), u64::from(p));
                if n < 2 || r == 0 || p == 0 {
                    return Err(Error::Malformed);
                }
                if n.saturating_add(p).saturating_mul(128 * r) > MAX_SCRYPT_BYTES {
                    return Err(Error::TooExpensive);
                }
                self.spend(n * r * p)?;
            }
            _ => return Err(Error::Unsupported),
        }
        Ok(parameters)
    }

    /// Calls `open` with each encoding of the password, until one succeeds. OpenSSL and Bouncy
    /// Castle can leave the terminator out of an empty one.
    fn derive<T>(
        &mut self,
        password: &str,
        salt: &[u8],
        iterations: u32,
        open: impl Fn(&Input<'_>) -> Option<T>,
    ) -> Result<T, Error> {
        let encoded =
            Content::new(password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect());
        for password in [&encoded[..]].into_iter().chain(password.is_empty().then_some(&[][..])) {
            self.spend(iterations.into())?;
            if let Some(opened) = open(&Input { password, salt, iterations }) {
                return Ok(opened);
            }
        }
        Err(Error::WrongPassword)
    }
}

/// The input of the key derivation in RFC 7292, appendix B.
struct Input<'a> {
    password: &'a [u8],
    salt: &'a [u8],
    iterations: u32,
}

impl Input<'_> {
    fn key<D>(&self, purpose: Pkcs12KeyType, bytes: usize) -> Option<Content>
    where
        D: Digest + FixedOutputReset + BlockSizeUser,
    {
        let iterations = self.iterations.try_into().ok()?;
        derive_key::<D>(self.password, self.salt, purpose, iterations, bytes).ok().map(Content::new)
    }
}

fn is_valid<D>(input: &Input<'_>, data: &[u8], digest: &[u8]) -> Option<()>
where
    D: Digest + FixedOutputReset + BlockSizeUser,
{
    let key = input.key::<D>(Pkcs12KeyType::Mac, <D as Digest>::output_size())?;
    SimpleHmac::<D>::new_from_slice(&key).ok()?.chain_update(data).verify_slice(digest).ok()
}

/// Takes the key, the initialization vector and the data.
type Cipher = fn(&[u8], &[u8], &[u8]) -> Option<Content>;

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Option<Content> {
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(data).ok().map(Content::new)
}
