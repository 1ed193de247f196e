//! Stands between a deserializer and a type. It bounds the depth, corrects floats, and notices when
//! the type takes input without saying what it expects.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::Depth;

/// Takes the float that the deserializer has just parsed, and whether an `f32` is expected. Returns
/// its exact value, or `None` if it has none.
type CorrectFloat<'a> = &'a dyn Fn(f64, bool) -> Option<f64>;

/// The state of one decoding.
#[derive(Default)]
pub(in crate::codec) struct Reader<'a> {
    correct_float: Option<CorrectFloat<'a>>,
    may_have_ignored: Cell<bool>,
}

impl<'a> Reader<'a> {
    /// For a format that has floats as text, and in quotes if they are keys.
    pub(in crate::codec) fn for_text(correct_float: CorrectFloat<'a>) -> Reader<'a> {
        Reader { correct_float: Some(correct_float), ..Reader::default() }
    }

    /// Returns the value, and whether the type may have ignored a part of the input.
    pub(in crate::codec) fn read<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        &self,
        from: D,
    ) -> Result<(T, bool), D::Error> {
        let place = Place { reader: self, depth: Depth::default(), is_key: false, is_f32: false };
        let value = Watched(PhantomData, place).deserialize(from)?;
        Ok((value, self.may_have_ignored.get()))
    }
}

#[derive(Clone, Copy)]
struct Place<'a> {
    reader: &'a Reader<'a>,
    depth: Depth,
    is_key: bool,
    is_f32: bool,
}

impl<'a> Place<'a> {
    fn enter<E: Error>(self, step: fn(Depth) -> Result<Depth, Name>) -> Result<Place<'a>, E> {
        Ok(Place { depth: step(self.depth).map_err(E::custom)?, is_f32: false, ..self })
    }
}

/// Any party to a deserialization. It wraps each party that it passes on.
struct Watched<'a, T>(T, Place<'a>);

type Name = &'static str;

macro_rules! forward {
    ($($method:ident($($arg:ident: $type:ty),*)),*) => {$(
        fn $method<V: Visitor<'de>>(self, $($arg: $type,)* to: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($arg,)* Watched(to, self.1))
        }
    )*};
}

macro_rules! floats {
    ($($method:ident: $type:ty, $visit:ident, $is_f32:literal);*) => {$(
        fn $method<V: Visitor<'de>>(self, to: V) -> Result<V::Value, D::Error> {
            if self.1.is_key && self.1.reader.correct_float.is_some() {
                let key = String::deserialize(self.0)?.parse::<$type>().ok();
                let key = key.filter(|key| key.is_finite());
                return to.$visit(key.ok_or_else(|| D::Error::custom("a key is not a number"))?);
            }
            self.0.$method(Watched(to, Place { is_f32: $is_f32, ..self.1 }))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watched<'_, D> {
    type Error = D::Error;

    forward! {
        deserialize_i8(), deserialize_i16(), deserialize_i32(), deserialize_i64(),
        deserialize_u8(), deserialize_u16(), deserialize_u32(), deserialize_u64(),
        deserialize_i128(), deserialize_u128(), deserialize_bool(), deserialize_char(),
        deserialize_str(), deserialize_string(), deserialize_bytes(), deserialize_byte_buf(),
        deserialize_option(), deserialize_unit(), deserialize_seq(), deserialize_map(),
        deserialize_identifier(), deserialize_tuple(len: usize),
        deserialize_unit_struct(name: Name), deserialize_newtype_struct(name: Name),
        deserialize_tuple_struct(name: Name, len: usize),
        deserialize_struct(name: Name, fields: &'static [Name]),
        deserialize_enum(name: Name, variants: &'static [Name])
    }
    floats!(deserialize_f32: f32, visit_f32, true; deserialize_f64: f64, visit_f64, false);

    /// Serde buffers flattened, internally tagged and untagged types through this call.
    fn deserialize_any<V: Visitor<'de>>(self, to: V) -> Result<V::Value, D::Error> {
        self.1.reader.may_have_ignored.set(true);
        self.0.deserialize_any(Watched(to, self.1))
    }

    /// Visits ignored values too, so that no float is skipped.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, to: V) -> Result<V::Value, D::Error> {
        self.deserialize_any(to)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! scalars {
    ($($method:ident($($arg:ident: $type:ty)?)),*) => {$(
        fn $method<E: Error>(self, $($arg: $type)?) -> Result<V::Value, E> {
            self.0.$method($($arg)?)
        }
    )*};
}

macro_rules! nested {
    ($($method:ident($trait:ident, $step:ident)),*) => {$(
        fn $method<A: $trait<'de>>(self, from: A) -> Result<V::Value, A::Error> {
            self.0.$method(Watched(from, self.1.enter::<A::Error>(Depth::$step)?))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watched<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    scalars! {
        visit_i8(v: i8), visit_i16(v: i16), visit_i32(v: i32), visit_i64(v: i64),
        visit_u8(v: u8), visit_u16(v: u16), visit_u32(v: u32), visit_u64(v: u64),
        visit_i128(v: i128), visit_u128(v: u128), visit_f32(v: f32), visit_bool(v: bool),
        visit_char(v: char), visit_str(v: &str), visit_borrowed_str(v: &'de str),
        visit_string(v: String), visit_bytes(v: &[u8]), visit_borrowed_bytes(v: &'de [u8]),
        visit_byte_buf(v: Vec<u8>), visit_none(), visit_unit()
    }
    nested! {
        visit_some(Deserializer, in_wrapper), visit_newtype_struct(Deserializer, in_wrapper),
        visit_seq(SeqAccess, in_container), visit_map(MapAccess, in_container),
        visit_enum(EnumAccess, in_container)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        let correct = self.1.reader.correct_float;
        let exact = correct.map_or(Some(value), |correct| correct(value, self.1.is_f32));
        self.0.visit_f64(exact.ok_or_else(|| E::custom("a number is out of range"))?)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Watched(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.0.next_element_seed(Watched(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.0.next_key_seed(Watched(seed, Place { is_key: true, ..self.1 }))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Watched(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Watched<'a, A> {
    type Error = A::Error;
    type Variant = Watched<'a, A::Variant>;

    fn variant_seed<S>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        let (name, variant) = self.0.variant_seed(Watched(seed, self.1))?;
        Ok((name, Watched(variant, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    forward!(tuple_variant(len: usize), struct_variant(fields: &'static [Name]));

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Watched(seed, self.1))
    }
}
