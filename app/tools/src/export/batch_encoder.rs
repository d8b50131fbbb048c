//! Converts stored batches to the v2 batches of an export.

use bytes::BytesMut;
use highwater_log::EncodedBatch;
use highwater_protocol_kafka::batch::{self, BatchHeader, Codec, Compressor, original};
use highwater_record::BatchFacts;
use highwater_types::Offset;

use super::exported_id;
use super::log_files::Visited;

const IS_VERIFIED: &str = "the scan has verified the batch";

/// Compresses only the batches that are not stored in the wanted codec.
pub(super) struct BatchEncoder {
    /// The codec of the topic; `None` for that of each producer.
    pub(super) codec: Option<Codec>,
    /// One per codec, by wire id.
    compressors: [Compressor; 5],
    plain: BytesMut,
}

impl BatchEncoder {
    pub(super) fn new() -> Self {
        Self {
            codec: None,
            compressors: Codec::ALL.map(|codec| Compressor::new(codec, None)),
            plain: BytesMut::new(),
        }
    }

    /// Appends `visited` to `out`, with the producer id that it has in Kafka.
    pub(super) fn encode(&mut self, visited: &Visited<'_>, out: &mut BytesMut) {
        let mut stored = visited.stored.clone();
        if let Some(producer) = &mut stored.head.facts.producer {
            producer.id = exported_id(producer.id);
        }
        let facts = &stored.head.facts;
        let sent_with = Codec::from_wire(facts.attributes & BatchFacts::CODEC);
        let codec = self.codec.or(sent_with).unwrap_or(Codec::None);
        if let Some(pieces) = pieces_in(visited, codec) {
            for piece in pieces {
                let start = out.len();
                out.extend_from_slice(&piece.wire);
                if let Some(producer) = facts.producer {
                    original::set_producer_id(&mut out[start..], producer.id).expect(IS_VERIFIED);
                }
            }
        } else if codec == Codec::None {
            batch::encode(&stored, Offset::ZERO, usize::MAX, out).expect(IS_VERIFIED);
        } else {
            self.plain.clear();
            batch::encode(&stored, Offset::ZERO, usize::MAX, &mut self.plain).expect(IS_VERIFIED);
            let compressor = &mut self.compressors[usize::from(codec.wire())];
            (compressor.compress_batches(&self.plain, out)).expect(IS_VERIFIED);
        }
    }
}

/// The v2 batches from which `visited` was unpacked, if they have `codec`.
fn pieces_in<'a>(visited: &Visited<'a>, codec: Codec) -> Option<&'a [EncodedBatch]> {
    let (head, all) = (&visited.stored.head, visited.compressed);
    let index_of = |offset| all.partition_point(|piece| piece.base_offset < offset);
    let pieces = &all[index_of(head.base_offset())..index_of(head.end_offset())];
    let first = BatchHeader::parse(&pieces.first()?.wire).ok()?;
    (first.codec() == Ok(codec)).then_some(pieces)
}
