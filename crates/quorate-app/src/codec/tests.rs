//! The codecs of standard types, and helpers for the tests of the serde codecs.

mod serde_codecs;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::Codec;

fn random(seed: u64) -> impl FnMut() -> u64 {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    move || random.next_u64()
}

fn encoded(value: &impl Codec) -> Vec<u8> {
    let mut out = vec![0xff];
    value.encode(&mut out).unwrap();
    out.split_off(1)
}

#[track_caller]
fn assert_encoding<T: Codec + Debug + PartialEq>(value: T, hex: &str) {
    let bytes = encoded(&value);
    let actual: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(actual, hex.replace(' ', ""), "{value:?}");
    assert_eq!(T::decode(&bytes).unwrap(), value);
}

#[test]
fn standard_types_have_their_documented_encodings() {
    assert_encoding((1_u8, -2_i16, 3_usize), "00000001 01 00000002 fffe 0000000000000003");
    assert_encoding((1_u32, -1_i64), "00000004 00000001 ffffffffffffffff");
    assert_encoding(1_u128 << 127, "80000000 00000000 00000000 00000000");
    assert_encoding((true, 'é', (), 1.5_f32), "00000001 01 00000004 000000e9 00000000 3fc00000");
    assert_encoding(Some(None::<u8>), "01 00");
    assert_encoding(Err::<(), _>(String::from("a")), "00 61");
    assert_encoding(vec![1_u8, 2], "01 02");
    assert_encoding([1_u16, 2], "0001 0002");
    assert_encoding(vec![vec![7_u8], vec![]], "00000001 07 00000000");
    assert_encoding(vec![(); 2], "00000000 00000000");
    assert_encoding(Arc::new(Box::<[Arc<str>]>::from(["a".into()])), "00000001 61");
    assert_encoding(BTreeSet::from([-1_i8, 1]), "00000001 ff 00000001 01");
    assert_encoding(HashSet::from([-1_i8, 1]), "00000001 01 00000001 ff");
    assert_encoding(BTreeMap::from([(1_u8, false)]), "00000001 01 00000001 00");
    assert_encoding(UNIX_EPOCH + Duration::new(1, 1), "00000000 00000000 00000000 3b9aca01");
    assert_encoding(IpAddr::from([127, 0, 0, 1]), "7f000001");
    let mut wrapped = VecDeque::from([2_u8]);
    wrapped.push_front(1);
    assert_encoding(wrapped, "01 02");

    let nan = f64::from_bits(0xfff8_0000_0000_0123);
    assert_eq!(f64::decode(&encoded(&nan)).unwrap().to_bits(), nan.to_bits());
    assert_eq!(Duration::decode(&encoded(&Duration::MAX)).unwrap(), Duration::MAX);
    let twelve = (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12);
    assert_eq!(Codec::decode(&encoded(&twelve)).ok(), Some(twelve));
}

#[test]
fn hash_tables_encode_like_sorted_ones() {
    let mut random = random(1);
    let sorted: BTreeMap<_, _> = (0..100).map(|_| (random(), random())).collect();
    let hashed: HashMap<_, _> = sorted.clone().into_iter().collect();
    assert_eq!(encoded(&hashed), encoded(&sorted));
    assert_eq!(Codec::decode(&encoded(&sorted)).ok(), Some(hashed));
}

#[test]
fn standard_types_reject_what_they_never_write() {
    assert!((UNIX_EPOCH - Duration::from_secs(1)).encode(&mut Vec::new()).is_err());
    assert!(SystemTime::decode(&encoded(&Duration::MAX)).is_err());
    assert!(Duration::decode(&[0xff; 16]).is_err());
    assert!(char::decode(&[0, 0, 0xd8, 0]).is_err());
    assert!(<[u8; 2]>::decode(&[1, 2, 3]).is_err());
    assert!(Vec::<u16>::decode(&[1, 2, 3]).is_err());
    assert!(Vec::<()>::decode(&[0xff; 4]).is_err());
    assert!(BTreeSet::<()>::decode(&[0; 8]).is_err());
    assert!(HashMap::<(), ()>::decode(&[0; 16]).is_err());
}

/// Returns copies of `bytes` with one byte changed, removed or added.
fn mutations(bytes: &[u8], seed: u64) -> impl Iterator<Item = Vec<u8>> {
    let mut random = random(seed);
    (0..2000).map(move |round| {
        let [at, other, byte, ..] = random().to_le_bytes();
        let [at, other] = [at, other].map(|at| usize::from(at) % bytes.len());
        let mut bytes = bytes.to_vec();
        match round % 4 {
            0 => bytes[at] = byte,
            1 => bytes[at] = bytes[other],
            2 => drop(bytes.remove(at)),
            _ => bytes.insert(at, bytes[other]),
        }
        bytes
    })
}

#[test]
fn damaged_input_is_an_error_or_the_encoding_of_its_value() {
    let value = (vec![Some(vec![(); 2]), None], BTreeMap::from([('a', [1.5_f32; 2])]), true);
    let mut decoded = 0;
    for bytes in mutations(&encoded(&value), 2) {
        if let Ok(other) = Codec::decode(&bytes) {
            let [_, other] = [value.clone(), other];
            assert_eq!(encoded(&other), bytes);
            decoded += 1;
        }
    }
    assert!(decoded > 100, "{decoded}");
}
