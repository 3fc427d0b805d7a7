//! Smooth weighted round robin without a lock or a schedule in memory.
//!
//! Each instance owns a range of tickets as long as its weight. The sequence advances by a fixed
//! step that has no common divisor with the number of tickets, so each round uses every ticket
//! once. The step is close to the golden ratio of a round, which spreads the turns of a heavy
//! instance over the round.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rand::{Rng, RngExt as _};

const INVERSE_GOLDEN_RATIO: f64 = 0.618_033_988_749_895;
/// The same as a fraction of 2^64.
const INVERSE_GOLDEN_RATIO_BITS: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug)]
pub(super) struct RoundRobin {
    /// The greatest common divisor of the weights. Dividing by it keeps a round short.
    weight_unit: u64,
    round_length: u64,
    step: u64,
    turn: AtomicU64,
}

impl RoundRobin {
    /// Starts at a random turn, so that sidecars do not all begin with the same instance. At least
    /// one weight must be above 0.
    pub(super) fn new(weights: impl Iterator<Item = u64>, rng: &mut impl Rng) -> Self {
        let (weight_unit, total) = weights.fold((0, 0), |(unit, total), weight| {
            (greatest_common_divisor(unit, weight), total + weight)
        });
        let round_length: u64 = total / weight_unit;
        let mut step = (round_length as f64 * INVERSE_GOLDEN_RATIO).round() as u64;
        while greatest_common_divisor(step, round_length) != 1 {
            step += 1;
        }
        let turn = AtomicU64::new(rng.random::<u32>().into());
        Self { weight_unit, round_length, step, turn }
    }

    /// Returns the next ticket, which is below the sum of the weights.
    pub(super) fn next_ticket(&self) -> u64 {
        self.ticket(self.turn.fetch_add(1, Relaxed))
    }

    /// Like [`Self::next_ticket`], but each round starts elsewhere. Otherwise a caller that repeats
    /// a sequence of requests could send all slow ones to the same instance.
    pub(super) fn next_shuffled_ticket(&self) -> u64 {
        let turn = self.turn.fetch_add(1, Relaxed);
        let fraction = (turn / self.round_length).wrapping_mul(INVERSE_GOLDEN_RATIO_BITS);
        let offset = (u128::from(fraction) * u128::from(self.round_length)) >> u64::BITS;
        self.ticket(turn + offset as u64)
    }

    fn ticket(&self, turn: u64) -> u64 {
        let position = u128::from(turn) * u128::from(self.step) % u128::from(self.round_length);
        position as u64 * self.weight_unit
    }
}

fn greatest_common_divisor(mut first: u64, mut second: u64) -> u64 {
    while second != 0 {
        (first, second) = (second, first % second);
    }
    first
}
