//! What becomes of the chunks of a database.

use highwater_frontend_mqtt::import::ImportedSession;

use super::access::with_files;
use super::*;

/// The states of a delivery.
const AWAITS_PUBACK: u8 = 3;
const AWAITS_PUBREL: u8 = 7;
const AWAITS_PUBCOMP: u8 = 9;
const QUEUED: u8 = 11;
/// The time of [`options`], in seconds.
const NOW_S: u64 = 1_000_000;

/// Writes a database.
struct Builder {
    version: u8,
    bytes: Vec<u8>,
}

fn len(text: &str) -> [u8; 2] {
    (text.len() as u16).to_be_bytes()
}

impl Builder {
    fn new(version: u8) -> Self {
        let bytes = [b"\0\xb5\0mosquitto db\0\0\0\0\0\0\0", &[version][..]].concat();
        Self { version, bytes }
    }

    fn chunk(mut self, kind: u32, parts: &[&[u8]]) -> Self {
        let body = parts.concat();
        self.bytes.extend(
            [
                &kind.to_be_bytes()[..],
                &(body.len() as u32).to_be_bytes(),
                &body,
            ]
            .concat(),
        );
        self
    }

    /// A message with the RETAIN flag and QoS 2, whose payload is its id.
    fn message(self, id: u64, topic: &str, (client_id, user): (&str, &str), expiry_s: u64) -> Self {
        let (lens, texts) = (
            [client_id, user, topic].map(len).concat(),
            [client_id, user, topic].concat(),
        );
        let times = [id, expiry_s].map(u64::to_le_bytes).concat();
        self.chunk(
            2,
            &[
                &times,
                &[0, 0, 0, 1, 0, 0],
                &lens,
                &[0, 0, 2, 1],
                texts.as_bytes(),
                &[b'0' + id as u8],
            ],
        )
    }

    fn retained(self, id: u64) -> Self {
        self.chunk(4, &[&id.to_le_bytes()])
    }

    fn session(self, client_id: &str, user: &str, expiry: [u8; 8]) -> Self {
        let since_6 = if self.version == 6 {
            [[0; 2], len(user), [0; 2], [0; 2]].concat()
        } else {
            Vec::new()
        };
        self.chunk(
            6,
            &[
                &expiry,
                &3_600_u32.to_be_bytes(),
                &[0, 9],
                &len(client_id),
                &since_6,
                client_id.as_bytes(),
                user.as_bytes(),
            ],
        )
    }

    fn delivery(self, client_id: &str, id: u64, qos: u8, state: u8) -> Self {
        let is_outbound = u8::from(state != AWAITS_PUBREL);
        self.chunk(
            3,
            &[
                &id.to_le_bytes(),
                &[0, id as u8],
                &len(client_id),
                &[qos, state, 0, is_outbound],
                client_id.as_bytes(),
            ],
        )
    }

    /// The records, with `r` if retained and `|` at the sessions' position; the sessions; the report.
    fn import(&self, main: &str, options: &Options) -> (String, Vec<String>, String) {
        let (mut files, mut buffer) = (
            split_files(with_files(&format!("persistence true\nlistener 1\n{main}")).as_bytes()),
            Vec::new(),
        );
        files.insert("mosquitto.db".to_owned(), self.bytes.clone());
        let plan = plan(MAIN, &files, options, &mut buffer);
        let state = &plan.state;
        let payload = |index: usize| String::from_utf8_lossy(state.messages[index].publish.payload);
        let record = |index: usize| {
            format!(
                "{}{}",
                payload(index),
                if state.messages[index].publish.retain {
                    "r"
                } else {
                    ""
                }
            )
        };
        let mut records = Vec::from_iter((0..state.messages.len()).map(record));
        records.insert(state.position, "|".to_owned());
        let session = |session: &ImportedSession<'_>| {
            let mut text = format!(
                "{}@{} {}s",
                session.key.client_id(),
                session.key.user(),
                session.expiry_s
            );
            for queued in &session.queue {
                let received = if queued.is_received { " received" } else { "" };
                text += &format!(
                    ", {} qos {} id {}{received}",
                    payload(queued.index),
                    queued.qos.level(),
                    queued.packet_id
                );
            }
            let unreleased = session
                .unreleased
                .iter()
                .map(|(id, index)| format!(", unreleased {} id {id}", payload(*index)));
            text + &String::from_iter(unreleased)
        };
        (
            records.join(" "),
            state.sessions.iter().map(session).collect(),
            plan.report.to_string(),
        )
    }
}

const OPEN: &str = "allow_anonymous true";
const NOBODY: (&str, &str) = ("publisher", "");

#[test]
fn each_session_gets_its_own_queue_and_only_the_current_retained_message_has_the_flag() {
    let mut builder = Builder::new(6);
    for id in 1..=6 {
        builder = builder.message(id, "t", NOBODY, if id == 5 { NOW_S - 1 } else { 0 });
    }
    let builder = (builder.retained(3).session("a", "", [0; 8]))
        .delivery("a", 6, 2, AWAITS_PUBREL)
        .delivery("a", 1, 2, AWAITS_PUBCOMP)
        .delivery("a", 2, 1, AWAITS_PUBACK)
        .delivery("a", 4, 1, QUEUED)
        .delivery("a", 4, 2, QUEUED)
        .delivery("a", 5, 1, QUEUED)
        .session("b", "", [0; 8])
        .delivery("b", 2, 0, QUEUED);
    let (records, sessions, _) = builder.import(OPEN, &options());
    assert_eq!(records, "1 2 3r 4 | 6r");
    let first =
        "a@ANONYMOUS 3600s, 1 qos 2 id 1 received, 2 qos 1 id 2, 4 qos 2 id 0, unreleased 6 id 6";
    assert_eq!(sessions, [first, "b@ANONYMOUS 3600s, 2 qos 0 id 0"]);
}

#[test]
fn a_session_keeps_the_time_that_it_has_left_in_either_byte_order() {
    let builder = (Builder::new(6).session("little", "", (NOW_S + 5).to_le_bytes()))
        .session("big", "", (NOW_S + 7).to_be_bytes())
        .session("expired", "", (NOW_S - 1).to_le_bytes());
    assert_eq!(
        builder.import(OPEN, &options()).1,
        ["little@ANONYMOUS 5s", "big@ANONYMOUS 7s"]
    );
}

#[test]
fn a_session_of_version_5_needs_a_known_user() {
    let builder = (Builder::new(5).message(1, "t", ("a", "ann"), 0))
        .session("a", "", [0; 8])
        .session("b", "", [0; 8]);
    let (_, sessions, report) = builder.import("password_file two", &options());
    assert_eq!(sessions, ["a@ann 3600s"]);
    assert!(
        report.contains("STOPS THE IMPORT: sessions whose user is unknown"),
        "{report}"
    );
    let named = Options {
        session_users: [("*".to_owned(), "bob".to_owned())].into(),
        ..options()
    };
    assert_eq!(
        builder.import("password_file two", &named).1,
        ["a@ann 3600s", "b@bob 3600s"]
    );
    assert_eq!(
        builder.import("password_file one", &options()).1,
        ["a@ann 3600s", "b@ann 3600s"]
    );
}

#[test]
fn the_stale_user_names_of_mosquitto_2_0_11_cost_no_client_its_session() {
    let mut builder = Builder::new(6);
    for (client_id, user) in [
        ("a", "ann"),
        ("b", "ann"),
        ("c", "ann\0garbage"),
        ("d", "ann"),
    ] {
        builder = builder.session(client_id, user, [0; 8]);
    }
    let (_, sessions, _) = builder.import("password_file one\nallow_anonymous true", &options());
    let keys = ["a@ann", "b@ann", "c@ANONYMOUS", "d@ann", "d@ANONYMOUS"];
    assert_eq!(sessions, keys.map(|key| format!("{key} 3600s")));
}

#[test]
fn a_session_without_a_port_is_kept_for_each_listener_that_it_may_have_used() {
    let builder = Builder::new(6)
        .session("a", "ann", [0; 8])
        .session("b", "unknown", [0; 8]);
    let main = "per_listener_settings true\nallow_anonymous true\nlistener 2\npassword_file one";
    let keys = ["a@ann", "a@ANONYMOUS", "b@ANONYMOUS"];
    assert_eq!(
        builder.import(main, &options()).1,
        keys.map(|key| format!("{key} 3600s"))
    );
}

#[test]
fn the_files_of_real_brokers_have_their_users_and_queues() {
    for (name, bytes) in samples("db") {
        let main = "password_file one\nallow_anonymous true\nconnection cloud\naddress h\ntopic a/# both 2";
        let (records, sessions, _) = Builder { version: 6, bytes }.import(main, &options());
        assert_eq!(records, "1r 2 3 4 | in", "{name}");
        let expected = [
            "$bridge/cloud@ANONYMOUS 604800s, 2 qos 1 id 0, 1 qos 2 id 0, 3 qos 1 id 0",
            "named@ann 4294967295s, 2 qos 1 id 1, 1 qos 2 id 2 received, 3 qos 1 id 0, 4 qos 1 id 0",
            "anonymous@ANONYMOUS 3600s, 1 qos 1 id 0, unreleased in id 9",
        ];
        assert_eq!(sessions, expected, "{name}");
    }
}

#[test]
fn a_retained_message_that_mosquitto_withholds_is_not_imported() {
    let builder = (Builder::new(6).message(1, "b", ("x", "ann"), 0).retained(1))
        .message(2, "revoked", ("x", "ann"), 0)
        .retained(2)
        .message(3, "bridged", ("local.pi.up", ""), 0)
        .retained(3);
    let main = "password_file one\nacl_file users\nconnection up\naddress h\ntopic # in";
    assert_eq!(builder.import(main, &options()).0, "1r 3r |");
    assert_eq!(
        builder
            .import(&format!("check_retain_source false\n{main}"), &options())
            .0,
        "1r 2r 3r |"
    );
}

#[test]
fn data_that_cannot_be_imported_stops_the_import_unless_it_is_salvaged() {
    let builder = Builder::new(6)
        .message(1, "$replay/x", NOBODY, 0)
        .retained(1);
    for (salvage, label) in [(false, "STOPS THE IMPORT"), (true, "not kept")] {
        let (records, _, report) = builder.import(
            OPEN,
            &Options {
                salvage,
                ..options()
            },
        );
        assert_eq!(records, "|");
        assert!(
            report.contains(&format!("{label}: messages with")),
            "{report}"
        );
    }
    let (_, _, report) = Builder::new(4).import(OPEN, &options());
    assert!(
        report.contains("STOPS THE IMPORT: it has version 4"),
        "{report}"
    );
}
