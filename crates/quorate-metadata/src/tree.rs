//! A copy-on-write B+ tree.
//!
//! A clone shares every node. A write copies the shared nodes on its path, and changes unshared
//! nodes in place. A leaf stores its values in one [`Column`], so an entry needs no allocation of
//! its own, even if values differ in length.
//!
//! Most work visits neighboring keys. A search therefore starts where the node's last one ended, and
//! a leaf that receives a run of ascending keys is split at the end of the run.

mod column;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use self::column::reserve;
pub(crate) use self::column::{Column, Packed};

/// A node with more keys is split. Unit tests use small nodes to get deep trees.
const MAX_KEYS: usize = if cfg!(test) { 4 } else { 64 };
/// A node that a removal leaves with fewer keys is merged with a sibling.
const MIN_KEYS: usize = MAX_KEYS / 4;
/// The number of neighboring keys that a search compares one by one.
const SCAN: usize = MAX_KEYS.isqrt();

/// A sorted map from `K` to the items of the column `C`.
#[derive(Clone)]
pub(crate) struct Tree<K, C> {
    root: Arc<Node<K, C>>,
    len: usize,
}

/// A sorted map with values of a fixed size.
pub(crate) type Map<K, V> = Tree<K, Vec<V>>;

#[derive(Clone)]
struct Node<K, C> {
    /// In a branch, `keys[i]` is the lower bound of `children[i + 1]`.
    keys: Vec<K>,
    /// Empty in a branch.
    values: C,
    /// Empty in a leaf.
    children: Vec<Arc<Node<K, C>>>,
    last_search: Hint,
    /// The position after the leaf's last insertion.
    inserted: usize,
    /// Whether the last insertion came right after the one before.
    is_in_run: bool,
}

/// A position that lookups can update. Any value is valid.
#[derive(Default)]
struct Hint(AtomicUsize);

impl Clone for Hint {
    fn clone(&self) -> Hint {
        Hint(self.0.load(Relaxed).into())
    }
}

impl<K, C> Node<K, C> {
    fn new(keys: Vec<K>, values: C, children: Vec<Arc<Self>>) -> Arc<Self> {
        let last_search = Hint::default();
        Arc::new(Node { keys, values, children, last_search, inserted: 0, is_in_run: false })
    }
}

impl<K, C: Default> Default for Tree<K, C> {
    fn default() -> Self {
        Tree { root: Node::new(Vec::new(), C::default(), Vec::new()), len: 0 }
    }
}

impl<K: Ord + Clone, C: Column> Tree<K, C> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, key: &K) -> Option<&C::Item> {
        // Every partition record looks into the table of unknown tags, which is normally empty.
        if self.len == 0 {
            return None;
        }
        let mut node = &*self.root;
        while !node.is_leaf() {
            node = &node.children[node.child_for(key)];
        }
        node.find(key).ok().map(|at| node.values.item(at))
    }

    /// Copies shared nodes even if the key is absent.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut C::Item> {
        let mut node = Arc::make_mut(&mut self.root);
        while !node.is_leaf() {
            let at = node.child_for(key);
            node = Arc::make_mut(&mut node.children[at]);
        }
        node.find(key).ok().map(|at| node.values.item_mut(at))
    }

    /// Inserts, replaces or (for `None`) removes an entry. Returns the previous value.
    pub(crate) fn set(&mut self, key: &K, value: Option<&C::Item>) -> Option<C::Owned> {
        let old = Arc::make_mut(&mut self.root).set(key, value);
        self.len = self.len + usize::from(value.is_some()) - usize::from(old.is_some());
        if self.root.keys.len() > MAX_KEYS {
            let (bound, upper) = Arc::make_mut(&mut self.root).split();
            let children = vec![Arc::clone(&self.root), upper];
            self.root = Node::new(vec![bound], C::default(), children);
        } else if let [only] = self.root.children.as_slice() {
            self.root = Arc::clone(only);
        }
        old
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, C> {
        self.seek_past(|_| false)
    }

    /// Iterates over the keys greater than `after`, or over all keys.
    pub(crate) fn after(&self, after: Option<K>) -> Iter<'_, K, C> {
        self.seek_past(|key| Some(key) <= after.as_ref())
    }

    /// Iterates from the first key that `skip` rejects. `skip` must accept a prefix of the order.
    pub(crate) fn seek_past(&self, skip: impl Fn(&K) -> bool) -> Iter<'_, K, C> {
        Iter { root: &self.root, position: self.root.seek(&skip) }
    }

    /// Returns a reader of the current entries that is unaffected by later writes.
    pub(crate) fn reader(&self) -> Reader<K, C> {
        Reader { stack: vec![Arc::clone(&self.root)], at: 0 }
    }

    /// Returns the least key that only one tree has, or whose values are not `equal`.
    pub(crate) fn first_difference<'a>(
        &'a self,
        other: &'a Self,
        equal: impl Fn(&C::Item, &C::Item) -> bool,
    ) -> Option<&'a K> {
        let (mut ours, mut theirs) = (self.iter(), other.iter());
        loop {
            match (ours.next(), theirs.next()) {
                (Some(a), Some(b)) if a.0 == b.0 && equal(a.1, b.1) => {}
                (a, b) => return a.into_iter().chain(b).map(|(key, _)| key).min(),
            }
        }
    }
}

impl<K: Ord + Clone, C: Column> Node<K, C> {
    fn is_leaf(&self) -> bool {
        self.children.is_empty()
    }

    /// Counts the keys up to and including `key`. In a branch, that is the index of its child.
    fn child_for(&self, key: &K) -> usize {
        let hint = self.last_search.0.load(Relaxed).min(self.keys.len());
        let at = match self.keys.split_at(hint) {
            ([lower @ .., last], _) if last > key => count_up_to(lower, key),
            (_, [next, upper @ ..]) if next <= key => {
                let near = upper.iter().take(SCAN).position(|other| other > key);
                hint + 1 + near.unwrap_or_else(|| count_up_to(upper, key))
            }
            _ => return hint,
        };
        self.last_search.0.store(at, Relaxed);
        at
    }

    /// Returns the position of a key in a leaf, or the position at which to insert it.
    fn find(&self, key: &K) -> Result<usize, usize> {
        let end = self.child_for(key);
        end.checked_sub(1).filter(|&at| self.keys[at] == *key).ok_or(end)
    }

    fn seek(&self, skip: &impl Fn(&K) -> bool) -> Option<(&Self, usize)> {
        let at = self.keys.partition_point(skip);
        match self.is_leaf() {
            true => (at < self.keys.len()).then_some((self, at)),
            false => self.children[at..].iter().find_map(|child| child.seek(skip)),
        }
    }

    fn set(&mut self, key: &K, value: Option<&C::Item>) -> Option<C::Owned> {
        if !self.is_leaf() {
            let at = self.child_for(key);
            let old = Arc::make_mut(&mut self.children[at]).set(key, value);
            self.rebalance(at, value.is_none());
            return old;
        }
        match (self.find(key), value) {
            (Ok(at), Some(value)) => Some(self.values.replace(at, value)),
            (Ok(at), None) => {
                self.keys.remove(at);
                Some(self.values.remove(at))
            }
            (Err(at), Some(value)) => {
                reserve(&mut self.keys, 1);
                self.keys.insert(at, key.clone());
                self.values.insert(at, value);
                (self.is_in_run, self.inserted) = (at == self.inserted, at + 1);
                *self.last_search.0.get_mut() = at + 1;
                None
            }
            (Err(_), None) => None,
        }
    }

    /// Brings the size of a child back within its limits.
    fn rebalance(&mut self, mut at: usize, is_removal: bool) {
        if is_removal && self.children[at].keys.len() < MIN_KEYS {
            at = at.saturating_sub(1);
            let bound = self.keys.remove(at);
            let upper = Arc::unwrap_or_clone(self.children.remove(at + 1));
            let lower = Arc::make_mut(&mut self.children[at]);
            if !lower.is_leaf() {
                lower.keys.push(bound);
            }
            Column::append(&mut lower.keys, upper.keys);
            lower.values.append(upper.values);
            lower.children.extend(upper.children);
        }
        if self.children[at].keys.len() > MAX_KEYS {
            let (bound, upper) = Arc::make_mut(&mut self.children[at]).split();
            self.keys.insert(at, bound);
            self.children.insert(at + 1, upper);
        }
    }

    /// Splits off the upper part, and returns it with its lower bound.
    fn split(&mut self) -> (K, Arc<Self>) {
        // The rest of a run is then appended, and moves no other rows.
        let at = match self.is_in_run {
            true => self.inserted.clamp(MIN_KEYS, MAX_KEYS),
            false => self.keys.len() / 2,
        };
        let mut keys = Column::split(&mut self.keys, at);
        let (bound, values, children) = match self.is_leaf() {
            true => (keys[0].clone(), self.values.split(at), Vec::new()),
            false => (keys.remove(0), C::default(), self.children.split_off(at + 1)),
        };
        (bound, Node::new(keys, values, children))
    }
}

/// Counts the sorted keys up to and including `key`. The loads of each pass are independent, so it
/// waits for memory twice, where a binary search would wait at nearly every step.
fn count_up_to<K: Ord>(keys: &[K], key: &K) -> usize {
    let (blocks, _) = keys.as_chunks::<SCAN>();
    let start = SCAN * blocks.iter().filter(|block| block[SCAN - 1] <= *key).count();
    start + keys[start..].iter().take(SCAN - 1).filter(|other| *other <= key).count()
}

/// A borrowing iterator. It does not allocate: it finds each leaf from the root.
pub(crate) struct Iter<'a, K, C> {
    root: &'a Node<K, C>,
    position: Option<(&'a Node<K, C>, usize)>,
}

impl<'a, K: Ord + Clone, C: Column> Iterator for Iter<'a, K, C> {
    type Item = (&'a K, &'a C::Item);

    fn next(&mut self) -> Option<Self::Item> {
        let (leaf, at) = self.position?;
        let key = &leaf.keys[at];
        self.position = match at + 1 < leaf.keys.len() {
            true => Some((leaf, at + 1)),
            false => self.root.seek(&|other| other <= key),
        };
        Some((key, leaf.values.item(at)))
    }
}

/// An owning iterator. It releases the nodes it has read, so writers need not copy them.
pub(crate) struct Reader<K, C> {
    /// The unread subtrees, with the next one on top.
    stack: Vec<Arc<Node<K, C>>>,
    at: usize,
}

impl<K: Ord + Clone, C: Column> Reader<K, C> {
    pub(crate) fn read(&mut self) -> Option<(&K, &C::Item)> {
        while let Some(node) = self.stack.pop_if(|top| !top.is_leaf() || self.at == top.keys.len())
        {
            self.stack.extend(node.children.iter().rev().cloned());
            self.at = 0;
        }
        let (leaf, at) = (self.stack.last()?, self.at);
        self.at += 1;
        Some((&leaf.keys[at], leaf.values.item(at)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_tree_and_its_clones_behave_like_btree_maps(
            writes in prop::collection::vec((any::<u8>(), prop::option::of(0..5u8)), 0..600),
        ) {
            let mut tree = Tree::<u8, Packed<u8>>::default();
            let mut model = BTreeMap::new();
            let mut clones = Vec::new();
            let removals = writes.iter().map(|(key, _)| (*key, None));
            for (key, len) in writes.iter().copied().chain(removals) {
                let value = len.map(|len| (0..len).map(|byte| byte ^ key).collect::<Vec<_>>());
                let old = tree.set(&key, value.as_deref());
                prop_assert_eq!(tree.get(&key), value.as_deref());
                prop_assert_eq!(old, model.remove(&key));
                model.extend(value.map(|value| (key, value)));
                if key % 16 == 0 {
                    clones.push((key, tree.clone(), model.clone()));
                }
            }
            prop_assert!(tree.root.is_leaf() && tree.len() == 0);
            for (after, tree, model) in clones {
                let entries = model.iter().map(|(key, value)| (key, value.as_slice()));
                let rest = entries.clone().filter(|(key, _)| **key > after);
                prop_assert!(tree.after(Some(after)).eq(rest));
                prop_assert_eq!(tree.len(), model.len());
                let mut reader = tree.reader();
                for entry in entries.map(Some).chain([None, None]) {
                    prop_assert_eq!(reader.read(), entry);
                }
            }
        }
    }
}
