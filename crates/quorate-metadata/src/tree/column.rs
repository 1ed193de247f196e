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

/// Without it, a new leaf would be moved for nearly each of its first entries.
const MIN_GROWTH: usize = 7;

/// Grows by a quarter. Doubling would leave about a third of the image's memory unused.
pub(super) fn reserve<T>(items: &mut Vec<T>, additional: usize) {
    if items.capacity() - items.len() < additional {
        items.reserve_exact(additional + (items.len() / 4).max(MIN_GROWTH));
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

/// Slices of any length, stored back to back in one array.
///
/// A new slice goes to the end of the array, wherever its position is, so it moves no others.
#[derive(Clone, Default)]
pub(crate) struct Packed<T> {
    spans: Vec<Span>,
    data: Vec<T>,
}

/// The place of a slice in the array.
#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
}

impl Span {
    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

impl<T: Copy> Packed<T> {
    /// Adds a slice to the end of the array.
    fn store(&mut self, item: &[T]) -> Span {
        let index = |len| u32::try_from(len).expect("the rows of a leaf are a few batches long");
        let start = index(self.data.len());
        reserve(&mut self.data, item.len());
        self.data.extend_from_slice(item);
        Span { start, end: index(self.data.len()) }
    }

    /// Removes a slice from the array, and closes the gap.
    fn release(&mut self, gap: Span) -> Vec<T> {
        let len = gap.end - gap.start;
        for span in self.spans.iter_mut().filter(|span| span.start >= gap.end) {
            *span = Span { start: span.start - len, end: span.end - len };
        }
        self.data.drain(gap.range()).collect()
    }

    /// Copies slices into a column without spare capacity.
    fn gather<'a>(items: impl Iterator<Item = &'a [T]> + Clone) -> Self
    where
        T: 'a,
    {
        let spans = Vec::with_capacity(items.clone().count());
        let data = Vec::with_capacity(items.clone().map(<[T]>::len).sum());
        let mut column = Packed { spans, data };
        for item in items {
            let span = column.store(item);
            column.spans.push(span);
        }
        column
    }

    fn items(&self, positions: Range<usize>) -> impl Iterator<Item = &[T]> + Clone {
        self.spans[positions].iter().map(|span| &self.data[span.range()])
    }
}

impl<T: Copy + Default> Column for Packed<T> {
    type Item = [T];
    type Owned = Vec<T>;

    fn item(&self, at: usize) -> &[T] {
        &self.data[self.spans[at].range()]
    }

    fn item_mut(&mut self, at: usize) -> &mut [T] {
        &mut self.data[self.spans[at].range()]
    }

    fn insert(&mut self, at: usize, item: &[T]) {
        let span = self.store(item);
        Column::insert(&mut self.spans, at, &span);
    }

    fn replace(&mut self, at: usize, item: &[T]) -> Vec<T> {
        let stored = self.item_mut(at);
        if stored.len() == item.len() {
            let old = stored.to_vec();
            stored.copy_from_slice(item);
            return old;
        }
        let old = self.release(self.spans[at]);
        self.spans[at] = self.store(item);
        old
    }

    fn remove(&mut self, at: usize) -> Vec<T> {
        let span = self.spans.remove(at);
        self.release(span)
    }

    fn split(&mut self, at: usize) -> Self {
        let upper = Packed::gather(self.items(at..self.spans.len()));
        *self = Packed::gather(self.items(0..at));
        upper
    }

    fn append(&mut self, upper: Self) {
        let items = self.items(0..self.spans.len()).chain(upper.items(0..upper.spans.len()));
        *self = Packed::gather(items);
    }
}
