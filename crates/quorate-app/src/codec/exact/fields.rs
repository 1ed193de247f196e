//! Finds fields of the input that a type has ignored.
//!
//! Serde drops them silently, and out of a deserializer's sight where it buffers the input. So the
//! decoded value is encoded again. A field that is missing from that output is unknown, an alias,
//! or skipped when writing. A probe tells which: it decodes the input with that field's value
//! replaced. Only an ignored field leaves the result unchanged.

use std::any::type_name;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::iter;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Depth, Format, Kind, Sorted, fingerprint};
use crate::Result;

/// A probe decodes the whole input. Beyond this many bytes in all, a field that recurs among the
/// same neighbours is probed only once.
const REPEATED_PROBE_BYTES: usize = 64 << 10;
/// Bounds the work for one input. Further fields are accepted, because stored data must decode.
const MAX_PROBES: usize = 256;
/// The same bound for maps that the output lacks, such as those in a retired field. Their keys may
/// be data, so further ones are accepted without a probe.
const MAX_UNPAIRED_PROBES: usize = 64;
/// The number of variants with the same keys that are told apart.
const MAX_TAGS: usize = 16;
/// The number of output fields among which the new name of an alias is sought.
const MAX_RENAMED: usize = 64;

pub(super) fn check<F: Format, T>(input: &[u8], value: &T) -> Result<()>
where
    T: Serialize + DeserializeOwned,
{
    let mut output = Vec::new();
    // A type can read variants that it no longer writes. Then every field needs a probe.
    let output = F::write(&Sorted(value), &mut output).ok().map(|()| &*output);
    let mut search = Search {
        input,
        value,
        probed: HashSet::new(),
        tags: HashMap::new(),
        tag_probes: MAX_PROBES,
        repeats: REPEATED_PROBE_BYTES / input.len().max(1),
        unpaired: 0,
        format: PhantomData::<F>,
    };
    search.compare(input, output, Depth::default())
}

struct Search<'a, F, T> {
    input: &'a [u8],
    value: &'a T,
    /// Hashes of a key with its neighbours.
    probed: HashSet<u64>,
    /// The texts that a neighbour of a probed field has had.
    tags: HashMap<(u64, u64), HashSet<u64>>,
    /// The remaining probes of a field with a new tag, and without one.
    tag_probes: usize,
    repeats: usize,
    unpaired: usize,
    format: PhantomData<F>,
}

impl<F: Format, T: Serialize + DeserializeOwned> Search<'_, F, T> {
    /// Checks a part of the input, given its counterpart in the output if that is known.
    fn compare(&mut self, input: &[u8], output: Option<&[u8]>, depth: Depth) -> Result<()> {
        let kind = F::kind(input);
        let output = output.filter(|output| F::kind(output) == kind);
        match kind {
            _ if output == Some(input) => Ok(()),
            Kind::Map => match output {
                Some(output) => self.compare_maps(input, output, depth.in_container()?),
                None => self.check_unpaired_map(input, depth.in_container()?),
            },
            Kind::Array => self.compare_arrays(input, output, depth.in_container()?),
            Kind::Text | Kind::Other => Ok(()),
        }
    }

    fn compare_arrays(&mut self, input: &[u8], output: Option<&[u8]>, depth: Depth) -> Result<()> {
        // A set can change its order, so an element may be anywhere.
        let is_container = |value: &&[u8]| matches!(F::kind(value), Kind::Map | Kind::Array);
        let outputs = || output.into_iter().flat_map(F::children).filter(is_container);
        let mut surplus = HashMap::<_, isize>::new();
        outputs().for_each(|element| *surplus.entry(element).or_default() += 1);
        for element in F::children(input).filter(is_container) {
            surplus.entry(element).and_modify(|count| *count -= 1);
        }
        let mut outputs = outputs();
        for element in F::children(input).filter(is_container) {
            let output = outputs.next();
            if surplus.get(element).is_none_or(|count| *count < 0) {
                self.compare(element, output.filter(|it| have_same_tags::<F>(element, it)), depth)?;
            }
        }
        Ok(())
    }

    fn check_unpaired_map(&mut self, input: &[u8], depth: Depth) -> Result<()> {
        let mut neighbours = DefaultHasher::new();
        entries::<F>(input).for_each(|(key, _)| key.hash(&mut neighbours));
        for (key, value) in entries::<F>(input) {
            if self.unpaired == MAX_UNPAIRED_PROBES {
                break;
            }
            let mut class = neighbours.clone();
            key.hash(&mut class);
            self.unpaired += usize::from(!self.probed.contains(&class.finish()));
            if self.needs_probe(input, class.finish()) {
                self.probe(key, value)?;
            }
            self.compare(value, None, depth)?;
        }
        Ok(())
    }

    fn compare_maps(&mut self, input: &[u8], output: &[u8], depth: Depth) -> Result<()> {
        let outputs = || entries::<F>(output);
        let mut unmatched: HashMap<_, _> = outputs().collect();
        let mut suspects = Vec::new();
        for (key, value) in entries::<F>(input) {
            match unmatched.remove(key) {
                Some(output) => self.compare(value, Some(output), depth)?,
                None if suspects.len() == MAX_PROBES => {}
                None => suspects.push((key, value)),
            }
        }
        if suspects.is_empty() {
            return Ok(());
        }
        let mut neighbours = DefaultHasher::new();
        entries::<F>(input).for_each(|(key, _)| key.hash(&mut neighbours));
        // The order of a flattened hash map differs between replicas.
        outputs().fold(0, |sum: u64, (key, _)| sum.wrapping_add(hash(key))).hash(&mut neighbours);
        let added = outputs().filter(|(key, _)| unmatched.contains_key(key));
        let mut added: Vec<_> = added.map(|(_, value)| value).take(MAX_RENAMED).collect();
        for (key, value) in suspects {
            let equal = added.iter().position(|it| *it == value);
            let mut class = neighbours.clone();
            (key, equal.is_some()).hash(&mut class);
            if self.needs_probe(input, class.finish()) {
                self.probe(key, value)?;
            }
            let mut alike = (0..added.len()).filter(|at| F::kind(added[*at]) == F::kind(value));
            let renamed = equal.or(alike.next().filter(|_| alike.next().is_none()));
            self.compare(value, renamed.map(|at| added.remove(at)), depth)?;
        }
        Ok(())
    }

    /// Whether a field of `map` needs a probe. `class` is a hash of its key and its neighbours.
    fn needs_probe(&mut self, map: &[u8], class: u64) -> bool {
        if self.probed.len() == MAX_PROBES && !self.probed.contains(&class) {
            return false;
        }
        // Variants can have the same keys. Any text may be the tag that tells them apart.
        let mut has_new_tag = false;
        for (key, text) in entries::<F>(map).filter(|(_, value)| F::kind(value) == Kind::Text) {
            let texts = self.tags.entry((class, hash(key))).or_default();
            has_new_tag |= texts.len() < MAX_TAGS && texts.insert(hash(text));
        }
        if self.probed.insert(class) {
            return true;
        }
        let budget = if has_new_tag { &mut self.tag_probes } else { &mut self.repeats };
        budget.checked_sub(1).map(|left| *budget = left).is_some()
    }

    /// Fails if the type ignores `value`, which is a part of the input.
    fn probe(&self, key: &[u8], value: &[u8]) -> Result<()> {
        let start = value.as_ptr().addr() - self.input.as_ptr().addr();
        let changed = [&self.input[..start], F::POISON, &self.input[start + value.len()..]];
        let print = |value| fingerprint(value, F::IS_TEXT).ok();
        match F::read::<T>(&changed.concat()) {
            Ok((other, _)) if print(&other) == print(self.value) => {
                let name: String = F::show(key).unwrap_or_default().chars().take(64).collect();
                let step = "if a newer version of the program wrote it, upgrade this node";
                Err(format!("unknown field {name:?} in {}; {step}", type_name::<T>()).into())
            }
            _ => Ok(()),
        }
    }
}

fn hash(bytes: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(bytes)
}

fn entries<F: Format>(map: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut children = F::children(map);
    iter::from_fn(move || children.next().zip(children.next()))
}

/// Whether two maps can be the same variant: no key has one text here and another there.
fn have_same_tags<F: Format>(input: &[u8], output: &[u8]) -> bool {
    if F::kind(input) != Kind::Map || F::kind(output) != Kind::Map {
        return true;
    }
    let is_text = |(_, value): &(&[u8], &[u8])| F::kind(value) == Kind::Text;
    let texts: HashMap<_, _> = entries::<F>(output).filter(is_text).collect();
    entries::<F>(input).filter(is_text).all(|(key, it)| texts.get(key).is_none_or(|to| *to == it))
}
