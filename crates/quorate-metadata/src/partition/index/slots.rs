//! A direct-mapped write cache.

const SLOTS: usize = u32::BITS as usize;

/// Values that wait to be written. Each key has one slot, and evicts another key from it.
#[derive(Clone)]
pub(super) struct Slots<K, V> {
    slots: [Option<(K, V)>; SLOTS],
    /// One bit for each slot in use.
    used: u32,
}

impl<K, V> Default for Slots<K, V> {
    fn default() -> Self {
        Slots { slots: [const { None }; SLOTS], used: 0 }
    }
}

impl<K: PartialEq, V: Default> Slots<K, V> {
    pub(super) fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Returns the value of a key, which starts as the default. Equal keys need equal hashes.
    #[inline(always)]
    pub(super) fn get(&mut self, hash: i32, key: K, evict: impl FnOnce(K, V)) -> &mut V {
        let index = hash.cast_unsigned() as usize % SLOTS;
        if self.slots[index].as_ref().is_none_or(|(other, _)| *other != key) {
            self.claim(index, key, evict);
        }
        &mut self.slots[index].as_mut().expect("the key has its slot").1
    }

    #[inline(never)]
    fn claim(&mut self, index: usize, key: K, evict: impl FnOnce(K, V)) {
        self.used |= 1 << index;
        if let Some((other, value)) = self.slots[index].replace((key, V::default())) {
            evict(other, value);
        }
    }

    /// Evicts all values.
    pub(super) fn drain(&mut self, mut evict: impl FnMut(K, V)) {
        while self.used != 0 {
            if let Some((key, value)) = self.slots[self.used.trailing_zeros() as usize].take() {
                evict(key, value);
            }
            self.used &= self.used - 1;
        }
    }
}
