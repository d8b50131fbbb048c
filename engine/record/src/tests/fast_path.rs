//! Compares [`VerifiedFrames::step_fast`] with [`VerifiedFrames::step`].

use super::*;
use crate::frame::{self, at};

/// Checks every frame that the fast path accepts in `bytes`, and returns their number.
fn compare<const IS_BARE: bool>(bytes: &[u8]) -> usize {
    let Ok(Some(batch)) = StoredBatch::parse(bytes, AT, crc_seed()) else {
        return 0;
    };
    let (mut frames, mut taken) = (batch.verified_frames(), 0);
    loop {
        let mut fast = frames.clone();
        let slow = frames.step(Check::All);
        if let Some(frame) = fast.step_fast::<IS_BARE>() {
            assert_eq!(slow, Some(Ok(frame)));
            assert_eq!(format!("{fast:?}"), format!("{frames:?}"));
            taken += 1;
        }
        if slow.is_none() {
            return taken;
        }
    }
}

#[test]
fn the_fast_path_accepts_only_what_the_slow_path_accepts() {
    let mut random = ChaCha8Rng::seed_from_u64(7);
    let mut bare_count = 0;
    for _ in 0..100 {
        let records: Vec<_> = (0..3).map(|_| any_record(&mut random)).collect();
        let mut batch = staged(&records, 0, None);
        batch.assign(crc_seed(), Offset(10), LeaderEpoch(2));
        let frames: Vec<_> = batch.frames().collect();
        let start = frames[0].frame_len;
        let end = start + frames[1].frame_len;
        let data_at = end - frames[1].value.map_or(0, <[u8]>::len);
        assert_eq!(
            compare::<false>(batch.bytes()),
            1,
            "the frame in the middle"
        );
        bare_count += compare::<true>(batch.bytes());
        for bit in 8 * start..8 * end {
            let mut bytes = batch.bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                compare::<false>(&bytes) + compare::<true>(&bytes),
                0,
                "bit {bit}"
            );
            // With a matching CRC, only the other checks can reject the frame.
            let head = &mut bytes[start..data_at];
            let offset = Offset(u64::from_be_bytes(*head.first_chunk().expect("a head")));
            let crc = frame::frame_crc(head) ^ crc_seed().mask(offset, Some(LeaderEpoch(2)));
            head[at::FRAME_CRC..at::KEY_LEN].copy_from_slice(&crc.to_be_bytes());
            compare::<false>(&bytes);
            compare::<true>(&bytes);
        }
    }
    assert!(bare_count > 0, "no frame was bare");
}
