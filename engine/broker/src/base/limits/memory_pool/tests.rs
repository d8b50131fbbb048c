//! Tests of the memory pool.

use highwater_sim_runtime::TestRuntime;

use super::*;

const MIB: usize = 1 << 20;

type Held = Vec<(Arc<MemoryHolder>, Reservation)>;

pub(in crate::base::limits) fn holder(user: &str) -> Arc<MemoryHolder> {
    MemoryHolder::new(&Principal::user(user), Waker::noop())
}

/// The monitor of an account in which a single kind of buffer has a limit of `bytes`.
pub(in crate::base::limits) fn monitor(world: &Runtime, bytes: usize) -> LimitMonitor {
    let budget = highwater_types::MemoryBudget::new(4 * bytes);
    LimitMonitor::new(world, MemoryAccount::new(budget))
}

fn with_pool(test: impl AsyncFnOnce(&Arc<MemoryPool>)) {
    let world = TestRuntime::new(1);
    let pool =
        PoolConfig::new(&world, &monitor(&world, 16 * MIB), MemoryKind::Responses).pool("test");
    world.block_on(test(&pool));
    assert_eq!(pool.used(), 0);
}

/// `count` connections of `user`, for each of which 1 MiB is counted.
fn hold(pool: &Arc<MemoryPool>, user: &str, count: usize) -> Held {
    let holders = (0..count).map(|_| holder(user));
    holders
        .map(|holder| {
            (
                Arc::clone(&holder),
                pool.reserve(&holder, MIB + pool.config.uncounted()),
            )
        })
        .collect()
}

fn reclaimed(held: &Held) -> Vec<usize> {
    (0..held.len())
        .filter(|at| held[*at].0.is_reclaimed())
        .collect()
}

#[test]
fn the_overshoot_of_the_largest_holder_is_bounded_and_leaves_the_headroom_to_others() {
    with_pool(async |pool| {
        let (other, greedy) = (hold(pool, "other", 3), hold(pool, "greedy", 100));
        assert_eq!(pool.used(), 33 * MIB);
        // The first reclaimed connection has not freed its memory, so later ones close themselves.
        assert_eq!(
            reclaimed(&greedy),
            Vec::from_iter([1].into_iter().chain(31..100))
        );
        assert!(reclaimed(&other).is_empty());
        assert!(pool.admit(&Principal::user("other")));
        assert!(!pool.admit(&Principal::user("greedy")));
    });
}

#[test]
fn old_connections_are_reclaimed_while_they_free_their_memory() {
    with_pool(async |pool| {
        let mut fleet = hold(pool, "fleet", 33);
        for _ in 0..3 {
            fleet.extend(hold(pool, "fleet", 1));
            assert_eq!(reclaimed(&fleet), [1]);
            fleet.remove(1);
        }
    });
}

#[test]
fn a_principal_that_needs_more_than_the_headroom_reclaims_after_the_grace_period() {
    with_pool(async |pool| {
        let (greedy, _other) = (hold(pool, "greedy", 16), hold(pool, "other", 4));
        assert!(!pool.admit(&Principal::user("other")));
        pool.config.runtime.sleep(GRACE).await;
        assert!(pool.admit(&Principal::user("other")));
        assert_eq!(reclaimed(&greedy), [1, 2, 3]);
    });
}

#[test]
fn a_principal_reclaims_only_stalled_connections_from_itself() {
    with_pool(async |pool| {
        let fleet = hold(pool, "fleet", 16);
        for is_admitted in [false, true] {
            pool.config
                .runtime
                .sleep(pool.config.stalled_after / 2)
                .await;
            assert_eq!(pool.admit(&Principal::user("fleet")), is_admitted);
        }
        assert_eq!(reclaimed(&fleet), [0]);
    });
}

#[test]
fn a_pool_shrinks_when_state_takes_its_memory() {
    with_pool(async |pool| {
        let fleet = hold(pool, "fleet", 30);
        let state = highwater_runtime::Table::new(MemoryKind::Metadata, &pool.config.monitor);
        state.add(&Principal::anonymous(), 12 * MIB);
        pool.shrink();
        assert_eq!((pool.used(), reclaimed(&fleet).len()), (21 * MIB, 9));
    });
}
