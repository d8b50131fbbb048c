//! The arguments that several workloads share.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::kafka;

use crate::LoadError;
use crate::transport::Tls;

/// The target broker and topic.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Bootstrap broker address
    #[arg(long, default_value = "127.0.0.1:9092", value_name = "HOST:PORT")]
    pub bootstrap: String,
    /// Topic name; a missing topic is auto-created if the broker allows it
    #[arg(long, default_value = "load")]
    pub topic: String,
}

/// A TLS listener of a single broker.
#[derive(Args, Clone, Debug)]
pub struct TlsArguments {
    /// Produce and fetch over TLS on this port; metadata still comes from --bootstrap
    #[arg(long, value_name = "PORT", requires = "tls_ca")]
    pub tls_port: Option<u16>,
    /// PEM file with the CA that issued the broker's certificate
    #[arg(long, value_name = "FILE", requires = "tls_port")]
    pub tls_ca: Option<PathBuf>,
}

impl TlsArguments {
    pub fn listener(&self) -> Result<Option<Tls>, LoadError> {
        let listener = self.tls_port.zip(self.tls_ca.as_deref());
        listener.map(|(port, ca)| Tls::new(port, ca)).transpose()
    }
}

/// The duration of a run and the processes to measure.
#[derive(Args, Clone, Debug)]
pub struct Span {
    /// Warm-up time before measuring
    #[arg(long, default_value_t = 1.0, value_name = "SECONDS")]
    pub warmup: f64,
    /// Measurement time
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    pub seconds: f64,
    /// Process id of a local broker; repeat for each broker
    #[arg(long = "broker-pid", value_name = "PID")]
    pub broker_pids: Vec<u32>,
}

impl Span {
    pub fn warmup(&self) -> Duration {
        Duration::from_secs_f64(self.warmup.clamp(0.0, 86_400.0))
    }

    pub fn measured(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.clamp(0.0, 86_400.0))
    }
}

/// The producer's `acks` setting.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Acks {
    /// Do not wait for an acknowledgement
    #[value(name = "0")]
    None,
    /// Wait for the leader
    #[value(name = "1")]
    Leader,
    /// Wait for all in-sync replicas
    #[value(name = "all", alias = "-1")]
    All,
}

impl From<Acks> for kafka::Acks {
    fn from(acks: Acks) -> Self {
        match acks {
            Acks::None => Self::None,
            Acks::Leader => Self::Leader,
            Acks::All => Self::All,
        }
    }
}
