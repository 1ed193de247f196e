//! Storage for the values of one leaf.

use std::mem;
use std::ops::Range;

/// A sequence of values, addressed by position.
pub(crate) trait Column: Clone + Default {
    type Item: ?Sized;
    type Owned;

    fn item(&self, at: usize) -> &Self::Item;
    fn item_mut(&mut self, at: usize) -> &mut Self::Item;
    fn insert(&mut self, at: usize, item: &Self::Item);
    fn replace(&mut self, at: usize, item: &Self::Item) -> Self::Owned;
    fn remove(&mut self, at: usize) -> Self::Owned;
    /// Removes and returns the items from `at` on.
    fn split(&mut self, at: usize) -> Self;
    fn append(&mut self, upper: Self);
}

/// Grows by a quarter. Doubling would leave about a third of the image's memory unused.
pub(super) fn reserve<T>(items: &mut Vec<T>, additional: usize) {
    if items.capacity() - items.len() < additional {
        items.reserve_exact(additional + items.len() / 4);
    }
}

impl<T: Clone> Column for Vec<T> {
    type Item = T;
    type Owned = T;

    fn item(&self, at: usize) -> &T {
        &self[at]
    }

    fn item_mut(&mut self, at: usize) -> &mut T {
        &mut self[at]
    }

    fn insert(&mut self, at: usize, item: &T) {
        reserve(self, 1);
        Vec::insert(self, at, item.clone());
    }

    fn replace(&mut self, at: usize, item: &T) -> T {
        mem::replace(&mut self[at], item.clone())
    }

    fn remove(&mut self, at: usize) -> T {
        Vec::remove(self, at)
    }

    fn split(&mut self, at: usize) -> Self {
        let upper = self.split_off(at);
        self.shrink_to_fit();
        upper
    }

    fn append(&mut self, upper: Self) {
        self.reserve_exact(upper.len());
        self.extend(upper);
    }
}

/// Slices of any length, stored back to back.
#[derive(Clone, Default)]
pub(crate) struct Packed<T> {
    /// The end of each slice in `data`.
    ends: Vec<usize>,
    data: Vec<T>,
}

impl<T> Packed<T> {
    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |previous| self.ends[previous])
    }

    fn range(&self, at: usize) -> Range<usize> {
        self.start(at)..self.ends[at]
    }
}

impl<T: Copy + Default> Column for Packed<T> {
    type Item = [T];
    type Owned = Vec<T>;

    fn item(&self, at: usize) -> &[T] {
        &self.data[self.range(at)]
    }

    fn item_mut(&mut self, at: usize) -> &mut [T] {
        let range = self.range(at);
        &mut self.data[range]
    }

    fn insert(&mut self, at: usize, item: &[T]) {
        let start = self.start(at);
        if at == self.ends.len() {
            reserve(&mut self.data, item.len());
            self.data.extend_from_slice(item);
            return Column::insert(&mut self.ends, at, &self.data.len());
        }
        Column::insert(&mut self.ends, at, &start);
        self.replace(at, item);
    }

    fn replace(&mut self, at: usize, item: &[T]) -> Vec<T> {
        let Range { start, end } = self.range(at);
        let old = self.data[start..end].to_vec();
        if item.len() != old.len() {
            let len = self.data.len();
            let growth = item.get(old.len()..).unwrap_or_default();
            reserve(&mut self.data, growth.len());
            self.data.extend_from_slice(growth);
            self.data.copy_within(end..len, start + item.len());
            self.data.truncate(len + item.len() - old.len());
            for end in &mut self.ends[at..] {
                *end = *end + item.len() - old.len();
            }
        }
        self.item_mut(at).copy_from_slice(item);
        old
    }

    fn remove(&mut self, at: usize) -> Vec<T> {
        let old = self.replace(at, &[]);
        self.ends.remove(at);
        old
    }

    fn split(&mut self, at: usize) -> Self {
        let start = self.start(at);
        let mut ends = Column::split(&mut self.ends, at);
        ends.iter_mut().for_each(|end| *end -= start);
        Packed { ends, data: Column::split(&mut self.data, start) }
    }

    fn append(&mut self, mut upper: Self) {
        upper.ends.iter_mut().for_each(|end| *end += self.data.len());
        Column::append(&mut self.ends, upper.ends);
        Column::append(&mut self.data, upper.data);
    }
}
