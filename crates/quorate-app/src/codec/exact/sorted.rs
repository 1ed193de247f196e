//! Writes hash maps and hash sets in the order of their keys' MessagePack encodings, so that equal
//! values have equal bytes on every replica.

use std::any::type_name;

use serde::ser::{self, Serialize, Serializer};

/// A value, a serializer or a part of one, which passes the wrapper on to everything inside.
pub(super) struct Sorted<T>(pub(super) T);

impl<T: Serialize> Serialize for Sorted<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Sorted(serializer))
    }
}

/// Other collections keep their order, which can be part of the value. Serde tells them apart only
/// by their type. A hash table that this misses is still restored exactly.
fn is_hash_table<I>() -> bool {
    let (name, _) = type_name::<I>().split_once('<').unwrap_or_default();
    name.ends_with("::HashMap") || name.ends_with("::HashSet")
}

fn order(key: &impl Serialize) -> Vec<u8> {
    // A key that cannot be encoded fails when it is written.
    rmp_serde::to_vec_named(&Sorted(key)).unwrap_or_default()
}

type Name = &'static str;

macro_rules! scalars {
    ($($method:ident($($arg:ident: $type:ty),*)),*) => {$(
        fn $method(self, $($arg: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($arg),*)
        }
    )*};
}

macro_rules! wrappers {
    ($($method:ident($($arg:ident: $type:ty),*)),*) => {$(
        fn $method<T>(self, $($arg: $type,)* value: &T) -> Result<S::Ok, S::Error>
        where
            T: Serialize + ?Sized,
        {
            self.0.$method($($arg,)* &Sorted(value))
        }
    )*};
}

macro_rules! containers {
    ($($trait:ident: $method:ident($($arg:ident: $type:ty),*)),*) => {$(
        type $trait = Sorted<S::$trait>;

        fn $method(self, $($arg: $type),*) -> Result<Self::$trait, S::Error> {
            self.0.$method($($arg),*).map(Sorted)
        }
    )*};
}

impl<S: Serializer> Serializer for Sorted<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    scalars! {
        serialize_i8(v: i8), serialize_i16(v: i16), serialize_i32(v: i32), serialize_i64(v: i64),
        serialize_u8(v: u8), serialize_u16(v: u16), serialize_u32(v: u32), serialize_u64(v: u64),
        serialize_i128(v: i128), serialize_u128(v: u128), serialize_f32(v: f32),
        serialize_f64(v: f64), serialize_bool(v: bool), serialize_char(v: char),
        serialize_str(v: &str), serialize_bytes(v: &[u8]), serialize_none(), serialize_unit(),
        serialize_unit_struct(name: Name),
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }
    wrappers! {
        serialize_some(), serialize_newtype_struct(name: Name),
        serialize_newtype_variant(name: Name, index: u32, variant: Name)
    }
    containers! {
        SerializeSeq: serialize_seq(len: Option<usize>),
        SerializeMap: serialize_map(len: Option<usize>),
        SerializeTuple: serialize_tuple(len: usize),
        SerializeTupleStruct: serialize_tuple_struct(name: Name, len: usize),
        SerializeStruct: serialize_struct(name: Name, len: usize),
        SerializeTupleVariant: serialize_tuple_variant(name: Name, at: u32, of: Name, len: usize),
        SerializeStructVariant: serialize_struct_variant(name: Name, at: u32, of: Name, len: usize)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        if !is_hash_table::<I>() {
            return self.0.collect_seq(items.into_iter().map(Sorted));
        }
        let mut items = Vec::from_iter(items);
        items.sort_by_cached_key(order);
        self.0.collect_seq(items.into_iter().map(Sorted))
    }

    fn collect_map<K: Serialize, V: Serialize, I>(self, entries: I) -> Result<S::Ok, S::Error>
    where
        I: IntoIterator<Item = (K, V)>,
    {
        let wrap = |(key, value)| (Sorted(key), Sorted(value));
        if !is_hash_table::<I>() {
            return self.0.collect_map(entries.into_iter().map(wrap));
        }
        let mut entries = Vec::from_iter(entries);
        entries.sort_by_cached_key(|(key, _)| order(key));
        self.0.collect_map(entries.into_iter().map(wrap))
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! parts {
    ($($trait:ident { $($method:ident($($key:ident)?)),* })*) => {$(
        impl<S: ser::$trait> ser::$trait for Sorted<S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T>(&mut self, $($key: Name,)? value: &T) -> Result<(), S::Error>
            where
                T: Serialize + ?Sized,
            {
                self.0.$method($($key,)? &Sorted(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}
parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(key) }
    SerializeStructVariant { serialize_field(key) }
}
