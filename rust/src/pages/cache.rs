//! Blocks that have passed their check, by the number of their first page.

use std::sync::Arc;

type Block = Arc<Vec<u8>>;

#[derive(Clone, Default)]
struct Slot {
    block: Option<(u64, Block)>,
    /// The page that was last read for this slot. Only its second read caches a page, so a scan
    /// neither empties the cache nor fills memory that the processor has not cached.
    candidate: u64,
}

/// A block is in the slot that its page number selects, or nowhere.
pub struct Cache {
    slots: Vec<Slot>,
    bytes: usize,
    bytes_max: usize,
    /// The slot that is emptied next when blocks of several pages exceed `bytes_max`.
    hand: usize,
}

impl Cache {
    /// Both sizes are powers of two.
    pub fn new(bytes_max: usize, page_bytes: usize) -> Cache {
        Cache { slots: vec![Slot::default(); bytes_max / page_bytes], bytes: 0, bytes_max, hand: 0 }
    }

    fn index(&self, number: u64) -> usize {
        number as usize & (self.slots.len() - 1)
    }

    pub fn get(&self, number: u64) -> Option<&Block> {
        let (cached, block) = self.slots[self.index(number)].block.as_ref()?;
        (*cached == number).then_some(block)
    }

    /// Note that a block was read, and keep it if it was also the last one read for its slot.
    pub fn offer(&mut self, number: u64, block: &Block) {
        let index = self.index(number);
        if std::mem::replace(&mut self.slots[index].candidate, number) != number {
            return;
        }
        self.empty(index);
        self.slots[index].block = Some((number, block.clone()));
        self.bytes += block.len();
        while self.bytes > self.bytes_max {
            self.empty(self.hand);
            self.hand = (self.hand + 1) % self.slots.len();
        }
    }

    pub fn forget(&mut self, number: u64) {
        if self.get(number).is_some() {
            self.empty(self.index(number));
        }
    }

    fn empty(&mut self, index: usize) {
        if let Some((_, block)) = self.slots[index].block.take() {
            self.bytes -= block.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_twice(cache: &mut Cache, number: u64, bytes: usize) {
        let block = Arc::new(vec![number as u8; bytes]);
        cache.offer(number, &block);
        assert!(cache.get(number).is_none());
        cache.offer(number, &block);
    }

    #[test]
    fn a_block_is_kept_from_its_second_read_until_it_is_rewritten_or_displaced() {
        let mut cache = Cache::new(64, 8);
        read_twice(&mut cache, 3, 8);
        cache.forget(11);
        assert_eq!((cache.get(3).map(|block| block[0]), cache.get(11)), (Some(3), None));
        read_twice(&mut cache, 11, 8);
        assert_eq!((cache.get(3), cache.bytes), (None, 8));
        cache.forget(11);
        assert_eq!((cache.get(11), cache.bytes), (None, 0));
    }

    #[test]
    fn blocks_of_several_pages_stay_within_the_limit() {
        let mut cache = Cache::new(64, 8);
        for number in 1..100 {
            read_twice(&mut cache, number, 24);
            let held: usize = (0..100).filter_map(|n| cache.get(n)).map(|block| block.len()).sum();
            assert!(held == cache.bytes && (24..=64).contains(&held));
        }
    }
}
