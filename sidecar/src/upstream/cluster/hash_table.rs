//! Consistent hashing for the policies `ring_hash` and `maglev`.
//!
//! INVARIANT: a table depends only on the addresses and weights of the instances, and not on their
//! order. Every sidecar therefore maps a key to the same instance. Changing the algorithm would
//! break this during an upgrade.

use lictor_rules::stable_hash;

/// Number of ring entries for an instance of average weight. If this number depended on the number
/// of instances, removing one instance would also move keys between the others.
const RING_ENTRIES_PER_INSTANCE: u64 = 256;
/// Upper bound of the configurable ring size. A ring of this size takes 768 KiB.
const MAX_RING_SIZE: u64 = 128 * 1024;
/// A prime number, so that every step size visits all slots. The table takes 128 KiB.
const MAGLEV_SIZE: usize = 65_537;
/// Marks a Maglev slot without an owner. It also bounds the number of members of a table.
const FREE_SLOT: u16 = u16::MAX;

/// An instance with a weight above 0.
pub(super) struct Member {
    /// `HOST:PORT`.
    pub(super) name: String,
    pub(super) weight: u64,
    /// The instance's position in its group.
    pub(super) position: usize,
}

/// Maps hashes to instances. Every member owns at least one slot.
#[derive(Debug)]
pub(super) struct HashTable {
    /// The positions of the members, ordered by name.
    positions: Vec<usize>,
    /// The owner of each slot, as an index into `positions`.
    slots: Vec<u16>,
    /// For a ring, the sorted hash of each slot. Empty for Maglev.
    ring_points: Vec<u32>,
}

impl HashTable {
    /// Builds a hash ring (Karger et al., "Consistent Hashing and Random Trees"). `members` must
    /// not be empty.
    pub(super) fn ring(mut members: Vec<Member>, min_size: u64, max_size: u64) -> Self {
        sort_and_limit_members(&mut members);
        let size = (members.len() as u64 * RING_ENTRIES_PER_INSTANCE).max(min_size);
        let counts = slot_counts(&members, size.min(max_size).clamp(1, MAX_RING_SIZE));
        let mut entries = Vec::new();
        for (owner, (member, count)) in members.iter().zip(counts).enumerate() {
            let point = |seed| ring_point(stable_hash(member.name.as_bytes(), seed));
            entries.extend((0..count).map(|seed| (point(seed), owner as u16)));
        }
        entries.sort_unstable();
        let (ring_points, slots) = entries.into_iter().unzip();
        Self { positions: members.iter().map(|it| it.position).collect(), slots, ring_points }
    }

    /// Builds a Maglev table (Eisenbud et al., "Maglev: A Fast and Reliable Software Network Load
    /// Balancer"). The members take turns to claim their next preferred slot that is still free.
    /// `members` must not be empty.
    pub(super) fn maglev(mut members: Vec<Member>) -> Self {
        sort_and_limit_members(&mut members);
        let counts = slot_counts(&members, MAGLEV_SIZE as u64);
        let mut claimants = Vec::with_capacity(members.len());
        for (owner, (member, remaining)) in members.iter().zip(counts).enumerate() {
            let hash = |seed| stable_hash(member.name.as_bytes(), seed);
            let slot = (hash(0) % MAGLEV_SIZE as u64) as usize;
            let step = (hash(1) % (MAGLEV_SIZE as u64 - 1)) as usize + 1;
            claimants.push(MaglevClaimant { owner: owner as u16, slot, step, remaining });
        }
        let (mut slots, mut free) = (vec![FREE_SLOT; MAGLEV_SIZE], MAGLEV_SIZE);
        while free > 0 && !claimants.is_empty() {
            for claimant in claimants.iter_mut().take(free) {
                claimant.claim_slot(&mut slots);
                free -= 1;
            }
            claimants.retain(|claimant| claimant.remaining > 0);
        }
        let positions = members.iter().map(|member| member.position).collect();
        Self { positions, slots, ring_points: Vec::new() }
    }

    /// Returns the positions of the instances in the key's order of preference, with repetitions.
    pub(super) fn positions_for(&self, hash: u64) -> impl Iterator<Item = usize> {
        let start = if self.ring_points.is_empty() {
            (hash % MAGLEV_SIZE as u64) as usize
        } else {
            self.ring_points.partition_point(|point| *point < ring_point(hash))
        };
        let (before, after) = self.slots.split_at(start);
        after.iter().chain(before).map(|owner| self.positions[usize::from(*owner)])
    }
}

/// A member's progress through its preferred Maglev slots.
struct MaglevClaimant {
    owner: u16,
    slot: usize,
    step: usize,
    /// Number of slots that the member may still claim.
    remaining: u64,
}

impl MaglevClaimant {
    /// Claims the next free slot. At least one slot must be free.
    fn claim_slot(&mut self, slots: &mut [u16]) {
        while slots[self.slot] != FREE_SLOT {
            self.slot = (self.slot + self.step) % MAGLEV_SIZE;
        }
        slots[self.slot] = self.owner;
        self.remaining -= 1;
    }
}

fn sort_and_limit_members(members: &mut Vec<Member>) {
    members.sort_by(|first, second| first.name.cmp(&second.name));
    members.truncate(usize::from(FREE_SLOT));
}

/// Divides `size` slots by weight. Rounds up, so the sum is at least `size`.
fn slot_counts(members: &[Member], size: u64) -> Vec<u64> {
    let total: u64 = members.iter().map(|member| member.weight).sum();
    members.iter().map(|member| (size * member.weight).div_ceil(total)).collect()
}

fn ring_point(hash: u64) -> u32 {
    (hash >> 32) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(weights: &[u64]) -> Vec<Member> {
        let member = |(position, weight): (usize, &u64)| Member {
            name: format!("10.0.0.1:{position}"),
            weight: *weight,
            position,
        };
        weights.iter().enumerate().map(member).collect()
    }

    #[test]
    fn ring_size_stays_within_its_bounds() {
        let size = |min, max| HashTable::ring(members(&[1, 1]), min, max).slots.len() as u64;
        assert_eq!(size(0, u64::MAX), 2 * RING_ENTRIES_PER_INSTANCE);
        assert_eq!((size(4_096, 8_192), size(0, 16)), (4_096, 16));
        assert_eq!(size(u64::MAX, u64::MAX), MAX_RING_SIZE);
    }

    #[test]
    fn member_with_tiny_weight_owns_a_slot() {
        let weights = [u64::from(u32::MAX), 1];
        for table in
            [HashTable::ring(members(&weights), 0, 8), HashTable::maglev(members(&weights))]
        {
            assert_eq!(table.positions_for(u64::MAX).filter(|at| *at == 1).count(), 1);
        }
    }
}
