//! A leaky-bucket counter, for events that are acceptable at a low rate or in short bursts.

use std::time::{Duration, Instant};

/// A count that decreases by one per `every`.
pub struct Rate {
    every: Duration,
    count: u32,
    since: Option<Instant>, // when `count` was last reduced
}

impl Rate {
    pub fn new(every: Duration) -> Self {
        Rate { every, count: 0, since: None }
    }

    /// Count an event and return the current count, including that event.
    pub fn add(&mut self, now: Instant) -> u32 {
        let since = self.since.get_or_insert(now);
        let steps = now.saturating_duration_since(*since).as_nanos() / self.every.as_nanos();
        let forgotten = u32::try_from(steps).unwrap_or(u32::MAX);
        if forgotten >= self.count {
            (self.count, *since) = (0, now);
        } else {
            self.count -= forgotten;
            *since += self.every * forgotten;
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgets_one_each_time() {
        let mut rate = Rate::new(Duration::from_millis(10));
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        assert_eq!([rate.add(start), rate.add(start), rate.add(at(5))], [1, 2, 3]);
        assert_eq!(rate.add(at(15)), 3);
        assert_eq!(rate.add(at(20)), 3);
        assert_eq!(rate.add(at(1000)), 1);
    }
}
