//! A hash of everything that a value shows to serde, including what a format loses: `Some`, the
//! widths of numbers and the bits of floats. It ignores order, which differs between equal hash
//! sets and which no format changes. It is never stored.

use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

use super::Depth;

type Hashed<T = u64> = Result<T, Error>;

pub(super) fn fingerprint(value: &impl Serialize, is_text: bool) -> Hashed {
    value.serialize(Hasher { is_text, depth: Depth::default() })
}

fn mix(left: u64, right: u64) -> u64 {
    let mut hash = (left.rotate_left(23) ^ right).wrapping_add(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

fn hash(label: &str, bytes: &[u8]) -> u64 {
    let absorb = |hash: u64, bytes: &[u8]| {
        let (words, rest) = bytes.as_chunks();
        let hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
        mix(hash, rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)))
    };
    absorb(absorb(0, label.as_bytes()), bytes)
}

#[derive(Clone, Copy)]
struct Hasher {
    is_text: bool,
    depth: Depth,
}

impl Hasher {
    fn float(self, value: f64, hash: u64) -> Hashed {
        if self.is_text && !value.is_finite() {
            return Err(Error::custom(format!("it contains {value}, which only `Compact` stores")));
        }
        Ok(hash)
    }

    fn wrapper<T: Serialize + ?Sized>(self, label: u64, value: &T) -> Hashed {
        let depth = self.depth.in_wrapper().map_err(Error::custom)?;
        Ok(mix(label, value.serialize(Hasher { depth, ..self })?))
    }

    fn container(self, name: &str, variant: &str) -> Hashed<Container> {
        let depth = self.depth.in_container().map_err(Error::custom)?;
        let label = hash(name, variant.as_bytes());
        Ok(Container { inner: Hasher { depth, ..self }, label, key: 0, sum: 0 })
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Hashed {
            Ok(hash(stringify!($type), &value.to_le_bytes()))
        }
    )*};
}

type Name = &'static str;

impl Serializer for Hasher {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Container;
    type SerializeTuple = Container;
    type SerializeTupleStruct = Container;
    type SerializeTupleVariant = Container;
    type SerializeMap = Container;
    type SerializeStruct = Container;
    type SerializeStructVariant = Container;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);
    integers!(serialize_i128: i128, serialize_u128: u128);

    fn serialize_bool(self, value: bool) -> Hashed {
        Ok(hash("bool", &[value.into()]))
    }

    fn serialize_f32(self, value: f32) -> Hashed {
        self.float(value.into(), hash("f32", &value.to_le_bytes()))
    }

    fn serialize_f64(self, value: f64) -> Hashed {
        self.float(value, hash("f64", &value.to_le_bytes()))
    }

    fn serialize_char(self, value: char) -> Hashed {
        Ok(hash("char", &u32::from(value).to_le_bytes()))
    }

    fn serialize_str(self, value: &str) -> Hashed {
        Ok(hash("str", value.as_bytes()))
    }

    fn serialize_bytes(self, value: &[u8]) -> Hashed {
        Ok(hash("bytes", value))
    }

    fn serialize_none(self) -> Hashed {
        Ok(hash("None", &[]))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        self.wrapper(hash("Some", &[]), value)
    }

    fn serialize_unit(self) -> Hashed {
        Ok(hash("()", &[]))
    }

    fn serialize_unit_struct(self, name: Name) -> Hashed {
        Ok(hash("struct", name.as_bytes()))
    }

    fn serialize_unit_variant(self, name: Name, _: u32, variant: Name) -> Hashed {
        Ok(hash(name, variant.as_bytes()))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Hashed {
        self.wrapper(hash("struct", name.as_bytes()), value)
    }

    fn serialize_newtype_variant<T>(self, name: Name, _: u32, variant: Name, value: &T) -> Hashed
    where
        T: Serialize + ?Sized,
    {
        let container = self.container(name, variant)?;
        Ok(mix(container.label, value.serialize(container.inner)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Hashed<Container> {
        self.container("[]", "")
    }

    fn serialize_tuple(self, _: usize) -> Hashed<Container> {
        self.container("()", "")
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Hashed<Container> {
        self.container(name, "")
    }

    fn serialize_tuple_variant(self, name: Name, _: u32, of: Name, _: usize) -> Hashed<Container> {
        self.container(name, of)
    }

    fn serialize_map(self, _: Option<usize>) -> Hashed<Container> {
        self.container("{}", "")
    }

    fn serialize_struct(self, name: Name, _: usize) -> Hashed<Container> {
        self.container(name, "")
    }

    fn serialize_struct_variant(self, name: Name, _: u32, of: Name, _: usize) -> Hashed<Container> {
        self.container(name, of)
    }

    fn is_human_readable(&self) -> bool {
        self.is_text
    }
}

struct Container {
    inner: Hasher,
    label: u64,
    key: u64,
    sum: u64,
}

impl Container {
    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed<()> {
        self.sum = self.sum.wrapping_add(mix(self.key, value.serialize(self.inner)?));
        Ok(())
    }
}

macro_rules! containers {
    ($($trait:ident::$method:ident($($key:ident)?) $({ $more:item })?),*) => {$(
        impl ser::$trait for Container {
            type Ok = u64;
            type Error = Error;

            $($more)?

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Hashed<()> {
                $(self.key = hash($key, &[]);)?
                self.add(value)
            }

            fn end(self) -> Hashed {
                Ok(mix(self.label, self.sum))
            }
        }
    )*};
}
containers!(
    SerializeSeq::serialize_element(),
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(key),
    SerializeStructVariant::serialize_field(key),
    SerializeMap::serialize_value() {
        fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Hashed<()> {
            key.serialize(self.inner).map(|hash| self.key = hash)
        }
    }
);
