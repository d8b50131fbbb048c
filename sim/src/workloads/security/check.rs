//! Compares the brokers' metadata and decisions with the model.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::acl::{Operation, Permission};

use super::clients::acls::{ACLS, Access, Resource};
use super::clients::users::User;
use super::model::{Entry, Model, PRESENT, Value, View, Window};
use crate::exemption::Exemption;
use crate::history::{Failure, Header};
use crate::run::Run;

/// The property of the headers `mqtt.user` and `mqtt.client-id`.
pub const PUBLISHER: &str =
    "publisher: mqtt.user names the user who published, and is never forged";

/// A record, MQTT message or will of a tenant. Its value is its index in [`Checker::messages`].
pub struct Message {
    pub user: User,
    /// The MQTT topic name; `None` for a Kafka record.
    pub mqtt_name: Option<String>,
    /// The Kafka topic.
    pub topic: &'static str,
    /// Starts before the first moment at which a broker may have decided to store the message.
    pub window: Window,
    /// Whether the client was told that it is not authorized.
    pub is_denied: bool,
}

/// The state that the clients of the workload share, and the checks of what they observe.
pub struct Checker {
    /// See [`super::SecurePlan::mosquitto`].
    pub is_mosquitto: bool,
    pub run: Rc<Run>,
    pub model: Rc<RefCell<Model>>,
    pub messages: Rc<RefCell<Vec<Message>>>,
}

impl Checker {
    /// Starts a window for a decision of the broker `node`.
    pub fn window(&self, node: u8) -> Window {
        Window::on(self.run.cluster.node(node))
    }

    /// Starts a window for a decision of any broker.
    pub fn window_on_all(&self) -> Window {
        Window::on_all(&self.run.cluster)
    }

    /// Whether `holds` for the values that entries may have had during `window`.
    pub fn is_possible(
        &self,
        window: &Window,
        holds: impl Fn(&dyn Fn(Entry) -> Vec<Value>) -> bool,
    ) -> bool {
        let (model, cluster) = (self.model.borrow(), &self.run.cluster);
        let holds = |late| holds(&|entry| model.values_during(cluster, window, entry, late));
        holds(false) || (self.run.exemptions).excuses(Exemption::LateRequest, holds(true))
    }

    /// Checks that a broker may have allowed or denied `access` during `window`. `what` names the
    /// request.
    pub fn check_decision(&self, what: &str, window: &Window, access: Access<'_>, allowed: bool) {
        let is_possible = self.is_possible(window, |values| {
            // The first ACL that exists decides.
            let mut order =
                Vec::from_iter((0..ACLS.len()).filter(|it| ACLS[*it].applies_to(access)));
            let is_mqtt = matches!(access.2, Resource::Message(_));
            order.sort_by_key(|it| {
                let is_late = self.is_mosquitto && is_mqtt && ACLS[*it].is_pattern();
                (is_late, ACLS[*it].permission == Permission::Allow)
            });
            for index in order {
                let values = values(Entry::Acl(index));
                let is_allow = ACLS[index].permission == Permission::Allow;
                if is_allow == allowed && values.contains(&PRESENT) {
                    return true;
                }
                if !values.contains(&None) {
                    return false;
                }
            }
            // No ACL of the model allows a client id, so none needs one.
            allowed == matches!(access.2, Resource::ClientId(_))
        });
        if is_possible {
            return;
        }
        let (property, decided) = if allowed {
            (
                "authorization: a broker allows only what its ACLs allow",
                "allowed",
            )
        } else {
            (
                "no false denials: a broker denies only what its ACLs deny",
                "denied",
            )
        };
        let acls = (0..ACLS.len()).filter(|index| ACLS[*index].applies_to(access));
        let acls: Vec<String> = acls.map(|it| self.describe(Entry::Acl(it))).collect();
        let detail = format!("{what}: {access} was {decided}; {}", acls.join("; "));
        self.fail(property, detail, window.start());
    }

    /// Checks the response to a request that mosquitto accepts whatever the ACLs are.
    pub fn check_accepted(&self, what: &str, accepted: bool, since: Duration) {
        if !accepted {
            let property = "mosquitto's rules: no subscription or will is rejected";
            self.fail(property, format!("{what} was rejected"), since);
        }
    }

    /// Checks that a broker may have accepted or rejected the password `number` during `window`.
    pub fn check_login(&self, window: &Window, user: User, number: u64, accepted: bool) {
        let entry = Entry::Password(user);
        let explains = |value: &Value| (*value == Some(number)) == accepted;
        if !self.is_possible(window, |values| values(entry).iter().any(explains)) {
            let property = "authentication: a login succeeds with the current password only";
            let decided = if accepted { "accepted" } else { "rejected" };
            let detail = format!("password {number} was {decided}; {}", self.describe(entry));
            self.fail(property, detail, window.start());
        }
    }

    /// Checks the users, ACLs and quotas of the broker of `view`, which must be from now.
    pub fn check_metadata(&self, view: &View) {
        let (model, Some(state)) = (self.model.borrow(), &view.state) else {
            return;
        };
        let is_wrong = |entry: &Entry| {
            let value = entry.value_in(state);
            let may_have = |late| model.values_since(view, *entry, late).contains(&value);
            let exemptions = &self.run.exemptions;
            !may_have(false) && !exemptions.excuses(Exemption::LateRequest, may_have(true))
        };
        if let Some(entry) = Entry::all().find(is_wrong) {
            let property = "security metadata: an acknowledged change of a user, ACL or quota is \
                            on every live broker, and is never lost";
            let detail = format!(
                "broker {} at metadata index {} has the {}; {}",
                view.node,
                view.applied,
                entry.with(entry.value_in(state)),
                self.describe(entry)
            );
            self.fail(property, detail, model.acknowledged(entry).1);
        }
    }

    /// Adds a message that is about to be sent, and returns its index.
    pub fn add_message(&self, user: User, topic: &'static str, mqtt_name: Option<&str>) -> usize {
        let mut messages = self.messages.borrow_mut();
        messages.push(Message {
            user,
            mqtt_name: mqtt_name.map(str::to_owned),
            topic,
            window: self.window_on_all(),
            is_denied: false,
        });
        messages.len() - 1
    }

    /// Checks the response to the Produce or PUBLISH of the message `index`.
    pub fn check_write(&self, what: &str, index: usize, allowed: bool) {
        let mut messages = self.messages.borrow_mut();
        messages[index].is_denied = !allowed;
        let message = &messages[index];
        self.check_decision(what, &message.window, message.write(), allowed);
    }

    /// Checks a message with `value` that `reader` has read, and returns its index.
    pub fn check_stored(&self, reader: &str, value: &[u8]) -> Option<usize> {
        let messages = self.messages.borrow();
        let index = str::from_utf8(value).ok().and_then(|it| it.parse().ok());
        let found = index.and_then(|index: usize| messages.get(index));
        let Some(message) = found.filter(|message| !message.is_denied) else {
            let property = "denied writes: only authorized records and wills are stored";
            let why = found.map_or("no client has sent".to_owned(), |it| {
                format!("was denied: {}", it.write())
            });
            let detail = format!(
                "{reader} read the message {}, which {why}",
                value.escape_ascii()
            );
            self.fail(
                property,
                detail,
                found.map_or(Duration::ZERO, |it| it.window.start()),
            );
            return None;
        };
        let what = format!("{reader} read the message {}", value.escape_ascii());
        self.check_decision(&what, &message.window, message.write(), true);
        index
    }

    /// Checks the `headers` with which a Kafka consumer has read the message `index`.
    pub fn check_publisher(&self, index: usize, headers: &[Header]) {
        let message = &self.messages.borrow()[index];
        let expected = message
            .mqtt_name
            .iter()
            .map(|_| Some(message.user.name().as_bytes()));
        let named = headers.iter().filter(|(name, _)| name == "mqtt.user");
        if !named.map(|(_, value)| value.as_deref()).eq(expected) {
            let detail = format!(
                "message {index} of {} has the headers {headers:?}",
                message.user
            );
            self.fail(PUBLISHER, detail, message.window.start());
        }
    }

    /// Records the violation of a safety property whose cause is not older than `since`.
    pub fn fail(&self, property: &str, detail: String, since: Duration) {
        (self.run).fail(Failure::safety(property, detail).since(since));
    }

    fn describe(&self, entry: Entry) -> String {
        match self.model.borrow().acknowledged(entry) {
            (value, Duration::ZERO) => format!("{} from the start", entry.with(value)),
            (value, at) => {
                let seconds = at.as_secs_f64();
                format!("{} acknowledged at {seconds:.3} s", entry.with(value))
            }
        }
    }
}

impl Message {
    /// The access that stores the message.
    pub fn write(&self) -> Access<'_> {
        let resource = match &self.mqtt_name {
            Some(name) => Resource::Message(name),
            None => Resource::Topic(self.topic),
        };
        Access(self.user, Operation::Write, resource)
    }
}
