//! Tests of a follower that gets a bad response.

use super::*;

#[test]
fn a_follower_rejects_corrupt_records_and_fetches_them_again() {
    let (rt, _, leader, follower) = replicated();
    append(&leader, 1, "b").expect("space");
    let position = follower.position().expect("it follows");
    let mut result = leader.read_for_follower(TWO, &position, 1 << 20);
    let Some(FetchResult::Records { bytes, .. }) = &mut result else {
        panic!("the leader has a record");
    };
    let mut corrupt = bytes.to_vec();
    *corrupt.last_mut().expect("it is not empty") ^= 1;
    *bytes = corrupt.into();
    follower.apply_fetch_result(position.leader_epoch, result.expect("see above"));
    assert_eq!(
        (follower.status(), follower.offsets().end),
        (Status::Online, Offset(1))
    );
    replicate(&rt, &leader, &follower);
    assert_eq!(follower.offsets().end, Offset(2));
}
