//! The shares of users in the sessions, their bytes, and the rounds of wills.

use highwater_types::SessionResponse::{Saved, TooManyBytes};
use highwater_types::{ConnectionEnd, SaveSession, SessionKey, SessionRequest, SessionResponse};

use super::{Harness, connection};
use crate::sessions::SessionUsage;
use crate::sessions::will_queue::WillQueue;

impl Harness {
    fn with_limits(sessions_max: usize, bytes_max: usize) -> Self {
        let account = highwater_runtime::MemoryAccount::default();
        account.set_state_limit(bytes_max);
        Self {
            usage: Some(SessionUsage::new(sessions_max, &account)),
            account,
            ..Self::default()
        }
    }

    /// Creates or resumes a stored session with a will.
    fn open(&mut self, user: &str, client: u64, number: u64) -> Option<bool> {
        self.key = format!("{client}\0{user}").leak();
        self.connect(number, false, 9, Some(5))
    }

    /// Saves a snapshot of the connection 2, with `len` bytes of progress.
    fn grow(&mut self, number: u64, filter: Option<String>, len: usize) -> Option<SessionResponse> {
        self.request(SessionRequest::Save(SaveSession {
            connection: connection(2),
            number,
            expiry_s: 9,
            subscriptions: Vec::from_iter(filter.map(|it| (it, Some("v".into())))),
            progress: Some(vec![0; len].into()),
            end: None,
            close_reason: None,
        }))
    }
}

#[test]
fn a_user_at_the_session_limit_blocks_no_other_even_after_a_failover() {
    let mut harness = Harness::with_limits(40, 1 << 30);
    assert_eq!(
        (0..50).filter_map(|it| harness.open("eve", it, 1)).count(),
        40
    );
    assert_eq!(harness.limited, ["User:eve mqtt_sessions"; 10]);
    // The next broker is far above its limit.
    let mut harness = Harness {
        log: harness.log,
        ..Harness::with_limits(20, 16_000)
    };
    harness.restart();
    harness.account.mark_loaded();
    assert_eq!(harness.open("eve", 40, 1), None);
    assert_eq!(harness.open("ann", 0, 1), Some(false));
    assert_eq!(harness.open("eve", 0, 2), Some(true));
    assert_eq!(harness.grow(1, None, 100), Some(Saved));
}

#[test]
fn the_reserve_is_for_existing_sessions_and_the_headroom_for_other_users() {
    let (mut harness, filter) = (Harness::with_limits(1_000, 100_000), || {
        Some("f".repeat(2_000))
    });
    harness.open("eve", 0, 1);
    harness.save(1, 1, 9, Some(ConnectionEnd::WithoutWill));
    assert!((1..1_000).any(|it| harness.open("eve", it, 1).is_none()));
    let used = harness.usage().used();
    assert!((99_000..=100_000).contains(&used.1), "{used:?}");
    harness.restart();
    assert_eq!(harness.usage().used(), used);

    assert_eq!(harness.open("eve", 0, 2), Some(true));
    assert_eq!(harness.grow(1, filter(), 0), Some(TooManyBytes));
    assert_eq!(harness.grow(2, None, 5_000), Some(Saved));
    assert_eq!(harness.grow(3, None, 8_000), Some(TooManyBytes));
    assert_eq!(harness.grow(4, None, 5_000), Some(Saved));
    assert_eq!(harness.open("ann", 0, 2), Some(false));
    assert_eq!(harness.grow(1, filter(), 1_000), Some(Saved));
    assert_eq!(harness.limited, ["User:eve mqtt_session_bytes"; 3]);
}

#[test]
fn an_expired_session_frees_its_share() {
    let mut harness = Harness::default();
    harness.open("ann", 0, 1);
    harness.save(1, 1, 9, Some(ConnectionEnd::WithWill));
    assert_eq!(harness.usage().used().0, 1);
    harness.pass(9_000);
    assert_eq!(harness.usage().used(), (0, 0));
}

#[test]
fn wills_are_taken_from_each_user_in_turn() {
    let mut queue = WillQueue::default();
    let keys = ["a\0eve", "b\0eve", "c\0eve", "d\0ann", "e"];
    queue.extend(keys.map(SessionKey::from_encoded));
    let order: String = queue.map(|it| it.client_id().to_owned()).collect();
    assert_eq!(order, "adebc");
}
