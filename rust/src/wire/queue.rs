//! A queue of bytes waiting for flow control. Small writes share buffers; large are not copied.
//!
//! A hole reserves the place of bytes that another thread produces, and blocks all later bytes.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Borrowed bytes, kept until they are sent.
///
/// A page of a list has a thousand pieces. Making one allocates nothing, and its length is known
/// without a look at memory that another thread has written.
pub struct Piece {
    owner: Arc<dyn AsRef<[u8]> + Send + Sync>,
    range: Range<usize>,
}

impl Piece {
    pub fn whole(owner: impl AsRef<[u8]> + Send + Sync + 'static) -> Piece {
        Piece { range: 0..owner.as_ref().len(), owner: Arc::new(owner) }
    }

    pub fn part(owner: Arc<Vec<u8>>, range: Range<usize>) -> Piece {
        Piece { owner, range }
    }

    pub fn bytes(&self) -> &[u8] {
        &(*self.owner).as_ref()[self.range.clone()]
    }

    pub fn size(&self) -> usize {
        self.range.len()
    }
}

/// Small pushes share buffers of about this size, which are freed as they are sent.
const BUFFER_BYTES: usize = 64 << 10;

/// The memory that a group of queues holds. A part counts in full until its last byte is sent.
#[derive(Clone, Default)]
pub struct Held(Arc<AtomicUsize>);

impl Held {
    pub fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }
}

enum Part {
    Gathered(Vec<u8>),
    Kept(Piece),
    Hole(Arc<()>),
}

impl Part {
    fn bytes(&self) -> &[u8] {
        match self {
            Part::Gathered(bytes) => bytes,
            Part::Kept(piece) => piece.bytes(),
            Part::Hole(_) => &[],
        }
    }
}

/// First in, first out. Nothing is moved or copied as a whole, however long the queue is.
pub struct Queue {
    parts: VecDeque<Part>, // only holes are empty
    start: usize,          // bytes of the first part that were already sent
    len: usize,
    ready: usize, // bytes before the first hole
    holes: usize,
    held: Held,
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.held.0.fetch_sub(self.start + self.len, Relaxed);
    }
}

impl Queue {
    pub fn new(held: Held) -> Self {
        Queue { parts: VecDeque::new(), start: 0, len: 0, ready: 0, holes: 0, held }
    }

    /// The number of queued bytes, including those after holes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The number of bytes that can be sent now.
    pub fn ready(&self) -> usize {
        self.ready
    }

    /// Whether the queue has neither bytes nor holes.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the queue has no holes.
    pub fn is_filled(&self) -> bool {
        self.holes == 0
    }

    fn count(&mut self, size: usize) {
        self.held.0.fetch_add(size, Relaxed);
        self.len += size;
        if self.holes == 0 {
            self.ready += size;
        }
    }

    pub fn push(&mut self, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        self.count(data.len());
        let Some(Part::Gathered(last)) = self.parts.back_mut() else {
            return self.parts.push_back(Part::Gathered(data.to_vec()));
        };
        let free = BUFFER_BYTES.saturating_sub(last.len());
        let (fitting, rest) = data.split_at(free.min(data.len()));
        last.extend_from_slice(fitting);
        if !rest.is_empty() {
            // Buffers that grow by doubling waste up to a third of a stalled stream's memory.
            let mut next = Vec::with_capacity(BUFFER_BYTES.max(rest.len()));
            next.extend_from_slice(rest);
            self.parts.push_back(Part::Gathered(next));
        }
    }

    pub fn keep(&mut self, piece: Piece) {
        let size = piece.size();
        if size > 0 {
            self.count(size);
            self.parts.push_back(Part::Kept(piece));
        }
    }

    /// Reserve a place for `fill`. The returned handle expires when the queue is dropped.
    pub fn leave_hole(&mut self) -> Weak<()> {
        let hole = Arc::new(());
        let name = Arc::downgrade(&hole);
        self.holes += 1;
        self.parts.push_back(Part::Hole(hole));
        name
    }

    /// Replace the hole with `bytes`, which must not be empty. Drops them if the hole is gone.
    pub fn fill(&mut self, name: &Weak<()>, bytes: Vec<u8>) {
        let is_it = |part: &Part| match part {
            Part::Hole(hole) => std::ptr::eq(Arc::as_ptr(hole), name.as_ptr()),
            Part::Gathered(_) | Part::Kept(_) => false,
        };
        let Some(at) = self.parts.iter().position(is_it) else { return };
        self.held.0.fetch_add(bytes.len(), Relaxed);
        self.len += bytes.len();
        self.holes -= 1;
        self.parts[at] = Part::Kept(Piece::whole(bytes));
        let before = self.parts.iter().take_while(|part| !matches!(part, Part::Hole(_)));
        self.ready = before.map(|part| part.bytes().len()).sum::<usize>() - self.start;
    }

    /// Append the next `size` bytes, at most `ready`, to `out`; fully sent parts are freed.
    pub fn pop_into(&mut self, size: usize, out: &mut Vec<u8>) {
        let mut left = size.min(self.ready);
        self.len -= left;
        self.ready -= left;
        while left > 0
            && let Some(first) = self.parts.front()
        {
            let bytes = &first.bytes()[self.start..];
            let taken = &bytes[..left.min(bytes.len())];
            out.extend_from_slice(taken);
            left -= taken.len();
            if taken.len() < bytes.len() {
                self.start += taken.len();
            } else {
                self.held.0.fetch_sub(self.start + taken.len(), Relaxed);
                self.start = 0;
                self.parts.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn popped(queue: &mut Queue, size: usize) -> Vec<u8> {
        let mut out = Vec::new();
        queue.pop_into(size, &mut out);
        out
    }

    #[test]
    fn what_goes_in_comes_out_in_order_whatever_the_cuts() {
        let all: Vec<u8> = (0..500_000_u32).map(|i| (i % 251) as u8).collect();
        for cut in [1 << 10, 16_384, 70_001, 1 << 20] {
            let mut queue = Queue::new(Held::default());
            let mut rest = &all[..];
            for number in 0.. {
                let size = rest.len().min(1 + 7919 * number);
                let (data, after) = rest.split_at(size);
                if number % 2 == 0 {
                    queue.push(data)
                } else {
                    queue.keep(Piece::whole(data.to_vec()))
                }
                rest = after;
                if rest.is_empty() {
                    break;
                }
            }
            let mut out = Vec::new();
            while !queue.is_empty() {
                let before = (queue.len(), out.len());
                queue.pop_into(cut, &mut out);
                assert_eq!(out.len() - before.1, cut.min(before.0));
                assert_eq!(before.0 - queue.len(), out.len() - before.1);
            }
            assert!(out == all);
        }
    }

    #[test]
    fn nothing_passes_a_hole_and_holes_are_filled_in_any_order() {
        let mut queue = Queue::new(Held::default());
        queue.push(b"ab");
        let first = queue.leave_hole();
        queue.push(b"cd");
        let second = queue.leave_hole();
        queue.keep(Piece::whole(b"ef".to_vec()));
        assert_eq!((queue.len(), queue.ready()), (6, 2));
        assert_eq!(popped(&mut queue, 1), b"a");
        queue.fill(&second, b"22".to_vec());
        assert_eq!((queue.len(), queue.ready()), (7, 1));
        assert_eq!(popped(&mut queue, 9), b"b");
        assert!(!queue.is_empty() && queue.ready() == 0);
        queue.fill(&first, b"1".to_vec());
        assert_eq!((queue.len(), queue.ready()), (7, 7));
        assert_eq!(popped(&mut queue, 3), b"1cd");
        queue.fill(&first, b"again".to_vec());
        assert_eq!(popped(&mut queue, 9), b"22ef");
        assert!(queue.is_empty());
        let third = queue.leave_hole();
        assert_eq!(third.strong_count(), 1);
        drop(queue);
        assert_eq!(third.strong_count(), 0);
    }

    #[test]
    fn a_piece_is_freed_with_its_last_byte() {
        struct Counted(#[allow(dead_code)] Arc<()>);
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                b"abc"
            }
        }
        let counter = Arc::new(());
        let mut queue = Queue::new(Held::default());
        for _ in 0..3 {
            queue.keep(Piece::whole(Counted(Arc::clone(&counter))));
        }
        assert_eq!(popped(&mut queue, 2), b"ab");
        assert_eq!(Arc::strong_count(&counter), 4);
        assert_eq!(popped(&mut queue, 1), b"c");
        assert_eq!(Arc::strong_count(&counter), 3);
        assert_eq!(popped(&mut queue, 4), b"abca");
        assert_eq!(Arc::strong_count(&counter), 2);
        drop(queue);
        assert_eq!(Arc::strong_count(&counter), 1);
    }

    #[test]
    fn a_part_is_held_until_its_last_byte_is_sent_or_its_queue_is_dropped() {
        let held = Held::default();
        let (mut one, mut other) = (Queue::new(held.clone()), Queue::new(held.clone()));
        one.keep(Piece::whole(vec![0; 100]));
        one.push(b"0123456789");
        let hole = other.leave_hole();
        other.fill(&hole, vec![0; 1000]);
        popped(&mut one, 99);
        popped(&mut other, 1);
        assert_eq!(held.bytes(), 1110);
        popped(&mut one, 2);
        assert_eq!(held.bytes(), 1010);
        drop((one, other));
        assert_eq!(held.bytes(), 0);
    }

    #[test]
    fn a_long_queue_allocates_little_more_than_it_holds() {
        for size in [100, 4_075, 40_000] {
            let mut queue = Queue::new(Held::default());
            while queue.len() < 1 << 20 {
                queue.push(&vec![0; size]);
            }
            let capacities = queue.parts.iter().map(|part| match part {
                Part::Gathered(bytes) => bytes.capacity(),
                Part::Kept(_) | Part::Hole(_) => 0,
            });
            assert!(capacities.sum::<usize>() < queue.len() + 2 * BUFFER_BYTES);
        }
    }

    #[test]
    fn small_pushes_share_a_buffer_and_empty_ones_are_nothing() {
        let mut queue = Queue::new(Held::default());
        queue.push(b"");
        queue.keep(Piece::whole(Vec::new()));
        assert_eq!((queue.len(), queue.parts.len()), (0, 0));
        for _ in 0..1000 {
            queue.push(b"0123456789");
        }
        assert_eq!((queue.len(), queue.parts.len()), (10_000, 1));
        assert_eq!(popped(&mut queue, usize::MAX).len(), 10_000);
        assert_eq!((queue.len(), queue.parts.len()), (0, 0));
    }
}
