//! The steps of the QoS 2 exchange at which a fault can crash a broker.

use serde::{Deserialize, Serialize};

/// A moment in the QoS 2 exchange of a stored session. The client stops using its connection at
/// that moment, so the named packet is lost in the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Qos2Step {
    /// The client has written a PUBLISH that is not committed yet.
    InboundPublish,
    /// The message is committed, and the client has no PUBREC yet.
    InboundCommit,
    /// The broker has sent PUBREC.
    #[serde(rename = "inbound-pubrec")]
    InboundPubRec,
    /// The client has received PUBREC, and its PUBREL does not arrive.
    #[serde(rename = "inbound-pubrel")]
    InboundPubRel,
    /// The broker has sent PUBCOMP.
    #[serde(rename = "inbound-pubcomp")]
    InboundPubComp,
    /// The broker has sent PUBLISH.
    OutboundPublish,
    /// The client has received PUBLISH, and its PUBREC does not arrive.
    #[serde(rename = "outbound-pubrec")]
    OutboundPubRec,
    /// The broker has sent PUBREL.
    #[serde(rename = "outbound-pubrel")]
    OutboundPubRel,
    /// The client has received PUBREL, and its PUBCOMP does not arrive.
    #[serde(rename = "outbound-pubcomp")]
    OutboundPubComp,
}

impl Qos2Step {
    /// All steps, in the order of the exchange.
    pub const ALL: [Self; 9] = [
        Self::InboundPublish,
        Self::InboundCommit,
        Self::InboundPubRec,
        Self::InboundPubRel,
        Self::InboundPubComp,
        Self::OutboundPublish,
        Self::OutboundPubRec,
        Self::OutboundPubRel,
        Self::OutboundPubComp,
    ];

    /// The coverage event of a crash at this step.
    pub fn event(self) -> &'static str {
        match self {
            Self::InboundPublish => "workload.crashed-at-inbound-publish",
            Self::InboundCommit => "workload.crashed-at-inbound-commit",
            Self::InboundPubRec => "workload.crashed-at-inbound-pubrec",
            Self::InboundPubRel => "workload.crashed-at-inbound-pubrel",
            Self::InboundPubComp => "workload.crashed-at-inbound-pubcomp",
            Self::OutboundPublish => "workload.crashed-at-outbound-publish",
            Self::OutboundPubRec => "workload.crashed-at-outbound-pubrec",
            Self::OutboundPubRel => "workload.crashed-at-outbound-pubrel",
            Self::OutboundPubComp => "workload.crashed-at-outbound-pubcomp",
        }
    }

    /// The name in scenario files and reports.
    pub fn name(self) -> &'static str {
        self.event().trim_start_matches("workload.crashed-at-")
    }
}
