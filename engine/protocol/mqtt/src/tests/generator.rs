//! Generates random valid packets.

use bytes::BytesMut;

use super::{VERSIONS, encoded_properties};
use crate::Property::*;
use crate::testing::Draw;
use crate::*;

/// Draws a valid packet from `seed` and passes it to `test`.
pub(super) fn with_packet(seed: u64, test: impl FnOnce(Packet<'_>, Version, Sender)) {
    let mut draw = Draw::new(seed);
    let version = VERSIONS[draw.below(4).min(2) as usize];
    let sender = if draw.one_in(2) {
        Sender::Client
    } else {
        Sender::Server
    };
    let mut buffers = Default::default();
    let packet = Generator {
        draw,
        version,
        sender,
    }
    .packet(&mut buffers);
    test(packet, version, sender);
}

/// Long enough that lengths need two bytes.
const DATA: &[u8] = &[0xC0; 140];
const NAMES: [&str; 5] = [
    "a",
    "/",
    "site/7/temperature",
    "$SYS/a b",
    "größe/\u{1F321}",
];
const FILTERS: [&str; 4] = ["#", "+/+", "site/+/temperature", "größe/#"];

struct Generator {
    draw: Draw,
    version: Version,
    sender: Sender,
}

impl Generator {
    fn packet<'a>(&mut self, [first, second]: &'a mut [Vec<u8>; 2]) -> Packet<'a> {
        let is_v5 = self.version == Version::V5;
        let note = ReasonString(self.text());
        match (self.draw.below(11), self.sender) {
            (0 | 1, Sender::Client) => Packet::Connect(self.connect(first, second)),
            (0 | 1, Sender::Server) => Packet::ConnAck(self.connack(first)),
            (2 | 3, _) => {
                let types: [(fn(Ack<'a>) -> Packet<'a>, _); 4] = [
                    (Packet::PubAck, 0x97),
                    (Packet::PubRec, 0x80),
                    (Packet::PubRel, 0x92),
                    (Packet::PubComp, 0x92),
                ];
                let (packet, code) = self.pick(&types);
                packet(Ack {
                    packet_id: self.nonzero(),
                    reason: self.reason(code),
                    properties: self.properties(&[note], first),
                })
            }
            (4, Sender::Client) => Packet::Subscribe(self.subscribe(first, second)),
            (5, Sender::Client) => Packet::Unsubscribe(self.unsubscribe(first, second)),
            (4, Sender::Server) => {
                let reasons = self.pick::<&[u8]>(&[&[0], &[2, 0x80, 1], &[1; 130]]);
                Packet::SubAck(SubAck {
                    packet_id: self.nonzero(),
                    properties: self.properties(&[note], first),
                    reasons,
                })
            }
            (5, Sender::Server) => Packet::UnsubAck(SubAck {
                packet_id: self.nonzero(),
                properties: self.properties(&[note], first),
                reasons: if is_v5 { &[0x11, 0, 0x8F] } else { &[] },
            }),
            (6, Sender::Client) => Packet::PingReq,
            (6, Sender::Server) => Packet::PingResp,
            (7, sender) if is_v5 || sender == Sender::Client => {
                let own = match sender {
                    Sender::Client => SessionExpiryInterval(self.number()),
                    Sender::Server => ServerReference(self.text()),
                };
                Packet::Disconnect(Reason {
                    reason: self.reason(0x95),
                    properties: self.properties(&[note, own], first),
                })
            }
            (8, _) if is_v5 => {
                *first = encoded_properties(&[AuthenticationMethod(self.text())]);
                let optional = [note, AuthenticationData(self.data())];
                Packet::Auth(Reason {
                    reason: ReasonCode::CONTINUE_AUTHENTICATION,
                    properties: self.properties(&optional, first),
                })
            }
            _ => Packet::Publish(self.publish(first)),
        }
    }

    fn connect<'a>(&mut self, own: &'a mut Vec<u8>, of_will: &'a mut Vec<u8>) -> Connect<'a> {
        let is_v5 = self.version == Version::V5;
        let mut optional = self.message_properties();
        optional.push(WillDelayInterval(self.number()));
        let will = self.flag().then(|| Will {
            qos: self.qos(),
            retain: self.flag(),
            properties: self.properties(&optional, of_will),
            topic: self.pick(&NAMES),
            payload: self.data(),
        });
        let optional = [
            SessionExpiryInterval(self.number()),
            ReceiveMaximum(self.nonzero()),
            MaximumPacketSize(self.number().max(1)),
            TopicAliasMaximum(self.number() as u16),
            RequestResponseInformation(self.flag()),
            RequestProblemInformation(self.flag()),
            AuthenticationMethod(self.text()),
        ];
        let username = self.flag().then(|| self.text());
        Connect {
            version: self.version,
            is_bridge: !is_v5 && self.flag(),
            clean_start: self.flag(),
            keep_alive_s: self.number() as u16,
            properties: self.properties(&optional, own),
            client_id: self.text(),
            will,
            username,
            password: ((is_v5 || username.is_some()) && self.flag()).then(|| self.data()),
        }
    }

    fn connack<'a>(&mut self, buffer: &'a mut Vec<u8>) -> ConnAck<'a> {
        let optional = [
            SessionExpiryInterval(self.number()),
            ReceiveMaximum(self.nonzero()),
            MaximumQos(self.qos().min(QoS::AtLeastOnce)),
            RetainAvailable(self.flag()),
            MaximumPacketSize(self.number().max(1)),
            AssignedClientIdentifier(self.text()),
            TopicAliasMaximum(self.number() as u16),
            ReasonString(self.text()),
            WildcardSubscriptionAvailable(self.flag()),
            SubscriptionIdentifiersAvailable(self.flag()),
            SharedSubscriptionAvailable(self.flag()),
            ServerKeepAlive(self.number() as u16),
            ResponseInformation(self.text()),
            ServerReference(self.text()),
            AuthenticationMethod(self.text()),
            AuthenticationData(self.data()),
        ];
        let reason = ReasonCode(self.pick(&[0, 0, 0x85, 0x88]));
        ConnAck {
            session_present: !reason.is_error() && self.version != Version::V31 && self.flag(),
            reason,
            properties: self.properties(&optional, buffer),
        }
    }

    fn publish<'a>(&mut self, buffer: &'a mut Vec<u8>) -> Publish<'a> {
        let mut optional = self.message_properties();
        optional.push(TopicAlias(self.nonzero()));
        if self.sender == Sender::Server {
            optional.extend([self.subscription_id(), self.subscription_id()]);
        }
        let qos = self.qos();
        let has_id = qos != QoS::AtMostOnce;
        Publish {
            dup: has_id && self.flag(),
            qos,
            retain: self.flag(),
            topic: self.pick(&NAMES),
            packet_id: if has_id { self.nonzero() } else { 0 },
            properties: self.properties(&optional, buffer),
            payload: self.data(),
        }
    }

    fn subscribe<'a>(
        &mut self,
        buffer: &'a mut Vec<u8>,
        filters: &'a mut Vec<u8>,
    ) -> Subscribe<'a> {
        use RetainHandling::*;
        let mut out = BytesMut::new();
        for _ in 0..=self.draw.below(4) {
            let mut options = SubscriptionOptions::new(self.qos());
            if self.version == Version::V5 {
                options.no_local = self.flag();
                options.retain_as_published = self.flag();
                options.retain_handling = self.pick(&[Always, IfNew, Never]);
            }
            SubscribeFilters::put(self.pick(&FILTERS), options, &mut out);
        }
        *filters = out.into();
        let optional = [self.subscription_id()];
        Subscribe {
            packet_id: self.nonzero(),
            properties: self.properties(&optional, buffer),
            filters: SubscribeFilters::from_encoded(filters),
        }
    }

    fn unsubscribe<'a>(
        &mut self,
        buffer: &'a mut Vec<u8>,
        filters: &'a mut Vec<u8>,
    ) -> Unsubscribe<'a> {
        let mut out = BytesMut::new();
        for _ in 0..=self.draw.below(4) {
            UnsubscribeFilters::put(self.pick(&FILTERS), &mut out);
        }
        *filters = out.into();
        Unsubscribe {
            packet_id: self.nonzero(),
            properties: self.properties(&[], buffer),
            filters: UnsubscribeFilters::from_encoded(filters),
        }
    }

    fn message_properties(&mut self) -> Vec<Property<'static>> {
        vec![
            PayloadFormatIndicator(self.flag().into()),
            MessageExpiryInterval(self.number()),
            ContentType(self.text()),
            ResponseTopic(self.pick(&NAMES)),
            CorrelationData(self.data()),
        ]
    }

    /// Appends some of `optional` and some user properties to `buffer`, in random order.
    fn properties<'a>(
        &mut self,
        optional: &[Property<'_>],
        buffer: &'a mut Vec<u8>,
    ) -> Properties<'a> {
        if self.version != Version::V5 {
            return Properties::EMPTY;
        }
        let user = [
            UserProperty("k", self.text()),
            UserProperty("k", self.text()),
        ];
        let mut chosen = Vec::new();
        for &property in optional.iter().chain(&user) {
            if self.draw.one_in(3) {
                chosen.insert(self.draw.below(chosen.len() as u64 + 1) as usize, property);
            }
        }
        buffer.extend(encoded_properties(&chosen));
        Properties::from_encoded(buffer)
    }

    /// Success or, in MQTT 5, `code`.
    fn reason(&mut self, code: u8) -> ReasonCode {
        ReasonCode(if self.version == Version::V5 && self.flag() {
            code
        } else {
            0
        })
    }

    fn subscription_id(&mut self) -> Property<'static> {
        SubscriptionIdentifier((self.number() >> 4).max(1))
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.draw.below(choices.len() as u64) as usize]
    }

    fn flag(&mut self) -> bool {
        self.draw.one_in(2)
    }

    /// A number of any magnitude.
    fn number(&mut self) -> u32 {
        self.draw.next() as u32 >> self.draw.below(32)
    }

    fn nonzero(&mut self) -> u16 {
        (self.number() as u16).max(1)
    }

    fn qos(&mut self) -> QoS {
        self.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
    }

    fn text(&mut self) -> &'static str {
        self.pick(&["", "x", "text/plain; +#", "größe \u{1F321}"])
    }

    fn data(&mut self) -> &'static [u8] {
        &DATA[..self.pick(&[0, 1, 5, 20, 115, DATA.len()])]
    }
}
