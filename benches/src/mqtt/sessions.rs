//! Stored sessions: [`store`] leaves them offline with a backlog, and [`resume`] reads it.
//!
//! The two are separate runs, so that the broker can be measured or restarted between them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use bytes::BytesMut;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{Client, check_puback, encode_puback, encode_publish, payload};
use crate::window::Meter;
use crate::{LoadError, Report};

/// Number of topics that all sessions share.
const COMMON_TOPICS: u64 = 10;

/// Messages that the publisher sends before it waits for their PUBACKs.
const PUBLISH_WINDOW: usize = 1_000;

#[derive(clap::Args, Debug)]
pub struct SessionArguments {
    /// Number of sessions
    #[arg(long, default_value_t = 2_000)]
    sessions: u64,
    /// QoS 1 messages for each session
    #[arg(long, default_value_t = 100)]
    messages: u64,
    /// Give all sessions the same messages, instead of a topic of their own
    #[arg(long)]
    common_topics: bool,
    /// Clients that are connected at a time
    #[arg(long, default_value_t = 64)]
    concurrency: usize,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    broker_pids: Vec<u32>,
}

/// Creates the sessions, each with one subscription, and then publishes their backlog. The report
/// counts sessions, and covers their creation only.
///
/// # Errors
/// The first failure of a connection; [`LoadError::WrongData`] if a session exists already.
pub fn store(load: &SessionArguments, common: Common) -> Result<Report, LoadError> {
    let meter = Meter::start(&load.broker_pids)?;
    for_each_session(load, common, false, |number, client| {
        let filter = if load.common_topics {
            "load/common/+".to_owned()
        } else {
            own_topic(number)
        };
        client.subscribe_at(&filter, QoS::AtLeastOnce)
    })?;
    let created = meter.stop()?.message_report("mqtt store", load.sessions);
    publish_backlog(load, common)?;
    Ok(created)
}

/// Resumes every session and acknowledges its backlog. The report counts messages, and includes
/// connecting and disconnecting.
///
/// # Errors
/// The first failure of a connection; [`LoadError::WrongData`] if a session is not present;
/// [`LoadError::OutOfOrder`] if a message is skipped, repeated or reordered.
pub fn resume(load: &SessionArguments, common: Common) -> Result<Report, LoadError> {
    let meter = Meter::start(&load.broker_pids)?;
    for_each_session(load, common, true, |_, client| {
        read_backlog(client, load.messages)
    })?;
    let messages = load.sessions * load.messages;
    Ok(meter.stop()?.message_report("mqtt resume", messages))
}

/// Connects each session, calls `work` with its number, and disconnects it.
fn for_each_session(
    load: &SessionArguments,
    common: Common,
    is_present: bool,
    work: impl Fn(u64, &mut Client) -> Result<(), LoadError> + Sync,
) -> Result<(), LoadError> {
    if load.concurrency == 0 || common.payload_bytes < size_of::<u64>() {
        let what = "sessions need a concurrency of 1 or more, and payloads of 8 bytes or more";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let next = AtomicU64::new(0);
    let run = || loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= load.sessions {
            return Ok(());
        }
        let client_id = format!("session-{number}");
        let mut client = Client::connect_stored(common.address, &client_id, is_present)?;
        work(number, &mut client)?;
        client.disconnect()?;
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..load.concurrency).map(|_| scope.spawn(run)).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("a client does not panic"))
    })
}

fn own_topic(session: u64) -> String {
    format!("load/device/{session}")
}

fn publish_backlog(load: &SessionArguments, common: Common) -> Result<(), LoadError> {
    let topics_per_turn = if load.common_topics { 1 } else { load.sessions };
    let count = load.messages * topics_per_turn;
    let mut client = Client::connect(common.address, "backlog")?;
    let (mut out, mut payload) = (BytesMut::new(), vec![b'.'; common.payload_bytes]);
    for start in (0..count).step_by(PUBLISH_WINDOW) {
        let numbers = start..count.min(start + PUBLISH_WINDOW as u64);
        out.clear();
        for number in numbers.clone() {
            let position = number / topics_per_turn;
            let topic = if load.common_topics {
                format!("load/common/{}", position % COMMON_TOPICS)
            } else {
                own_topic(number % topics_per_turn)
            };
            payload[..size_of::<u64>()].copy_from_slice(&position.to_be_bytes());
            encode_publish(&topic, QoS::AtLeastOnce, number, &payload, &mut out);
        }
        client.send(&out)?;
        for number in numbers {
            check_puback(client.receive()?, number)?;
        }
    }
    client.disconnect()
}

fn read_backlog(client: &mut Client, count: u64) -> Result<(), LoadError> {
    let mut inbox = Inbox::default();
    while inbox.received < count {
        inbox.receive(client)?;
    }
    Ok(())
}

/// The QoS 1 messages of one subscriber, whose payloads start with their number from 0.
#[derive(Default)]
pub struct Inbox {
    pub received: u64,
    acks: BytesMut,
}

impl Inbox {
    /// Reads once, and acknowledges the messages with one write.
    ///
    /// # Errors
    /// [`LoadError::OutOfOrder`] if a message is skipped, repeated or reordered.
    pub fn receive(&mut self, client: &mut Client) -> Result<(), LoadError> {
        self.acks.clear();
        client.receive_each(|packet| {
            let position = payload(packet)?.first_chunk().copied();
            let received = position.map_or(u64::MAX, u64::from_be_bytes);
            if received != self.received {
                return Err(LoadError::OutOfOrder {
                    what: "message",
                    expected: self.received,
                    received,
                });
            }
            self.received += 1;
            encode_puback(packet, &mut self.acks)
        })?;
        client.send(&self.acks)
    }
}
