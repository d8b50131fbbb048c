//! Exchanges of replicas between two brokers. They leave the replica counts unchanged, but cost two
//! copies, so they correct only a deviation of more than 10 % from the mean.

use super::equalizer::Role;
use super::{Assignment, descending};

/// A broker's bytes may always deviate this much from the mean.
const BYTES_TOLERANCE: u64 = 64 << 20;

/// The largest number of passes over all pairs of brokers.
const BYTE_PASSES_MAX: usize = 8;

impl Assignment<'_> {
    /// Exchanges large replicas of the brokers with the most bytes for small ones.
    pub(super) fn swap_for_bytes(&mut self) {
        let mut bytes = self.totals(Role::Replica, |partition| partition.bytes);
        for _ in 0..BYTE_PASSES_MAX {
            let before = bytes.clone();
            for (high, low) in pairs(&before) {
                self.swap_bytes_between(&mut bytes, high, low);
            }
            if bytes == before {
                break;
            }
        }
    }

    fn swap_bytes_between(&mut self, bytes: &mut [u64], high: usize, low: usize) {
        if !is_uneven(bytes, high, low, BYTES_TOLERANCE) {
            return;
        }
        let mut smallest = self
            .movable(low, high, |replicas| replicas)
            .into_iter()
            .peekable();
        for (large_bytes, large) in self
            .movable(high, low, |replicas| replicas)
            .into_iter()
            .rev()
        {
            let Some(&(small_bytes, small)) = smallest.peek() else {
                return;
            };
            let is_worthwhile = large_bytes > 2 * small_bytes && large_bytes >= 1 << 20;
            if !is_worthwhile || !is_uneven(bytes, high, low, BYTES_TOLERANCE) {
                return;
            }
            // A larger difference would mostly reverse the imbalance.
            let difference = large_bytes - small_bytes;
            if difference <= (bytes[high] - bytes[low]) / 3 * 2 {
                smallest.next();
                self.exchange(large, high, low);
                self.exchange(small, high, low);
                bytes[high] -= difference;
                bytes[low] += difference;
            }
        }
    }

    /// Exchanges leader replicas for follower replicas. This is needed where elections cannot help,
    /// as on a broker with most of the unreplicated partitions. Returns whether anything changed.
    pub(super) fn swap_for_leaders(&mut self) -> bool {
        let before = self.totals(Role::Leader, |_| 1);
        let mut counts = before.clone();
        for (high, low) in pairs(&before) {
            if !is_uneven(&counts, high, low, 1) {
                continue;
            }
            let leaders = self.movable(high, low, |replicas| &replicas[..1]);
            let followers = self.movable(low, high, |replicas| &replicas[1..]);
            for ((_, leader), (_, follower)) in leaders.into_iter().zip(followers) {
                if !is_uneven(&counts, high, low, 1) {
                    break;
                }
                self.exchange(leader, high, low);
                self.exchange(follower, high, low);
                counts[high] -= 1;
                counts[low] += 1;
            }
        }
        counts != before
    }

    /// The partitions whose replica can move and is among the `selected` ones, each after its size,
    /// smallest first.
    fn movable(
        &self,
        from: usize,
        to: usize,
        selected: impl Fn(&[usize]) -> &[usize],
    ) -> Vec<(u64, usize)> {
        let all = (0..self.replicas.len()).filter(|index| {
            selected(&self.replicas[*index]).contains(&from) && self.can_move(*index, from, to)
        });
        let mut all = Vec::from_iter(all.map(|index| (self.partitions[index].bytes, index)));
        all.sort_unstable();
        all
    }
}

/// All pairs of a broker and one with a lower total, the most distant first.
fn pairs(totals: &[u64]) -> Vec<(usize, usize)> {
    let order = descending(totals);
    let with_lower =
        |(at, high): (usize, usize)| order[at + 1..].iter().rev().map(move |low| (high, *low));
    order
        .iter()
        .copied()
        .enumerate()
        .flat_map(with_lower)
        .collect()
}

/// Whether `high` is above the mean and `low` below it, one by more than 10 % and `tolerance`.
fn is_uneven(totals: &[u64], high: usize, low: usize, tolerance: u64) -> bool {
    let (count, sum) = (totals.len() as u64, totals.iter().sum::<u64>());
    let above = (totals[high] * count).saturating_sub(sum);
    let below = sum.saturating_sub(totals[low] * count);
    above.min(below) > 0 && above.max(below) > (sum / 10).max(tolerance * count)
}
