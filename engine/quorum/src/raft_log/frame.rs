//! The Raft log's file format: a header followed by frames. All integers are big-endian.
//!
//! ```text
//! file    = header frame frame*
//! header  = magic [8] | version u32 | number u64 | crc u32                            (24 bytes)
//! frame   = magic [4] | payload_len u32 | crc u32 | synced u64 | payload
//! payload = hard state | base | entries                                   of the first frame
//!         | hard state | first u64 | entries                              of later frames
//! hard state = term u64 | vote u32 | commit u64
//! ```
//!
//! The header's CRC-32C covers the preceding 20 bytes; a frame's covers its length and everything
//! after the CRC. `synced` is the number of bytes of the file that were known to be durable when
//! the frame was written: an invalid frame below that position is corruption, not a torn tail. The
//! first frame is durable before the file is renamed into place. Specified in
//! `docs/format/quorum.md`.

use bytes::{Buf, BufMut, Bytes};
use highwater_codec::{BadReason, Input};
use highwater_types::BrokerId;

use crate::codec;
use crate::entry::{Entry, HardState, LogId, Snapshot};

/// The format version that this build writes and reads.
pub(crate) const VERSION: u32 = 1;
/// Written for "no vote"; 0 is a valid node id.
const NO_VOTE: u32 = u32::MAX;
/// The length of the file header.
pub(crate) const HEADER_LEN: usize = 24;
/// The length of a frame without its payload.
pub(crate) const FRAME_FIXED: usize = 20;

const HEADER_MAGIC: [u8; 8] = *b"HWQUORM\n";
const FRAME_MAGIC: [u8; 4] = *b"HWqf";

/// Why a file does not start with a valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    /// The header is too short, corrupt, or not that of a Raft log file.
    Corrupt,
    /// Written by another version of this program.
    OtherVersion { version: u32 },
}

/// The content of a Raft log file's first frame: the node's full Raft state when the file was
/// created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FullState {
    pub hard: HardState,
    pub base: Snapshot,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
}

/// The content of a later frame: a new hard state, and entries that replace the log from index
/// `first` onwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delta {
    pub hard: HardState,
    pub first: u64,
    pub entries: Vec<Entry>,
}

/// Encodes the header and the first frame of Raft log file `number`.
pub(crate) fn encode_start(number: u64, state: &FullState) -> Vec<u8> {
    let mut out = Vec::with_capacity(256 + state.base.state.len());
    out.put_slice(&HEADER_MAGIC);
    out.put_u32(VERSION);
    out.put_u64(number);
    out.put_u32(crc_fast::crc32_iscsi(&out));
    assert_eq!(out.len(), HEADER_LEN);
    put_frame(0, &mut out, |out| {
        put_hard_state(&state.hard, out);
        codec::put_base(&state.base, out);
        codec::put_entries(&state.entries, out);
    });
    out
}

/// Encodes a later frame, for a file whose first `synced` bytes are durable.
pub(crate) fn encode_delta(synced: u64, delta: &Delta) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    put_frame(synced, &mut out, |out| {
        put_hard_state(&delta.hard, out);
        out.put_u64(delta.first);
        codec::put_entries(&delta.entries, out);
    });
    out
}

pub(crate) fn put_frame(synced: u64, out: &mut Vec<u8>, put_payload: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_slice(&FRAME_MAGIC);
    // Placeholder for length and checksum, which are filled in below.
    out.put_u64(0);
    out.put_u64(synced);
    put_payload(out);
    let frame = &mut out[start..];
    let payload_len =
        u32::try_from(frame.len() - FRAME_FIXED).expect("a Raft log file is below 4 GiB");
    frame[4..8].copy_from_slice(&payload_len.to_be_bytes());
    let crc = frame_crc(frame);
    frame[8..12].copy_from_slice(&crc.to_be_bytes());
}

/// Computes the checksum of `frame`, which must be complete.
pub(crate) fn frame_crc(frame: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(&frame[4..8]);
    digest.update(&frame[12..]);
    digest.finalize() as u32
}

/// Reads the header at the start of `file` and returns the file's number.
///
/// # Errors
/// [`BadHeader`]: the file must not be used.
pub(crate) fn read_header(file: &[u8]) -> Result<u64, BadHeader> {
    let head: &[u8; HEADER_LEN] = file.first_chunk().ok_or(BadHeader::Corrupt)?;
    let (body, crc) = head.split_at(HEADER_LEN - 4);
    if body[..8] != HEADER_MAGIC || crc != crc_fast::crc32_iscsi(body).to_be_bytes() {
        return Err(BadHeader::Corrupt);
    }
    let version = (&body[8..]).get_u32();
    if version != VERSION {
        return Err(BadHeader::OtherVersion { version });
    }
    let number = body[12..20].try_into().expect("eight bytes");
    Ok(u64::from_be_bytes(number))
}

/// The fixed fields of an intact frame.
pub(crate) struct FrameInfo {
    /// The length of the whole frame.
    pub len: usize,
    /// The number of bytes of the file that were durable when the frame was written.
    pub synced: u64,
}

/// Verifies the frame at the start of `input`. Returns `None` if it is incomplete or corrupt.
pub(crate) fn verify(input: &[u8]) -> Option<FrameInfo> {
    let head: &[u8; FRAME_FIXED] = input.first_chunk()?;
    if head[..4] != FRAME_MAGIC {
        return None;
    }
    let payload_len = u32::from_be_bytes(head[4..8].try_into().ok()?);
    let len = FRAME_FIXED.checked_add(usize::try_from(payload_len).ok()?)?;
    let frame = input.get(..len)?;
    let is_intact = frame[8..12] == frame_crc(frame).to_be_bytes();
    let synced = u64::from_be_bytes(head[12..20].try_into().ok()?);
    is_intact.then_some(FrameInfo { len, synced })
}

/// Whether any valid frame in `input` proves that more than `position` bytes of the file were
/// durable.
pub(crate) fn proves_synced(input: &[u8], position: u64) -> bool {
    let starts = input.windows(FRAME_MAGIC.len()).enumerate();
    starts
        .filter(|(_, window)| *window == FRAME_MAGIC)
        .filter_map(|(at, _)| verify(&input[at..]))
        .any(|frame| frame.synced > position)
}

/// Decodes the payload of a Raft log file's first frame; returns `None` if the contents are
/// invalid.
pub(crate) fn read_full_state(payload: Bytes) -> Option<FullState> {
    let input = &mut Input::new(payload);
    let hard = hard_state(input).ok()?;
    let base = codec::base(input).ok()?;
    let entries = codec::entries(input, base.log_id, hard.term).ok()?;
    let last = base.log_id.index + entries.len() as u64;
    let is_valid = (base.log_id.index..=last).contains(&hard.commit)
        && base.log_id.term <= hard.term
        && (base.log_id.index > 0 || entries.is_empty())
        && input.end().is_ok();
    is_valid.then_some(FullState {
        hard,
        base,
        entries,
    })
}

/// Decodes the payload of a later frame; returns `None` if the contents are invalid.
pub(crate) fn read_delta(payload: Bytes) -> Option<Delta> {
    let input = &mut Input::new(payload);
    let hard = hard_state(input).ok()?;
    let first = codec::number(input).ok().filter(|first| *first > 0)?;
    let before = LogId {
        index: first - 1,
        term: 0,
    };
    let entries = codec::entries(input, before, hard.term).ok()?;
    let last = before.index + entries.len() as u64;
    let is_valid = hard.commit <= last && input.end().is_ok();
    is_valid.then_some(Delta {
        hard,
        first,
        entries,
    })
}

fn put_hard_state(hard: &HardState, out: &mut Vec<u8>) {
    out.put_u64(hard.term);
    out.put_u32(hard.vote.map_or(NO_VOTE, |vote| vote.0));
    out.put_u64(hard.commit);
}

fn hard_state(input: &mut Input) -> Result<HardState, BadReason> {
    let term = codec::number(input)?;
    let vote = input.u32()?;
    let commit = codec::number(input)?;
    Ok(HardState {
        term,
        vote: (vote != NO_VOTE).then_some(BrokerId(vote)),
        commit,
    })
}
