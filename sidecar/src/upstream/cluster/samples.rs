//! The recent response times of one instance.

use std::time::Duration;

const CAPACITY: usize = 32;

/// The time until a response's headers, in microseconds. A failure is slower than any response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample(u32);

impl Sample {
    pub(super) const FAILURE: Self = Self(u32::MAX);

    pub(super) fn after(time: Duration) -> Self {
        Self(u32::try_from(time.as_micros()).unwrap_or(u32::MAX).min(u32::MAX - 1))
    }

    pub(super) fn time(self) -> Duration {
        Duration::from_micros(self.0.into())
    }

    /// Returns a share of the time. A failure stays a failure.
    pub(super) fn percent(self, percent: u32) -> Self {
        if self == Self::FAILURE { self } else { Self(self.0 / 100 * percent) }
    }
}

/// The last samples, in a ring.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Samples {
    ring: [Sample; CAPACITY],
    /// The number of samples that were ever added.
    count: usize,
}

impl Samples {
    pub(super) fn push(&mut self, sample: Sample) {
        self.ring[self.count % CAPACITY] = sample;
        self.count += 1;
    }

    pub(super) fn replace_newest(&mut self, sample: Sample) {
        self.count = self.count.saturating_sub(1);
        self.push(sample);
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn newest_first(&self) -> impl DoubleEndedIterator<Item = Sample> {
        (0..self.count).rev().take(CAPACITY).map(|position| self.ring[position % CAPACITY])
    }
}
