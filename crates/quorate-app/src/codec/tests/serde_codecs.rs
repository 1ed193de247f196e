//! `Json` and `Compact` restore a value exactly or fail.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{assert_encoding, encoded, mutations, random};
use crate::codec::{Mode, with_mode};
use crate::{Codec, Compact, Json};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Text<T>(T);

impl<T: Serialize + DeserializeOwned> Json for Text<T> {}

trait Data: Serialize + DeserializeOwned + Debug + PartialEq + Clone {}

impl<T: Serialize + DeserializeOwned + Debug + PartialEq + Clone> Data for T {}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Payment {
    #[serde(alias = "sum")]
    amount: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(default)]
    retries: u8,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Pay(Payment),
    Charge { amount: u64, fee: u64 },
    Refund { amount: u64 },
    Close,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<A, B> {
    A(A),
    B(B),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum External {
    Close,
    Pay {
        #[serde(alias = "old")]
        payment: Payment,
    },
}

crate::compact_codec!(External);

#[track_caller]
fn assert_restored<T: Data>(value: T) {
    // Unlike `==`, this tells the two zeros apart.
    let text = |value: &T| serde_json::to_string(value).unwrap();
    let json: Text<T> = Codec::decode(&encoded(&Text(value.clone()))).unwrap();
    let compact: Compact<T> = Codec::decode(&encoded(&Compact(value.clone()))).unwrap();
    assert_eq!((text(&json.0), text(&compact.0)), (text(&value), text(&value)));
}

fn refusal(value: impl Codec) -> String {
    let mut out = vec![1];
    let error = value.encode(&mut out).unwrap_err().to_string();
    assert_eq!(out, [1]);
    error
}

fn exactly<T: Serialize + DeserializeOwned>(json: &[u8]) -> crate::Result<T> {
    with_mode(Mode::Exact, || Text::<T>::decode(json)).map(|it| it.0)
}

/// Decodes what another version of the program wrote, in both formats.
fn read<T: Data>(input: &Value) -> Result<T, String> {
    let json = exactly::<T>(format!("{input:#}").as_bytes());
    let compact = Compact::<T>::decode(&rmp_serde::to_vec(input).unwrap()).map(|it| it.0);
    let problem = |error: crate::Error| error.to_string().split(" in ").take(1).collect();
    let [json, compact] = [json, compact].map(|it| it.map_err(problem));
    assert_eq!(json, compact);
    json
}

#[track_caller]
fn assert_fee_is_unknown<T: Data>(input: Value) {
    assert_eq!(read::<T>(&input).unwrap_err(), "unknown field \"fee\"");
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::Null, |inner, _| Value::Array(vec![inner]))
}

#[test]
fn floats_are_restored_bit_for_bit() {
    let mut random = random(3);
    let edges = [1010.0 / 67.0, -0.0, 5e-324, f64::MIN_POSITIVE, f64::MAX, f64::MIN, 1e23];
    let floats = (0..1000).map(|_| f64::from_bits(random())).filter(|it| it.is_finite());
    for float in edges.into_iter().chain(floats) {
        let neighbour = f64::from_bits(float.to_bits() ^ 1);
        assert_restored((u128::MAX, "1.5\\\" 2.5".to_owned(), float, 7, neighbour));
        assert_restored(Flat { inner: BTreeMap::from([("2.5".to_owned(), Some(float))]) });
        assert_restored(json!([float]));
        let single = f32::from_bits(u32::try_from(float.to_bits() >> 32).unwrap());
        assert_restored((single.is_finite().then_some(single), 7.038531e-26_f32, f32::MAX));
    }
}

#[test]
fn float_keys_are_exact() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Price(f64);

    impl Eq for Price {}

    impl std::hash::Hash for Price {
        fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
            self.0.to_bits().hash(state);
        }
    }

    assert_restored(HashMap::from([(Price(1010.0 / 67.0), 1010.0 / 67.0)]));
}

#[test]
fn json_refuses_floats_that_are_not_finite() {
    for float in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
        let errors = [
            refusal(Text(float)),
            refusal(Text(Some(float))),
            refusal(Text(Flat { inner: HashMap::from([("a".to_owned(), Some(float))]) })),
        ];
        assert!(errors.iter().all(|it| it.contains(&format!("contains {float}"))), "{errors:?}");
        let restored = Compact::<f64>::decode(&encoded(&Compact(float))).unwrap();
        assert_eq!(restored.0.to_bits(), float.to_bits());
    }
    assert!(exactly::<f32>(b"1e39").is_err());
}

#[test]
fn values_that_would_change_are_refused() {
    fn assert_refused<T: Data>(value: T) {
        for error in [refusal(Text(value.clone())), refusal(Compact(value))] {
            assert!(error.contains("would decode as another value"), "{error}");
        }
    }
    assert_refused(vec![None, Some(None::<u8>)]);
    assert_refused(Some(()));
    assert_refused(Some(Value::Null));
    assert_refused(Untagged::<u32, u64>::B(1));
    assert_restored((Some(Some(1)), None::<()>, Untagged::<u32, u64>::B(1 << 40)));
}

#[test]
fn depth_is_bounded_in_both_directions() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Endless(Option<Box<Endless>>);

    assert_restored(nested(127));
    assert!(refusal(Text([nested(127)])).contains("recursion limit"));
    assert!(refusal(Compact(nested(129))).contains("128 levels"));
    assert!(exactly::<Value>(&[b'['; 100_000]).is_err());
    assert!(Compact::<Value>::decode(&[&[0x91; 100_000][..], &[0]].concat()).is_err());
    assert!(exactly::<Endless>(b"1").is_err() && Compact::<Endless>::decode(&[1]).is_err());
    assert!(Compact::<Vec<()>>::decode(&[0xdd, 0xff, 0xff, 0xff, 0xff]).is_err());
}

#[test]
fn unknown_fields_are_refused_wherever_they_are() {
    for fee in [json!(5), json!(0), json!(null), json!({})] {
        let new = json!({"amount": 100, "fee": fee});
        assert_fee_is_unknown::<Payment>(new.clone());
        assert_fee_is_unknown::<Flat<Payment>>(new.clone());
        assert_fee_is_unknown::<Flat<Option<Payment>>>(new.clone());
        assert_fee_is_unknown::<Untagged<u8, Payment>>(new.clone());
        assert_fee_is_unknown::<HashMap<String, Vec<Payment>>>(json!({"a": [new]}));
        assert_fee_is_unknown::<(Payment, Value)>(json!([new, new]));
        assert_fee_is_unknown::<External>(json!({"Pay": {"old": new}}));
        assert_fee_is_unknown::<Tagged>(json!({"type": "Pay", "sum": 1, "fee": fee}));
        assert_fee_is_unknown::<Tagged>(json!({"type": "Close", "fee": fee}));
    }
}

#[test]
fn one_unknown_field_is_found_among_many_known_ones() {
    let mut random = random(4);
    for _ in 0..10 {
        let mut input = Vec::from_iter((0..200).map(|amount| match random() % 3 {
            0 => json!({"type": "Pay", "sum": amount, "note": null}),
            1 => json!({"type": "Charge", "amount": amount, "fee": 5}),
            _ => json!({"type": "Refund", "amount": amount}),
        }));
        assert_eq!(read::<HashSet<Tagged>>(&json!(input)).unwrap().len(), 200);
        let at = usize::try_from(random() % 200).unwrap();
        input[at] = json!({"type": "Refund", "amount": at, "fee": 5});
        assert_fee_is_unknown::<Vec<Tagged>>(json!(input));
        assert_fee_is_unknown::<HashSet<Tagged>>(json!(input));
    }
}

#[test]
fn defaults_aliases_and_skipped_fields_still_decode() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    struct Retired {
        #[serde(default, skip_serializing)]
        fee: u64,
        #[serde(default, skip_serializing)]
        rows: HashMap<String, Payment>,
    }

    let payment = Payment::default();
    for input in [json!({"amount": 0}), json!({"sum": 0}), json!({"amount": 0, "note": null})] {
        assert_eq!(read(&input), Ok(payment.clone()));
        assert_eq!(read(&input), Ok(Flat { inner: payment.clone() }));
        assert_eq!(read(&input), Ok(Untagged::<u8, _>::B(payment.clone())));
        let external = External::Pay { payment: payment.clone() };
        assert_eq!(read(&json!({"Pay": {"old": input}})), Ok(external));
    }
    let rows = Value::from_iter((0..2000).map(|id| (id.to_string(), json!({"sum": id}))));
    assert_eq!(read::<Flat<HashMap<String, Payment>>>(&rows).unwrap().inner.len(), 2000);
    let retired: Retired = read(&json!({"kind": "Retired", "fee": 5, "rows": rows})).unwrap();
    assert_eq!((retired.fee, retired.rows.len()), (5, 2000));
}

#[test]
fn a_retired_field_decodes_among_any_number_of_different_neighbours() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        #[serde(default, skip_serializing)]
        retired: u32,
        #[serde(flatten)]
        rest: HashMap<String, u32>,
    }

    let row = |n: u32| json!({"retired": 0, "a": 1, "b": 1, n.to_string(): 1});
    assert_eq!(read::<Vec<Row>>(&Value::from_iter((0..260).map(row))).unwrap().len(), 260);
}

#[test]
fn hash_tables_are_sorted_and_other_maps_keep_their_order() {
    let table = || HashMap::<u8, HashSet<u8>>::from_iter((0..50).map(|n| (n, (0..n).collect())));
    assert_eq!(encoded(&Compact(Some(table()))), encoded(&Compact(Some(table()))));
    assert_eq!(encoded(&Text(table())), encoded(&Text(table())));
    assert_restored(BTreeMap::from([(-1, 0), (1, 0)]));
    assert_encoding(Compact(BTreeMap::from([(-1, 0), (1, 0)])), "82 ff00 0100");
    assert_encoding(Compact(HashMap::from([(-1, 0), (1, 0)])), "82 0100 ff00");
}

#[test]
fn compact_has_its_documented_format() {
    assert_encoding(External::Close, "a5 436c6f7365");
    assert_encoding(
        External::Pay { payment: Payment { amount: 300, ..Payment::default() } },
        "81 a3506179 81 a77061796d656e74 82 a6616d6f756e74 cd012c a772657472696573 00",
    );
    assert_encoding(
        Compact((1.5_f32, 1.5, None::<u8>, vec![200_u8], -1_i128)),
        "95 ca3fc00000 cb3ff8000000000000 c0 91ccc8 c410 ffffffff ffffffff ffffffff ffffffff",
    );
    let long = |len| ("a".repeat(len), vec![i64::MIN; len], BTreeMap::from_iter((0..len).zip(0..)));
    [20, 40, 300, 70_000]
        .into_iter()
        .for_each(|len| assert_restored::<(_, _, BTreeMap<_, u32>)>(long(len)));
    assert!(Compact::<u8>::decode(&[1, 1]).is_err());
}

type Sample = (Vec<Tagged>, Flat<Payment>, f64, Value);

fn sample() -> Value {
    json!([[{"type": "Pay", "sum": 1}], {"amount": 2, "note": "\"é"}, 1010.0 / 67.0, [-1e-7, {}]])
}

#[test]
fn damaged_input_never_panics_and_format_1_reads_it_like_plain_serde_json() {
    let mut decoded = 0;
    for bytes in mutations(sample().to_string().as_bytes(), 5) {
        let decode = |mode| with_mode(mode, || Text::<Sample>::decode(&bytes).ok().map(|it| it.0));
        let plain = serde_json::from_slice::<Sample>(&bytes).ok();
        assert_eq!(decode(Mode::Format1Log), plain);
        assert_eq!(decode(Mode::Lenient).is_some(), plain.is_some());
        if let Some(value) = decode(Mode::Exact) {
            assert_eq!(decode(Mode::Lenient).as_ref(), Some(&value));
            assert_restored(value);
            decoded += 1;
        }
    }
    for bytes in mutations(&rmp_serde::to_vec(&sample()).unwrap(), 6) {
        if let Ok(value) = Compact::<Sample>::decode(&bytes) {
            assert_eq!(Codec::decode(&encoded(&value)).ok(), Some(value));
            decoded += 1;
        }
    }
    assert!(decoded > 200, "{decoded}");
}

#[test]
fn format_1_keeps_the_results_of_older_releases() {
    let bytes = br#"[{"amount":1,"fee":15.07462686567164},15.074626865671641]"#;
    let float = |mode| with_mode(mode, || Text::<(Payment, f64)>::decode(bytes)).map(|it| it.0.1);
    // This fails if a dependency turns on serde_json's `float_roundtrip`.
    assert_eq!(float(Mode::Format1Log).unwrap(), 15.07462686567164);
    assert_eq!(float(Mode::Lenient).unwrap(), 1010.0 / 67.0);
    assert!(float(Mode::Exact).is_err());

    let deep = json!({"amount": 1, "fee": nested(200)}).to_string();
    assert!(with_mode(Mode::Lenient, || Text::<Payment>::decode(deep.as_bytes())).is_ok());
    assert_eq!(with_mode(Mode::Format1Log, || encoded(&Some(Text(f64::NAN)))), b"\x01null");
    assert_eq!(with_mode(Mode::Lenient, || encoded(&Some(Text(f64::NAN)))), b"\x01null");
    assert_eq!(float(Mode::Outside).unwrap(), 1010.0 / 67.0);

    std::panic::catch_unwind(|| with_mode(Mode::Format1Log, || panic!("expected"))).unwrap_err();
    refusal(Text(f64::NAN));
}
