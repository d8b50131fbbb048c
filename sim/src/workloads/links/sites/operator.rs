//! Sets up the sites, and makes the planned changes.

use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::acl::{Operation, PatternType, Permission, ResourceType};
use highwater_protocol_admin::links::{AddLink, LinkStatus, SkipLinkRecord};
use highwater_types::{LinkDefinition, LinkDirection, LinkLogin, LinkSasl, NamePatterns};
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;

use super::plan::{RULES, SiteStep};
use super::{Site, SitesPlan};
use crate::client::admin::{self, BROKER};
use crate::client::direct::DirectClient;
use crate::client::retry::retry;
use crate::client::wire::text;
use crate::cluster::process::{PORT, SASL_PORT};
use crate::exec;
use crate::history::{Failure, MQTT_TOPIC_NAME};
use crate::run::{Phase, Run};
use crate::workloads::links::operator::{call, rejected_offset, status};
use crate::workloads::links::pair::{LINK, persist};
use crate::workloads::links::plan::LinkStep;
use crate::workloads::links::steps;

const NAME: &str = "operator";

/// Gives `site` its rights, adds its link, and waits as `link add` does until that has subscribed.
pub(super) async fn add_site(
    plan: &SitesPlan,
    centre: &Rc<Run>,
    site: &Site,
) -> Result<(), Failure> {
    if plan.options.acls {
        allow(centre, site).await?;
    }
    put_link(plan, centre, site, 0).await?;
    retry(centre, Duration::from_secs(60), async || {
        if status(&site.run)
            .await
            .is_ok_and(|link| link.is_subscribed())
        {
            return Ok(());
        }
        let property = "link startup: a link starts in the absence of faults";
        Err(Failure::liveness(
            property,
            format!("{} has not subscribed", site.user),
        ))
    })
    .await
}

async fn allow(centre: &Rc<Run>, site: &Site) -> Result<(), Failure> {
    let user = site.user;
    let reads = site.down().map(|filter| (filter, Operation::Read));
    let writes = [format!("+/{user}/#")].map(|filter| (filter, Operation::Write));
    let creations = reads.into_iter().chain(writes).map(|(filter, operation)| {
        AclCreation::default()
            .with_resource_type(ResourceType::MqttTopic as i8)
            .with_resource_name(text(&filter))
            .with_resource_pattern_type(PatternType::Literal as i8)
            .with_principal(text(&format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation as i8)
            .with_permission_type(Permission::Allow as i8)
    });
    let request = CreateAclsRequest::default().with_creations(creations.collect());
    let mut client = DirectClient::new(centre, NAME);
    persist(centre, NAME, async || {
        let response = client.route.call_any(3, &request).await?;
        response
            .results
            .iter()
            .try_for_each(|it| client.succeeded(it.error_code))
    })
    .await
}

/// Adds or replaces the link of `site`. Each `version` has another codec and other addresses.
async fn put_link(plan: &SitesPlan, centre: &Run, site: &Site, version: u8) -> Result<(), Failure> {
    let port = if plan.options.acls { SASL_PORT } else { PORT };
    let nodes = (1..=centre.plan.brokers).chain((version % 2 == 1).then_some(9));
    let sasl = plan.options.acls.then(|| LinkSasl {
        mechanism: "PLAIN".to_owned(),
        user: site.user.to_string(),
        password: site.user.password(0).as_str().into(),
        oauth: None,
    });
    let definition = LinkDefinition {
        name: LINK.to_owned(),
        bootstrap: nodes.map(|node| format!("10.0.0.{node}:{port}")).collect(),
        topics: NamePatterns::parse(MQTT_TOPIC_NAME),
        direction: LinkDirection::Push {
            prefix: String::new(),
            codec: version % 5,
            drops_oldest: false,
            down: site.down().into(),
        },
        bytes_per_s_max: None,
        login: LinkLogin { tls: None, sasl },
    };
    let request = AddLink {
        definition,
        replaces: true,
    };
    persist(&site.run, NAME, async || {
        call(&site.run, &request).await.map(drop)
    })
    .await
}

/// Makes `changes` at their times. In between, it skips what the centre has rejected.
pub(super) async fn make_changes(
    plan: SitesPlan,
    centre: Rc<Run>,
    changes: Vec<SiteStep>,
) -> Result<(), Failure> {
    let (began, sites) = (exec::now(), Site::all(&centre));
    let mut rules = RULES.into_iter().cycle().skip(1);
    for (SiteStep { at, site, step }, version) in changes.into_iter().zip(1..=u8::MAX) {
        while exec::now() < began + at && centre.phase.get() == Phase::Faults {
            exec::sleep((began + at - exec::now()).min(Duration::from_secs(1))).await;
            if plan.options.acls
                && let Ok(link) = status(&sites[site].run).await
            {
                skip_rejected(&sites[site], &link).await;
            }
        }
        centre.log(NAME, format!("{step:?}"));
        match step {
            LinkStep::Replace => put_link(&plan, &centre, &sites[site], version).await?,
            LinkStep::AddRemotePartition => steps::add_partition(&centre, MQTT_TOPIC_NAME).await?,
            _ => set_rules(&centre, rules.next().expect("a cycle has no end")).await?,
        }
    }
    Ok(())
}

async fn set_rules(centre: &Rc<Run>, rules: &str) -> Result<(), Failure> {
    let mut client = DirectClient::new(centre, NAME);
    persist(centre, NAME, async || {
        let value = Some(rules.to_owned());
        let code =
            admin::alter_resource(&mut client.route, (BROKER, ""), "mqtt.mapping.rules", value)
                .await?;
        client.succeeded(code)
    })
    .await
}

/// Tries once to skip the record at which each partition has stopped. If it was a valid one, it is then lost.
pub(super) async fn skip_rejected(site: &Site, link: &LinkStatus) {
    for partition in link.partitions() {
        let Some(offset) = rejected_offset(partition) else {
            continue;
        };
        let request = SkipLinkRecord {
            name: LINK.to_owned(),
            topic: partition.topic.clone(),
            partition: partition.partition,
            offset,
        };
        if call(&site.run, &request).await.is_ok() {
            site.run.marks.add("workload.site-forgery-skipped");
        }
    }
}
