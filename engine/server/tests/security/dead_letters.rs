//! Dead letters need the rights of the user who configured them, and count against its quotas.

use highwater_metadata::MetadataRecord;
use highwater_metadata::codec::encode_all;
use highwater_metadata::state::ConfigChange;
use highwater_sim_runtime::Tear;
use highwater_types::Principal;

use super::logins::change;
use super::*;
use crate::support::quotas::{BROKER, TOPIC, set_quota};
use crate::support::share::*;

const GROUP: (i8, &str) = (32, "g");

/// `ann` may read `t`, and has all rights on the group `g`. Only `admin` may use `dlq.g`.
struct World {
    secured: Secured,
    admin: KafkaClient,
    ann: KafkaClient,
}

fn run(test: impl AsyncFnOnce(&mut World)) {
    run_with(&[("quota.window.num", "2")], test);
}

fn run_with(settings: &[(&str, &str)], test: impl AsyncFnOnce(&mut World)) {
    let world = TestRuntime::new(1);
    world.block_on(Box::pin(async {
        let secured = Secured::start(&world, settings).await;
        let (mut admin, ann) = (secured.log_in("admin").await, secured.log_in("ann").await);
        admin.auto_create("t").await;
        admin.auto_create("dlq.g").await;
        configure_dead_letters(&mut admin, (TOPIC, "dlq.g"), "group.enable", "true").await;
        secured.allow_ann(Operation::Read, "t").await;
        secured
            .allow_ann_on(Operation::All, ResourceType::Group, "g")
            .await;
        test(&mut World {
            secured,
            admin,
            ann,
        })
        .await;
    }));
}

impl World {
    /// Writes `count` records of `value`, which a member that is logged in as `user` rejects.
    async fn reject(&mut self, user: &str, count: usize, value: &str) {
        self.admin
            .produce("t", &batch_of(&vec![value; count]))
            .await;
        let client = self.secured.log_in(user).await;
        let mut member = ShareConsumer::from_earliest(client, "g", "member", "t").await;
        let (first, last, _) = member.take().await.acquired[0];
        assert_eq!(member.acknowledge(&[(first, last, REJECT)]).await, 0);
        member.leave().await;
    }

    /// Asserts the number of dead letters after a while, and the cause that health reports.
    async fn assert_state(&mut self, count: usize, cause: Option<&str>) {
        self.secured.world.sleep(Duration::from_secs(15)).await;
        let problem = self.problem();
        assert_eq!(problem.is_empty(), cause.is_none(), "{problem}");
        assert!(problem.contains(cause.unwrap_or_default()), "{problem}");
        assert_eq!(dead_letters(&mut self.admin).await.len(), count);
    }

    fn problem(&self) -> String {
        let reasons = self.secured.broker.server().health().reasons.into_iter();
        let blocked = reasons.filter(|it| it.code == "dead_letters_blocked");
        blocked
            .flat_map(|it| it.details)
            .map(|it| it.text)
            .collect()
    }

    async fn deny_ann(&self, operation: Operation, topic: &str) {
        self.secured
            .add_acl_of_ann(Permission::Deny, operation, ResourceType::Topic, topic)
            .await;
    }
}

#[test]
fn a_deny_rule_delays_dead_letters_until_a_user_with_the_right_sets_the_topic() {
    run(async |world| {
        world.secured.allow_ann(Operation::Write, "*").await;
        world.deny_ann(Operation::Write, "dlq.g").await;
        use_dead_letter_topic(&mut world.ann).await;
        world.reject("ann", 1, "forged").await;
        world.assert_state(0, Some("lacks WRITE")).await;

        let denials = world
            .secured
            .broker
            .server()
            .security()
            .counters()
            .denials
            .get();
        assert_eq!(denials, 1, "retries are not audited");
        configure_group(&mut world.admin, "g", "delivery.count.limit", "3").await;
        world.assert_state(0, Some("lacks WRITE")).await;
        configure_dead_letters(&mut world.admin, GROUP, "topic.name", "dlq.g").await;
        world.assert_state(1, None).await;
    });
}

#[test]
fn the_rights_of_the_author_are_checked_at_each_use_whoever_rejects() {
    run(async |world| {
        use_dead_letter_topic(&mut world.ann).await;
        world.reject("admin", 1, "v").await;
        world.assert_state(0, Some("lacks WRITE")).await;
        world.secured.allow_ann(Operation::Write, "dlq.g").await;
        world.assert_state(1, None).await;
        world.deny_ann(Operation::Read, "t").await;
        world.reject("admin", 1, "secret").await;
        world.assert_state(1, Some("lacks READ")).await;
    });
}

#[test]
fn a_member_needs_no_right_on_the_topic_that_an_administrator_chose() {
    run(async |world| {
        use_dead_letter_topic(&mut world.admin).await;
        world.reject("ann", 1, "v").await;
        world.assert_state(1, None).await;
    });
}

#[test]
fn a_new_user_with_the_name_of_a_deleted_author_is_not_the_author() {
    run(async |world| {
        world.secured.allow_ann(Operation::Write, "dlq.g").await;
        use_dead_letter_topic(&mut world.ann).await;
        change(&world.secured, "ann", Some(b"new")).await;
        world.reject("admin", 1, "v").await;
        world.assert_state(1, None).await;
        change(&world.secured, "ann", None).await;
        change(&world.secured, "ann", Some(PASSWORD)).await;
        world.reject("admin", 1, "v").await;
        world.assert_state(1, Some("was deleted")).await;
        use_dead_letter_topic(&mut world.secured.log_in("ann").await).await;
        world.assert_state(2, None).await;
    });
}

#[test]
fn a_missing_topic_is_created_only_for_an_author_who_may_create_it() {
    run(async |world| {
        configure_dead_letters(
            &mut world.admin,
            (BROKER, ""),
            "auto.create.topics.enable",
            "true",
        )
        .await;
        world.secured.allow_ann(Operation::Write, "dlq.new").await;
        configure_dead_letters(&mut world.ann, GROUP, "topic.name", "dlq.new").await;
        world.reject("admin", 1, "v").await;
        world.assert_state(0, Some("may not create")).await;
        assert!(
            world
                .secured
                .broker
                .metadata()
                .state()
                .topic("dlq.new")
                .is_none()
        );
        world.secured.allow_ann(Operation::Create, "dlq.new").await;
        world.assert_state(0, None).await;
        assert_eq!(world.admin.read("dlq.new", 0).await.len(), 1);
        let state = world.secured.broker.metadata().state();
        assert_eq!(
            state.topic("dlq.new").unwrap().creators[&0].user_name(),
            Some("ann")
        );
    });
}

#[test]
fn each_byte_rate_of_the_author_paces_dead_letters_and_shows_in_health() {
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        run(async |world| {
            world.secured.allow_ann(Operation::Write, "dlq.g").await;
            use_dead_letter_topic(&mut world.ann).await;
            set_quota(&mut world.admin, ("user", Some("ann")), key, Some(1_000)).await;
            world.reject("admin", 40, &"v".repeat(1_000)).await;
            world.secured.world.sleep(Duration::from_secs(20)).await;
            let count = dead_letters(&mut world.admin).await.len();
            assert!((15..=23).contains(&count), "{key}: {count}");
            assert!(world.problem().contains(key), "{}", world.problem());
            world.secured.world.sleep(Duration::from_secs(30)).await;
            world.assert_state(40, None).await;
        });
    }
}

#[test]
fn a_setting_without_an_author_waits_until_it_is_set_again_if_acls_apply() {
    for has_acls in [true, false] {
        run_with(
            &[("authorizer.enable", &has_acls.to_string())],
            async |world| {
                // A commit as it was written before authors were stored.
                let record = MetadataRecord::GroupConfigured {
                    group: "g".into(),
                    changes: vec![ConfigChange::new(
                        "errors.deadletterqueue.topic.name",
                        Some("dlq.g".to_owned()),
                    )],
                    creator: Principal::user("admin"),
                };
                let metadata = world.secured.broker.metadata();
                let commit = encode_all(metadata.state().level(), &[record]);
                let quorum = metadata.quorum();
                quorum.propose(quorum.status().term, 1 << 32, commit.into());
                world.secured.world.sleep(Duration::from_secs(1)).await;
                world.secured = Secured::start(
                    &world.secured.world.power_loss(Tear::default()),
                    &[("authorizer.enable", &has_acls.to_string())],
                )
                .await;
                world.admin = world.secured.log_in("admin").await;

                world.reject("admin", 1, "v").await;
                if has_acls {
                    world.assert_state(0, Some("not known who set")).await;
                    use_dead_letter_topic(&mut world.admin).await;
                }
                world.assert_state(1, None).await;
            },
        );
    }
}
