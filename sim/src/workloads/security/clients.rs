//! The workload for login, ACLs and quotas.
//!
//! An admin client changes users, ACLs and quotas during the faults. The clients of two tenants and
//! of a user with quotas use the SASL listeners and topics of their own. Each broker's metadata is
//! compared with the admin client's history, and each decision with that metadata.

pub(super) mod acls;
mod admin;
mod audit_log;
pub(crate) mod connection;
pub(super) mod eviction;
mod greedy;
mod hook_device;
mod kafka_tenant;
mod login;
mod login_service;
mod metered;
mod mqtt_connection;
mod mqtt_tenant;
mod retained_limit;
pub(crate) mod users;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::SimRng;
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use self::admin::Admin;
use self::eviction::Eviction;
use self::greedy::GreedyUser;
use self::hook_device::HookDevice;
use self::kafka_tenant::KafkaTenant;
use self::metered::MeteredClient;
use self::mqtt_tenant::{MqttTenant, Owners};
use self::users::User;
use super::SecurePlan;
use super::check::Checker;
use super::model::{QUOTA_KEYS, View};
use super::plan::Attack;
use crate::client::admin::create;
use crate::client::direct::DirectClient;
use crate::client::retry::retry_requests;
use crate::client::route::Router;
use crate::exec;
use crate::history::Failure;
use crate::run::{Phase, Run};

/// The topic that the tenants' Kafka clients write to.
const KAFKA_TOPIC: &str = "secure.kafka";

/// The topic of the MQTT names under `$tenants`. No filter of the other MQTT clients matches them.
const MQTT_TOPIC: &str = "secure.mqtt";

/// The topic of the user with quotas.
const QUOTA_TOPIC: &str = "secure.quota";

/// The group whose coordinator the tenants look up.
const GROUP: &str = "tenants";

/// The number of clients that log in through the login hook: more than may call it at once.
pub(super) const HOOK_DEVICE_COUNT: usize = 4;

/// The time between two checks of the brokers' metadata.
const WATCH_INTERVAL: Duration = Duration::from_millis(40);

/// Timeout for the set-up, and for the checks after the faults.
const LIMIT: Duration = Duration::from_secs(60);

/// The pause before another attempt.
const BACKOFF: Duration = Duration::from_millis(200);

/// The settings that the brokers need for `plan`.
pub(crate) fn broker_settings(plan: SecurePlan) -> Vec<(&'static str, String)> {
    let users = User::ALL.map(|user| format!("{user}={}", user.credential(0).to_text()));
    let reauthentication_ms = plan.reauthentication.unwrap_or_default().as_millis();
    let mut super_users = "User:ANONYMOUS;User:greedy;User:modest".to_owned();
    if plan.hook {
        super_users += &format!(";User:{}", login_service::ROOT);
    }
    let mut settings = vec![
        ("audit.topic.enable", plan.audit_topic.to_string()),
        ("authorizer.enable", "true".to_owned()),
        ("super.users", super_users),
        (
            "listener.security.protocol.map",
            "MQTT_SASL:SASL_PLAINTEXT".to_owned(),
        ),
        ("sasl.initial.users", users.join(",")),
        ("connections.max.reauth.ms", reauthentication_ms.to_string()),
        ("quota.window.num", metered::WINDOW_COUNT.to_string()),
    ];
    if plan.hook {
        settings.extend(hook_device::broker_settings(plan));
    }
    if plan.eviction {
        settings.extend(eviction::broker_settings());
    }
    if plan.mosquitto {
        settings.push(("mqtt.acl.mode", "mosquitto".to_owned()));
        settings.push(("mqtt.drop.denied.publishes", "true".to_owned()));
    }
    settings.extend(
        plan.plain_only
            .then(|| ("sasl.enabled.mechanisms", "PLAIN".to_owned())),
    );
    settings.extend(plan.retained_limit.then(retained_limit::setting));
    settings.extend(
        plan.greedy
            .map(Attack::limit)
            .map(|(key, limit)| (key, limit.to_string())),
    );
    settings
}

/// The mapping rule for the tenants' MQTT messages.
pub(crate) fn mapping_rule() -> String {
    format!("$tenants/# -> {MQTT_TOPIC}")
}

/// The workload of one run.
pub(crate) struct SecureWorkload {
    plan: SecurePlan,
    checker: Rc<Checker>,
    owners: Owners,
}

impl SecureWorkload {
    pub fn new(run: &Rc<Run>, plan: SecurePlan) -> Self {
        let checker = Checker {
            is_mosquitto: plan.mosquitto,
            run: Rc::clone(run),
            model: Rc::clone(run.state()),
            messages: Rc::clone(run.state()),
        };
        Self {
            plan,
            checker: Rc::new(checker),
            owners: Rc::clone(run.state()),
        }
    }

    /// Creates the topics, ACLs and quotas, before any fault.
    ///
    /// # Errors
    /// A liveness failure if that takes too long.
    pub async fn set_up(self) -> Result<(), Failure> {
        let Self { plan, checker, .. } = self;
        let run = &checker.run;
        if plan.hook {
            hook_device::install_services(run);
        }
        let until = exec::now() + LIMIT;
        let mut route = Router::new(run, "admin");
        let topics = [
            (KAFKA_TOPIC, plan.kafka),
            (MQTT_TOPIC, plan.mqtt),
            (QUOTA_TOPIC, plan.quota),
            (greedy::TOPIC, plan.greedy.is_some()),
            (eviction::TOPIC, plan.eviction),
        ];
        for (name, _) in topics.into_iter().filter(|(_, is_used)| *is_used) {
            let shape = (1, run.replication());
            // The brokers' default is too small for the greedy user's records.
            let is_large = [greedy::TOPIC, eviction::TOPIC].contains(&name);
            let settings = is_large.then(|| ("segment.bytes", "1048576".to_owned()));
            let create = async || {
                create(&mut route, name, shape, settings.as_slice()).await?;
                Ok(run.cluster.topic_id(name).0.is_some())
            };
            retry(run, until, &format!("the creation of {name}"), create).await?;
        }
        let mut admin = Admin::new(&checker, "set-up");
        let grant = async || Ok(admin.grant_all().await);
        retry(run, until, "the creation of the ACLs", grant).await?;
        if plan.retained_limit {
            let fill = async || retained_limit::fill(&checker).await;
            retry(run, until, "setting retained messages", fill).await?;
        }
        if plan.eviction {
            let mut eviction = Eviction::new(&checker);
            let create = async || eviction.set_up().await.map(|()| true);
            retry(run, until, "the creation of idle producers", create).await?;
        }
        Ok(())
    }

    /// Starts the clients and the checks.
    pub fn start(&self) {
        let (plan, checker, run) = (self.plan, &self.checker, &self.checker.run);
        let admin = Admin::new(checker, "faults");
        run.spawn("acl-admin".to_owned(), admin.run(plan.pause_max));
        exec::spawn(watch_metadata(Rc::clone(checker)));
        if plan.kafka {
            for user in User::TENANTS {
                let tenant = KafkaTenant::new(checker, user, "faults");
                run.spawn(format!("kafka-{user}"), tenant.run());
            }
            exec::spawn(audit(Rc::clone(checker), KAFKA_TOPIC));
        }
        if plan.mqtt && !plan.retained_limit {
            for user in User::TENANTS {
                let tenant = MqttTenant::new(checker, &self.owners, user, "faults");
                run.spawn(format!("mqtt-{user}"), tenant.run());
            }
            exec::spawn(audit(Rc::clone(checker), MQTT_TOPIC));
        }
        for number in (0..HOOK_DEVICE_COUNT).filter(|_| plan.hook) {
            let name = format!("hook-device-{number}");
            run.spawn(name.clone(), HookDevice::new(checker, plan, &name).run());
        }
        if let Some(attack) = plan.greedy {
            run.spawn("greedy".to_owned(), GreedyUser::new(checker, attack).run());
        }
        if plan.eviction {
            run.spawn(eviction::NAME.to_owned(), Eviction::new(checker).run());
        }
        for key in QUOTA_KEYS.into_iter().filter(|_| plan.quota) {
            run.spawn(
                key.name().to_owned(),
                MeteredClient::new(checker, key).run(),
            );
        }
    }

    /// Allows everything after the faults, and checks that the tenants can then work on every broker.
    ///
    /// # Errors
    /// A liveness failure that names what does not work, or a violation that was seen meanwhile.
    pub async fn finish(self) -> Result<(), Failure> {
        let (checker, run) = (&self.checker, &self.checker.run);
        let (mut admin, until) = (Admin::new(checker, "finish"), exec::now() + LIMIT);
        let nodes = (1..=run.plan.brokers).filter(|it| !run.cluster.is_permanently_down(*it));
        for (node, user) in nodes.zip(User::TENANTS.into_iter().cycle()) {
            let phase = format!("finish{node}");
            let mut kafka = KafkaTenant::new(checker, user, &phase);
            let mut mqtt = MqttTenant::new(checker, &self.owners, user, &phase);
            // A request that got no response during the faults may still revoke something.
            let probe = async || {
                Ok(admin.grant_all().await
                    && (!self.plan.retained_limit || retained_limit::check(checker, node).await?)
                    && (!self.plan.kafka || kafka.probe(node).await?)
                    && (!self.plan.mqtt || mqtt.probe(node).await?))
            };
            retry(run, until, &format!("{user} on broker {node}"), probe).await?;
            if self.plan.hook {
                let mut device = HookDevice::new(checker, self.plan, &format!("hook-{phase}"));
                let what = format!("a login through the hook of broker {node}");
                retry(run, until, &what, async || device.probe(node).await).await?;
            }
        }
        if let Some(attack) = self.plan.greedy {
            let (mut greedy, until) = (GreedyUser::new(checker, attack), exec::now() + LIMIT);
            let what = format!("a user beside one that is limited in its {}", attack.name());
            retry(run, until, &what, async || greedy.finish().await).await?;
        }
        if self.plan.eviction {
            let (mut eviction, until) = (Eviction::new(checker), exec::now() + LIMIT);
            let finish = async || eviction.finish().await.map(|()| true);
            retry(run, until, "the producers of two users", finish).await?;
        }
        if self.plan.audit_topic {
            audit_log::check_topic(checker, &mut admin).await?;
        }
        Ok(())
    }
}

/// Repeats `attempt` until it returns true.
async fn retry(
    run: &Run,
    until: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<bool, ClientError>,
) -> Result<(), Failure> {
    let property = "security progress: allowed operations succeed in the absence of faults";
    let limit = until.saturating_sub(exec::now());
    retry_requests(run, limit, property, what, async || {
        attempt().await?.then_some(()).ok_or(ClientError::TimedOut)
    })
    .await
}

/// Checks each broker's users, ACLs and quotas whenever it has applied metadata or restarted.
async fn watch_metadata(checker: Rc<Checker>) {
    let (run, mut checked) = (&checker.run, BTreeMap::new());
    while run.phase.get() != Phase::Done && run.first_violation().is_none() {
        for view in run.cluster.nodes().iter().map(View::of) {
            let position = (view.incarnation, view.applied);
            if checked.insert(view.node, position) != Some(position) {
                checker.check_metadata(&view);
            }
        }
        exec::sleep(WATCH_INTERVAL).await;
    }
}

/// Reads `topic` as a super user until the run ends, and checks that each record was authorized.
async fn audit(checker: Rc<Checker>, topic: &'static str) {
    const NAME: &str = "auditor";
    let run = &checker.run;
    let (mut client, mut offset) = (DirectClient::new(run, NAME), 0);
    while run.phase.get() != Phase::Done {
        match client.read((topic, 0), &mut offset).await {
            Ok(records) => records.into_iter().for_each(|record| {
                if let Some(index) = checker.check_stored(NAME, &record.value.unwrap_or_default()) {
                    checker.check_publisher(index, &record.headers);
                }
            }),
            Err(error) => run.log_error(NAME, &error),
        }
        exec::sleep(BACKOFF).await;
    }
}

/// Checks that the host and port that a response of `api` has `listed` are the `expected` ones.
fn check_address(checker: &Checker, api: &str, listed: (&str, i32), expected: (&str, u16)) {
    if listed != (expected.0, expected.1.into()) {
        let property = "listeners: a client gets only the addresses of its own listener";
        let detail = format!("{api} listed {listed:?} instead of {expected:?}");
        checker.fail(property, detail, exec::now());
    }
}

/// The leader of partition 0 of `topic` in the newest metadata.
fn leader_of(run: &Run, topic: &str) -> Option<u8> {
    Some(run.cluster.partition(topic, 0)?.leader?.0 as u8)
}

fn any_broker(run: &Run, rng: &mut SimRng) -> u8 {
    1 + (rng.next_u64() % u64::from(run.plan.brokers)) as u8
}
