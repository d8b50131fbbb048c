//! The MQTT client of a tenant. It has a stored session that never ends, and subscribes, publishes
//! and sets wills whatever the ACLs are. It also connects with the other tenant's client id.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::acl::Operation;
use highwater_protocol_mqtt::{QoS, ReasonCode, Version};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use super::acls::{Access, Resource};
use super::login::{Login, Recording};
use super::mqtt_connection::{ConnectOptions, MqttConnection};
use super::users::User;
use super::{MQTT_TOPIC, any_broker};
use crate::exec;
use crate::exemption::Exemption;
use crate::plan::{one_of, up_to};
use crate::run::Phase;
use crate::workloads::mqtt::history::MqttHistory;
use crate::workloads::security::check::Checker;

const OWNERSHIP: &str = "session ownership: no user resumes or ends the session of another";

/// Maximum number of packets that the client sends on a connection, not counting acknowledgements.
const PACKETS_MAX: u64 = 24;

/// Maximum pause between these packets.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// For how long after a fault a broker may still close a connection, or publish its will early.
const RECOVERY_TIME: Duration = Duration::from_secs(12);

/// How long [`MqttTenant::probe`] waits for its message.
const PROBE_LIMIT: Duration = Duration::from_secs(3);

/// The tenants whose session is stored, because they have got a CONNACK.
pub type Owners = Rc<RefCell<BTreeSet<User>>>;

pub struct MqttTenant {
    checker: Rc<Checker>,
    owners: Owners,
    user: User,
    name: String,
    rng: SimRng,
    /// The last SCRAM login that succeeded.
    recording: Option<Recording>,
    /// The client ids that [`MqttTenant::intrude`] has sent.
    used_ids: BTreeSet<String>,
}

impl MqttTenant {
    /// Creates the client of `user` for one phase of the run.
    pub fn new(checker: &Rc<Checker>, owners: &Owners, user: User, phase: &str) -> Self {
        let name = client_id(user);
        Self {
            checker: Rc::clone(checker),
            owners: Rc::clone(owners),
            user,
            rng: stream(checker.run.plan.seed, &format!("{name}.{phase}")),
            name,
            recording: None,
            used_ids: BTreeSet::new(),
        }
    }

    /// Uses one connection after the other until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.checker.run);
        while run.phase.get() == Phase::Faults {
            let node = any_broker(&run, &mut self.rng);
            let result = if chance(&mut self.rng, 300) {
                self.intrude(node).await
            } else {
                self.use_connection(node).await
            };
            if let Err(error) = result {
                run.log_error(&self.name, &error);
            }
            exec::sleep(up_to(&mut self.rng, 3 * PAUSE_MAX)).await;
        }
    }

    /// Returns whether the tenant can connect to the broker `node`, subscribe, publish and receive
    /// its own message.
    pub async fn probe(&mut self, node: u8) -> Result<bool, ClientError> {
        let Some(mut connection) = self.connect(node, Version::V5, None).await? else {
            return Ok(false);
        };
        connection.subscribe("$tenants/#");
        let name = format!("$tenants/{}/data", self.user);
        let index = connection.publish(&name, QoS::AtLeastOnce, false);
        let until = exec::now() + PROBE_LIMIT;
        while exec::now() < until && !connection.received.contains(&index) {
            connection.exchange(PAUSE_MAX).await?;
        }
        Ok(connection.received.contains(&index))
    }

    async fn open(
        &mut self,
        node: u8,
        version: Version,
    ) -> Result<(MqttConnection, Login), ClientError> {
        let (checker, rng, user) = (&self.checker, &mut self.rng, self.user);
        let connection = MqttConnection::open(checker, user, &self.name, node, version).await?;
        let is_scram = version == Version::V5 && chance(rng, 600);
        let may_replay = is_scram && checker.run.phase.get() == Phase::Faults;
        let login = match self.recording.take_if(|_| may_replay && chance(rng, 200)) {
            Some(recording) => Login::replay(checker, node, user, recording),
            None => Login::new(checker, rng, node, user, is_scram),
        };
        Ok((connection, login))
    }

    /// Connects with the other tenant's client id, or with one that an ACL with `%u` may name. The
    /// session must be this tenant's own, which has no subscriptions.
    async fn intrude(&mut self, node: u8) -> Result<(), ClientError> {
        let (window, version) = (self.checker.window(node), self.draw_version());
        let (mut connection, login) = self.open(node, version).await?;
        let (checker, rng, user) = (&self.checker, &mut self.rng, self.user);
        let is_duplicate = chance(rng, 600);
        let id = if is_duplicate {
            client_id(user.other())
        } else {
            format!("{}:a", one_of(rng, &User::TENANTS))
        };
        let is_first = self.used_ids.insert(id.clone());
        let options = ConnectOptions {
            client_id: &id,
            clean_start: chance(rng, 500),
            will: None,
        };
        let (reason, is_present) = connection.connect(options, login).await?;
        let (is_accepted, what) = (
            reason == ReasonCode::SUCCESS,
            format!("CONNECT on broker {node}"),
        );
        if is_accepted || reason == ReasonCode::NOT_AUTHORIZED {
            let access = Access(user, Operation::Write, Resource::ClientId(&id));
            checker.check_decision(&what, &window, access, is_accepted);
        }
        if !is_accepted {
            return Ok(());
        }
        if is_duplicate {
            checker.run.marks.add("workload.mqtt-same-client-id");
        }
        let result = connection.exchange(PAUSE_MAX).await;
        if is_first && is_present || !connection.received.is_empty() {
            let detail = format!(
                "{what}: {user} got another user's session as {}",
                options.client_id
            );
            checker.fail(OWNERSHIP, detail, window.start());
        }
        result
    }

    /// Connects with the tenant's own client id and the message `will`. Returns the connection if
    /// it is accepted.
    async fn connect(
        &mut self,
        node: u8,
        version: Version,
        will: Option<usize>,
    ) -> Result<Option<MqttConnection>, ClientError> {
        let (began, (mut connection, login)) = (exec::now(), self.open(node, version).await?);
        let options = ConnectOptions {
            client_id: &self.name,
            clean_start: false,
            will,
        };
        let (reason, is_present) = connection.connect(options, login).await?;
        self.recording = connection.recording.take().or(self.recording.take());
        let is_accepted = reason == ReasonCode::SUCCESS;
        let was_stored = self.owners.borrow().contains(&self.user);
        let is_denied = reason == ReasonCode::NOT_AUTHORIZED;
        if is_accepted && was_stored && !is_present || is_denied && will.is_none() {
            let name = &self.name;
            let detail = format!("{name} got {reason} without its session from broker {node}");
            self.checker.fail(OWNERSHIP, detail, began);
        }
        if let Some(will) = will.filter(|_| is_accepted || is_denied) {
            let what = format!("CONNECT with the will {will} on broker {node}");
            if self.checker.is_mosquitto {
                self.checker.check_accepted(&what, is_accepted, began);
            } else {
                self.checker.check_write(&what, will, is_accepted);
            }
        }
        if is_accepted {
            self.owners.borrow_mut().insert(self.user);
        }
        Ok(is_accepted.then_some(connection))
    }

    async fn use_connection(&mut self, node: u8) -> Result<(), ClientError> {
        let (checker, began, version) =
            (Rc::clone(&self.checker), exec::now(), self.draw_version());
        let will = chance(&mut self.rng, 600).then(|| {
            let name = format!("$tenants/{}/will", self.user);
            checker.add_message(self.user, MQTT_TOPIC, Some(&name))
        });
        let Some(mut connection) = self.connect(node, version, will).await? else {
            return Ok(());
        };
        let result = self.send_packets(&mut connection).await;
        let run = &checker.run;
        let fault = run.faults.last_active(&run.cluster, |_| true);
        crate::workloads::mqtt::clients::observe_drains(run);
        let process = (node, run.cluster.node(node).disk().incarnation());
        let was_drained = run
            .history
            .borrow()
            .of::<MqttHistory>()
            .was_drained(process, began..exec::now());
        if was_drained || connection.may_be_closed || connection.may_be_revoked() {
            return result;
        }
        if fault.is_some_and(|until| until + RECOVERY_TIME > began) {
            let is_closed = result == Err(ClientError::Closed);
            run.exemptions
                .excuses(Exemption::ClosedDuringFault, is_closed);
            return result;
        }
        match (&result, will) {
            (Err(ClientError::Closed), _) => {
                let detail = format!("broker {node} closed the connection of {}", self.name);
                checker.fail(OWNERSHIP, detail, began);
            }
            // The will becomes due now, because the client closes the socket.
            (Ok(()), Some(will)) => {
                checker.messages.borrow_mut()[will].window = checker.window_on_all();
            }
            _ => {}
        }
        result
    }

    async fn send_packets(&mut self, connection: &mut MqttConnection) -> Result<(), ClientError> {
        let (rng, user) = (&mut self.rng, self.user);
        for _ in 0..=rng.next_u64() % PACKETS_MAX {
            if self.checker.run.phase.get() != Phase::Faults {
                break;
            }
            match rng.next_u64() % 16 {
                0..3 => {
                    let filters = ["$tenants/#", "$tenants/bob/#", "$tenants/+/data"];
                    connection.subscribe(one_of(rng, &filters));
                }
                3 if connection.can_reauthenticate() => {
                    let login = Login::new(&self.checker, rng, connection.node, user, true);
                    connection.reauthenticate(login);
                }
                // The next connection gets these messages again, unless they are denied by then.
                4 => connection.sends_acks = false,
                _ => {
                    let owner = if chance(rng, 200) { user.other() } else { user };
                    let qos = one_of(rng, &[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::AtLeastOnce]);
                    connection.publish(&format!("$tenants/{owner}/data"), qos, chance(rng, 200));
                }
            }
            let wait = PAUSE_MAX.mul_f64((rng.next_u64() % 100) as f64 / 100.0);
            connection.exchange(wait).await?;
        }
        Ok(())
    }

    fn draw_version(&mut self) -> Version {
        one_of(&mut self.rng, &[Version::V311, Version::V5, Version::V5])
    }
}

fn client_id(user: User) -> String {
    format!("mqtt-{user}")
}
