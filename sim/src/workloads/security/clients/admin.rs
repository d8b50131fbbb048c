//! The admin client: a super user that changes users, ACLs and quotas through any broker.

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::acl::Permission;
use highwater_protocol_admin::GRACE_PERIOD_TAG;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DeleteAclsRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest, MetadataRequest,
};
use rand_chacha::rand_core::Rng;

use super::acls::{ACLS, FIRST_CHANGING};
use super::users::{ITERATIONS, PASSWORD_COUNT, PASSWORD_WITH_GRACE, User};
use super::{any_broker, check_address};
use crate::client::is_retriable;
use crate::client::route::Router;
use crate::client::wire::{Request, newest_version, only, text};
use crate::cluster::id_of;
use crate::cluster::process::PORT;
use crate::exec;
use crate::plan::{one_of, up_to};
use crate::run::Phase;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::{Change, Entry, Outcome, PRESENT, QUOTA_KEYS, Value, View};

const NAME: &str = "acl-admin";

/// The error for the deletion of a credential that does not exist.
const RESOURCE_NOT_FOUND: i16 = 91;

/// A little less than the time for which the controller waits until the live brokers have applied
/// a change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_millis(4_900);

/// The values of the quotas, in bytes per second.
const RATES: [u64; 3] = [1_000, 2_000, 4_000];
/// The grace period of a change to [`PASSWORD_WITH_GRACE`].
const GRACE_MS: u64 = 800;

pub struct Admin {
    checker: Rc<Checker>,
    route: Router,
    rng: SimRng,
}

impl Admin {
    /// Creates the client for one phase of the run.
    pub fn new(checker: &Rc<Checker>, phase: &str) -> Self {
        Self {
            checker: Rc::clone(checker),
            route: Router::new(&checker.run, NAME),
            rng: stream(checker.run.plan.seed, &format!("{NAME}.{phase}")),
        }
    }

    /// Changes and describes random entries until the faults end.
    pub async fn run(mut self, pause_max: Duration) {
        let run = Rc::clone(&self.checker.run);
        while run.phase.get() == Phase::Faults {
            exec::sleep(up_to(&mut self.rng, pause_max)).await;
            let (entry, value) = self.draw_change();
            if !self.change(entry, value).await {
                exec::sleep(Duration::from_millis(100)).await;
            }
            if chance(&mut self.rng, 300) {
                let node = any_broker(&run, &mut self.rng);
                if let Err(error) = self.describe(node, entry).await {
                    run.log_error(NAME, &error);
                }
            }
        }
    }

    /// Allows all that an ACL can allow, and gives every user a password and every quota a value.
    /// Returns whether the newest metadata then has all of that.
    pub async fn grant_all(&mut self) -> bool {
        for entry in Entry::all() {
            let (acked, _) = self.checker.model.borrow().acknowledged(entry);
            let wanted = match entry {
                Entry::Acl(index) => {
                    PRESENT.filter(|_| ACLS[index].permission == Permission::Allow)
                }
                Entry::Password(_) => acked.or(Some(0)),
                Entry::Quota(_) => acked.or(Some(RATES[0])),
            };
            let state = self.checker.run.cluster.latest_metadata();
            let is_set = acked == wanted && state.is_some_and(|it| entry.value_in(&it) == wanted);
            if !is_set && !self.change(entry, wanted).await {
                return false;
            }
        }
        true
    }

    fn draw_change(&mut self) -> (Entry, Value) {
        let (rng, model) = (&mut self.rng, self.checker.model.borrow());
        match rng.next_u64() % 10 {
            0 => {
                let rate = (!chance(rng, 150)).then(|| one_of(rng, &RATES));
                (Entry::Quota(one_of(rng, &QUOTA_KEYS)), rate)
            }
            1 | 2 => {
                let number = (!chance(rng, 150)).then(|| rng.next_u64() % PASSWORD_COUNT);
                (Entry::Password(one_of(rng, &User::TENANTS)), number)
            }
            _ => {
                let count = ACLS.len() - FIRST_CHANGING;
                let entry = Entry::Acl(FIRST_CHANGING + rng.next_u64() as usize % count);
                (entry, PRESENT.xor(model.acknowledged(entry).0))
            }
        }
    }

    /// Sets `entry` to `value`, and returns whether that was acknowledged.
    pub async fn change(&mut self, entry: Entry, value: Value) -> bool {
        let checker = Rc::clone(&self.checker);
        let (run, began) = (&checker.run, exec::now());
        let (node, live_before) = (any_broker(run, &mut self.rng), self.live_brokers());
        let term = run.cluster.quorum().leader_term();
        let outcome = Outcome::Unanswered;
        let change = Change {
            entry,
            value,
            outcome,
        };
        checker.model.borrow_mut().changes.push(change);
        let result = self.send(node, entry, value).await;
        if result == Ok(0) {
            super::audit_log::check_acknowledged(&checker, node, (entry, value), began);
        }
        let what = format!("{} through broker {node}", entry.with(value));
        let outcome = match result {
            Ok(code) if code == 0 || code == RESOURCE_NOT_FOUND && value.is_none() => {
                run.log(NAME, format!("{what}: acknowledged"));
                let has_waited = exec::now() - began < PROPAGATION_TIMEOUT
                    && run.cluster.quorum().leader_term() == term;
                // The controller does not wait for a broker while it is fenced.
                let mut live_before = live_before;
                live_before.retain(|(node, _)| !run.faults.was_fenced_after(*node, began));
                self.acknowledgement(if has_waited { &live_before } else { &[] })
            }
            Ok(code) => {
                run.log(NAME, format!("{what}: error {code}"));
                if !is_retriable(code) {
                    let property = "error codes: admin requests return only expected errors";
                    checker.fail(property, format!("{what}: error {code}"), began);
                }
                Outcome::Undecided
            }
            Err(error) => {
                run.log(NAME, format!("{what}: no response"));
                run.log_error(NAME, &error);
                match self.route.unanswered_since(began) {
                    Some(_) => Outcome::Unanswered,
                    None => Outcome::Undecided,
                }
            }
        };
        let is_acked = matches!(outcome, Outcome::Acked { .. });
        let mut model = checker.model.borrow_mut();
        model.changes.last_mut().expect("added above").outcome = outcome;
        drop(model);
        for node in run.cluster.nodes() {
            checker.check_metadata(&View::of(node));
        }
        is_acked
    }

    /// The brokers that are up and not fenced, with their incarnations.
    fn live_brokers(&self) -> Vec<(u8, u64)> {
        let cluster = &self.checker.run.cluster;
        let state = cluster.latest_metadata();
        let state = state.filter(|_| cluster.is_metadata_current());
        let all = cluster.brokers();
        let all = all.map(|(node, _)| (node.number(), node.disk().incarnation()));
        let is_live = |(node, incarnation): &(u8, u64)| {
            let known = state.as_ref().and_then(|state| state.broker(id_of(*node)));
            known.is_some_and(|it| !it.fenced && it.incarnation == *incarnation)
        };
        all.filter(is_live).collect()
    }

    /// An acknowledgement at this time, of a request before which `live_before` were live.
    fn acknowledgement(&self, live_before: &[(u8, u64)]) -> Outcome {
        let (cluster, live) = (&self.checker.run.cluster, self.live_brokers());
        let controller = cluster
            .controller()
            .filter(|_| cluster.is_metadata_current());
        let controller = controller.and_then(|node| cluster.node(node).broker());
        let incarnations = cluster.nodes().iter().map(|node| {
            let broker = (node.number(), node.disk().incarnation());
            let is_live = live.contains(&broker) && live_before.contains(&broker);
            broker.1 + u64::from(!is_live && !cluster.is_single_node())
        });
        Outcome::Acked {
            at: exec::now(),
            index: controller.map_or(u64::MAX, |it| it.metadata().quorum().status().last),
            incarnations: incarnations.collect(),
        }
    }

    async fn call<R: Request>(&mut self, node: u8, request: R) -> Result<R::Response, ClientError> {
        self.route.call(node, newest_version::<R>(), &request).await
    }

    /// Sends the request that sets `entry` to `value`, and returns the error code.
    async fn send(&mut self, node: u8, entry: Entry, value: Value) -> Result<i16, ClientError> {
        match entry {
            Entry::Acl(index) if value.is_some() => {
                let acl = ACLS[index].binding();
                let creation = AclCreation::default()
                    .with_resource_type(acl.resource_type as i8)
                    .with_resource_name(text(&acl.name))
                    .with_resource_pattern_type(acl.pattern as i8)
                    .with_principal(text(&acl.principal))
                    .with_host(text(&acl.host))
                    .with_operation(acl.operation as i8)
                    .with_permission_type(acl.permission as i8);
                let request = CreateAclsRequest::default().with_creations(vec![creation]);
                let response = self.call(node, request).await?;
                Ok(only("CreateAcls", &response.results)?.error_code)
            }
            Entry::Acl(index) => {
                let request = DeleteAclsRequest::default().with_filters(vec![filter(index)]);
                let response = self.call(node, request).await?;
                Ok(only("DeleteAcls", &response.filter_results)?.error_code)
            }
            Entry::Password(user) => {
                let response = self.call(node, alter_password(user, value)).await?;
                Ok(only("AlterUserScramCredentials", &response.results)?.error_code)
            }
            Entry::Quota(key) => {
                let entity = EntityData::default()
                    .with_entity_type(text("user"))
                    .with_entity_name(Some(text(User::Meter.name())));
                let op = OpData::default()
                    .with_key(text(key.name()))
                    .with_value(value.unwrap_or(0) as f64)
                    .with_remove(value.is_none());
                let entry = EntryData::default().with_entity(vec![entity]);
                let entries = vec![entry.with_ops(vec![op])];
                let request = AlterClientQuotasRequest::default().with_entries(entries);
                let response = self.call(node, request).await?;
                Ok(only("AlterClientQuotas", &response.entries)?.error_code)
            }
        }
    }

    /// Checks what the broker `node` reports about `entry`, and the addresses that it gives to a
    /// client of the PLAINTEXT listener.
    async fn describe(&mut self, node: u8, entry: Entry) -> Result<(), ClientError> {
        let window = self.checker.window(node);
        let (code, reported) = self.read(node, entry).await?;
        // The response does not tell which password a user has.
        let explains = |value: &Value| match entry {
            Entry::Password(_) => value.is_some() == reported.is_some(),
            Entry::Acl(_) | Entry::Quota(_) => *value == reported,
        };
        let checker = &self.checker;
        if code != 0 || !checker.is_possible(&window, |values| values(entry).iter().any(explains)) {
            let property = "admin requests: a response agrees with the state of the cluster";
            let reported = entry.with(reported);
            let detail = format!("broker {node} reported the {reported}, with error {code}");
            checker.fail(property, detail, window.start());
        }
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        for broker in self.call(node, request).await?.brokers {
            let (listed, host) = ((&*broker.host, broker.port), broker.node_id.0);
            check_address(
                &self.checker,
                "Metadata",
                listed,
                (&format!("10.0.0.{host}"), PORT),
            );
        }
        Ok(())
    }

    /// Asks the broker `node` for `entry`. Returns the error code and the value.
    async fn read(&mut self, node: u8, entry: Entry) -> Result<(i16, Value), ClientError> {
        match entry {
            Entry::Acl(index) => {
                let filter = filter(index);
                let request = DescribeAclsRequest::default()
                    .with_resource_type_filter(filter.resource_type_filter)
                    .with_resource_name_filter(filter.resource_name_filter)
                    .with_pattern_type_filter(filter.pattern_type_filter)
                    .with_principal_filter(filter.principal_filter)
                    .with_host_filter(filter.host_filter)
                    .with_operation(filter.operation)
                    .with_permission_type(filter.permission_type);
                let response = self.call(node, request).await?;
                let count: usize = response.resources.iter().map(|it| it.acls.len()).sum();
                Ok((response.error_code, (count > 0).then_some(count as u64)))
            }
            Entry::Password(user) => {
                let request = DescribeUserScramCredentialsRequest::default().with_users(None);
                let response = self.call(node, request).await?;
                let exists = response.results.iter().any(|it| *it.user == *user.name());
                Ok((response.error_code, exists.then_some(0)))
            }
            Entry::Quota(key) => {
                let request = DescribeClientQuotasRequest::default();
                let response = self.call(node, request).await?;
                let entries = response.entries.iter().flatten();
                let mut values = entries.flat_map(|entry| &entry.values);
                let found = values.find(|it| *it.key == *key.name());
                Ok((response.error_code, found.map(|it| it.value as u64)))
            }
        }
    }
}

/// The filter that matches only the ACL `index`.
pub fn filter(index: usize) -> DeleteAclsFilter {
    let acl = ACLS[index].binding();
    DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource_type as i8)
        .with_resource_name_filter(Some(text(&acl.name)))
        .with_pattern_type_filter(acl.pattern as i8)
        .with_principal_filter(Some(text(&acl.principal)))
        .with_host_filter(Some(text(&acl.host)))
        .with_operation(acl.operation as i8)
        .with_permission_type(acl.permission as i8)
}

fn alter_password(user: User, number: Value) -> AlterUserScramCredentialsRequest {
    let request = AlterUserScramCredentialsRequest::default();
    let (name, mechanism) = (text(user.name()), user.hash() as i8);
    let Some(number) = number else {
        let deletion = ScramCredentialDeletion::default().with_name(name);
        return request.with_deletions(vec![deletion.with_mechanism(mechanism)]);
    };
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(name)
        .with_mechanism(mechanism)
        .with_iterations(ITERATIONS as i32)
        .with_salt(user.salt(number).into())
        .with_salted_password(user.salted_password(number).into());
    let grace = (number == PASSWORD_WITH_GRACE)
        .then(|| (GRACE_PERIOD_TAG, GRACE_MS.to_be_bytes().to_vec().into()));
    request
        .with_upsertions(vec![upsertion])
        .with_unknown_tagged_fields(grace.into_iter().collect())
}
