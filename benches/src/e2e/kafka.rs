//! The Kafka producer and consumer of the latency workload.

use std::net::SocketAddr;
use std::time::Instant;

use super::{AwaitAck, Receiver, Sender};
use crate::client::FrameConnection;
use crate::cluster::{LATEST, Led, offsets};
use crate::codec::Codec;
use crate::idempotence::Idempotence;
use crate::wire::{self, FetchLimits, Place};
use crate::{LoadError, batch};

const LIMITS: FetchLimits = FetchLimits {
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 50 << 20,
    partition_max_bytes: 1 << 20,
};

/// Sends one message in each request, to the partitions in turn.
#[derive(Debug)]
pub struct Producer {
    client: FrameConnection,
    topic: String,
    led: Vec<Led>,
    key: Option<&'static str>,
    acks: i16,
    /// The partitions that get a record for each message; 1 by default, at most all.
    pub copies: usize,
    idempotence: Option<Idempotence>,
    frame: Vec<u8>,
}

impl Producer {
    /// Connects to the leader of the partitions `led`. `acks` is 1 or -1 (all).
    ///
    /// # Errors
    /// [`LoadError::Usage`] unless one broker leads all partitions; a connection error.
    pub fn connect(
        topic: &str,
        led: &[Led],
        key: Option<&'static str>,
        acks: i16,
    ) -> Result<Self, LoadError> {
        Ok(Self {
            client: FrameConnection::connect(only_leader(led)?)?,
            topic: topic.to_owned(),
            led: led.to_vec(),
            key,
            acks,
            copies: 1,
            idempotence: None,
            frame: Vec::new(),
        })
    }

    /// Obtains a producer id, which all later batches carry.
    ///
    /// # Errors
    /// As [`Idempotence::init`].
    pub fn enable_idempotence(&mut self) -> Result<(), LoadError> {
        self.idempotence = Some(Idempotence::init(only_leader(&self.led)?)?);
        Ok(())
    }
}

impl Sender for Producer {
    fn encode(&mut self, number: u64, value: &[u8]) -> Result<(), LoadError> {
        let turns = (number as usize * self.copies..).take(self.copies);
        let partitions: Vec<_> = turns
            .map(|turn| self.led[turn % self.led.len()].partition)
            .collect();
        let batch = batch::encode_with_key(self.key.map(str::as_bytes), &[value], Codec::None)?;
        self.frame = wire::produce_frame_to(&self.topic, &partitions, self.acks, &batch);
        if let Some(idempotence) = &mut self.idempotence {
            let entries = wire::partitions_mut(&mut self.frame, self.copies, batch.len());
            for ((_, batch), partition) in entries.zip(partitions) {
                idempotence.assign(partition, batch, 1);
            }
        }
        wire::set_correlation(&mut self.frame, number as i32);
        Ok(())
    }

    fn send(&mut self) -> Result<(), LoadError> {
        self.client.send(&self.frame)
    }

    fn acks(&self) -> Result<AwaitAck, LoadError> {
        let (mut client, mut response) = (self.client.share()?, Vec::new());
        Ok(Box::new(move |_| {
            client.receive(&mut response)?;
            wire::read_produced(&response).map(drop)
        }))
    }
}

/// Long-polls all partitions, from their end offsets at the time it connects.
#[derive(Debug)]
pub struct Consumer {
    client: FrameConnection,
    topic: String,
    places: Vec<Place>,
    response: Vec<u8>,
    /// As [`Producer::copies`].
    pub copies: usize,
}

impl Consumer {
    /// Connects to the leader of the partitions `led`.
    ///
    /// # Errors
    /// As [`Producer::connect`].
    pub fn connect(topic: &str, led: &[Led]) -> Result<Self, LoadError> {
        let place = |(partition, offset)| Place { partition, offset };
        let ends = offsets(led, topic, LATEST)?;
        Ok(Self {
            client: FrameConnection::connect(only_leader(led)?)?,
            topic: topic.to_owned(),
            places: ends.into_iter().map(place).collect(),
            response: Vec::new(),
            copies: 1,
        })
    }
}

impl Receiver for Consumer {
    fn copies(&self) -> u64 {
        self.copies as u64
    }

    fn receive(&mut self, see: &mut dyn FnMut(Instant, &[u8])) -> Result<(), LoadError> {
        let frame = wire::fetch_frame(&self.topic, &self.places, LIMITS);
        self.client.send(&frame)?;
        self.client.receive(&mut self.response)?;
        let now = Instant::now();
        wire::read_fetched(&self.response, |partition, records| {
            let mut places = self.places.iter_mut();
            let Some(place) = places.find(|place| place.partition == partition) else {
                return;
            };
            for batch in batch::batches(records) {
                place.offset = batch.next_offset();
                batch.records().for_each(|record| see(now, record.value));
            }
        })
    }
}

fn only_leader(led: &[Led]) -> Result<SocketAddr, LoadError> {
    match led.split_first() {
        Some((first, rest)) if rest.iter().all(|led| led.leader == first.leader) => {
            Ok(first.leader)
        }
        _ => Err(LoadError::Usage(
            "end to end needs a topic whose partitions are all led by one broker".to_owned(),
        )),
    }
}
