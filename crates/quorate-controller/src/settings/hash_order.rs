//! The iteration order of Java's `HashMap`. Of several invalid keys in a request, Kafka reports the
//! first in this order.

/// The capacity of a `HashMap` that is created without one.
pub(crate) const DEFAULT_CAPACITY: usize = 16;

/// Sorts distinct keys, given in insertion order, as a map of this initial capacity does.
fn sort<V>(entries: &mut [(&str, V)], capacity: usize) {
    let buckets = capacity.max((entries.len() * 4).div_ceil(3)).next_power_of_two();
    entries.sort_by_cached_key(|(key, _)| {
        let units = key.encode_utf16().map(u32::from);
        let hash = units.fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit));
        (hash ^ hash >> 16) as usize % buckets
    });
}

/// Keeps the last value of each key, in the order of a map of this initial capacity.
pub(crate) fn collect<'a, V>(
    entries: impl IntoIterator<Item = (&'a str, V)>,
    capacity: usize,
) -> Vec<(&'a str, V)> {
    let (mut unique, mut positions) = (Vec::new(), std::collections::BTreeMap::new());
    for entry in entries {
        let position = *positions.entry(entry.0).or_insert(unique.len());
        match unique.get_mut(position) {
            Some(earlier) => *earlier = entry,
            None => unique.push(entry),
        }
    }
    sort(&mut unique, capacity);
    unique
}
