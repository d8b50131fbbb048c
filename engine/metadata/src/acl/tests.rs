//! Decisions for both protocols, and the index against a linear search.

use std::sync::Arc;

use highwater_types::TopicId;

use super::Operation::{Describe, Read, Write};
use super::ResourceType::Topic;
use super::*;
use crate::mapping::EndOffsets;
use crate::{MetadataRecord, MetadataState};

/// Parses `allow ann read topic:orders* [HOST]`.
fn acl(text: &str) -> Arc<Acl> {
    let words: Vec<&str> = text.split(' ').collect();
    let (kind, name) = words[3].split_once(':').unwrap();
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    Arc::new(Acl {
        resource_type: *ResourceType::VALUES
            .iter()
            .find(|resource_type| resource_type.name() == kind)
            .unwrap(),
        name: prefix.unwrap_or(name).to_owned(),
        pattern: prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed),
        principal: format!("User:{}", words[1]),
        host: (*words.get(4).unwrap_or(&"*")).to_owned(),
        operation: *Operation::VALUES
            .iter()
            .find(|operation| operation.name() == words[2])
            .unwrap(),
        permission: *Permission::VALUES
            .iter()
            .find(|permission| permission.name() == words[0])
            .unwrap(),
    })
}

/// A cluster that stores `orders/#` in `orders`, and does not map `other`.
fn authorizer(acls: &[&str], allows_unprotected: bool) -> Authorizer {
    let mut state = MetadataState::default();
    for (id, name) in (1..).zip(["mqtt.messages", "orders", "other"]) {
        let topic = Arc::new(crate::Topic {
            name: name.into(),
            id: TopicId([id; 16]),
            internal: false,
            default_durability: Default::default(),
            configs: Default::default(),
            partitions: Vec::new(),
            creators: Default::default(),
        });
        state
            .apply(&MetadataRecord::TopicCreated { topic })
            .unwrap();
        if id == 1 {
            let rules = "orders/# -> orders".parse().unwrap();
            let mapping = Arc::new(state.mapping_with(&rules, &EndOffsets::new()));
            state
                .apply(&MetadataRecord::MappingChanged { mapping })
                .unwrap();
        }
    }
    for text in acls {
        let (acl, is_present) = (acl(text), true);
        assert_eq!(acl.check(), Ok(()), "{text}");
        state
            .apply(&MetadataRecord::AclChanged { acl, is_present })
            .unwrap();
    }
    Authorizer::new(Arc::new(state), allows_unprotected, MqttAclMode::Standard)
}

fn ann() -> Identity {
    Identity::new("ann", "::ffff:10.0.0.1".parse().unwrap())
}

#[test]
fn a_deny_with_a_placeholder_applies_whatever_the_value() {
    let acls = authorizer(
        &[
            "allow * all mqtt:#",
            "deny * all mqtt:users/%u/key",
            "deny * all mqtt:+/ids/%c",
        ],
        false,
    );
    for value in [
        "ann",
        "a/b",
        "/",
        "+",
        "#",
        "a+",
        "$a",
        "",
        "%u",
        "ANONYMOUS",
    ] {
        let who = Identity::new(value, ann().host);
        for name in [format!("users/{value}/key"), format!("x/ids/{value}")] {
            assert!(!acls.publish(&who, value, &name).is_allowed(), "{name}");
            assert!(!acls.subscribe(&who, value, &name).is_allowed(), "{name}");
            assert!(
                !acls.deliver(&who, value, &name, None).is_allowed(),
                "{name}"
            );
        }
        for name in ["users", "users2/a/key", "x/y/z"] {
            assert!(
                acls.publish(&who, value, name).is_allowed(),
                "{value}: {name}"
            );
        }
    }
}

#[test]
fn a_deny_with_a_placeholder_in_its_first_level_reaches_names_with_a_dollar() {
    let acls = authorizer(&["allow * all mqtt:$a/#", "deny * all mqtt:%u/key"], false);
    assert!(acls.publish(&ann(), "c", "$a/key").is_allowed());
    assert!(
        !acls
            .publish(&Identity::new("$a", ann().host), "c", "$a/key")
            .is_allowed()
    );
}

#[test]
fn an_allow_with_the_user_name_gives_nothing_to_a_client_without_a_login() {
    let acls = authorizer(&["allow * all mqtt:users/%u"], false);
    let who = Identity::new(Identity::ANONYMOUS, ann().host);
    assert!(!acls.publish(&who, "c", "users/ANONYMOUS").is_allowed());
}

#[test]
fn a_placeholder_may_be_part_of_a_level_or_escaped() {
    for (filter, allowed, denied) in [
        ("d-%u.%c/#", "d-ann.c/x", "d-ann.cc/x"),
        ("a/%%u", "a/%u", "a/%ann"),
        ("%%%c", "%%c", "%c"),
        ("5%%/%é/%u", "5%%/%é/ann", "5%/%é/ann"),
    ] {
        let text = format!("allow * write mqtt:{filter}");
        let acls = authorizer(&[&text], false);
        let decisions =
            [allowed, denied].map(|topic| acls.publish(&ann(), "c", topic).is_allowed());
        assert_eq!(decisions, [true, false], "{filter}");
    }
}

#[test]
fn kafka_rules_decide() {
    for (acls, operation, is_allowed) in [
        (&[][..], Read, false),
        (&["allow ann read topic:other"], Read, true),
        (&["allow ann read topic:othe"], Read, false),
        (&["allow ann read group:other"], Read, false),
        (&["allow bob read topic:other"], Read, false),
        (&["allow ann read topic:other"], Write, false),
        (&["allow ann read topic:other"], Describe, true),
        (&["allow * all topic:*"], Write, true),
        (&["allow ann read topic:ot*"], Read, true),
        (&["allow ann read topic:other 10.0.0.1"], Read, true),
        (&["allow ann read topic:other 10.0.0.2"], Read, false),
        (
            &["allow ann read topic:other", "deny * all topic:o*"],
            Read,
            false,
        ),
        (
            &["allow ann all topic:*", "deny ann read topic:other"],
            Describe,
            true,
        ),
    ] {
        let authorizer = authorizer(acls, false);
        let decision = authorizer.authorize(&ann(), operation, Topic, "other");
        assert_eq!(decision.is_allowed(), is_allowed, "{acls:?} {operation:?}");
    }
}

#[test]
fn writing_to_any_topic_needs_an_allow_that_no_deny_covers() {
    for (acls, is_allowed) in [
        (&["allow ann read topic:*"][..], false),
        (
            &["allow ann write topic:ab*", "deny ann write topic:ab"],
            true,
        ),
        (
            &["allow ann write topic:ab*", "deny ann write topic:a*"],
            false,
        ),
        (&["allow ann write topic:a", "deny ann all topic:*"], false),
        (
            &["allow ann write topic:*", "deny ann write topic:a*"],
            true,
        ),
    ] {
        let allows = authorizer(acls, false).allows_any(&ann(), Write, Topic);
        assert_eq!(allows, is_allowed, "{acls:?}");
    }
}

#[test]
fn a_subscription_needs_an_allow_for_some_of_its_names() {
    let acls = [
        "allow * read mqtt:u/%u/#",
        "allow * read mqtt:%c/+",
        "deny * all mqtt:u/+/key",
    ];
    let authorizer = authorizer(&acls, false);
    for (client_id, filter, is_allowed) in [
        ("c", "u/ann", true),
        ("c", "u/ann/#", true),
        ("c", "u/ann/key", false),
        ("c", "u/+/x", true),
        ("c", "u/%u/x", false),
        ("c", "c/+", true),
        ("c", "c/#", true),
        ("c", "u/+/key", false),
        ("c", "+/bob/x", false),
        ("+", "+/x", false),
        ("", "/x", false),
        ("$SYS", "$SYS/x", false),
    ] {
        let decision = authorizer.subscribe(&ann(), client_id, filter);
        assert_eq!(decision.is_allowed(), is_allowed, "{client_id} {filter}");
    }
    assert!(
        !authorizer
            .deliver(&ann(), "c", "u/ann/key", None)
            .is_allowed()
    );
}

#[test]
fn a_deny_crosses_protocols_and_an_allow_does_not() {
    let (kafka, mqtt) = ("allow ann all topic:*", "allow ann all mqtt:#");
    for (acls, allows_unprotected, expected) in [
        (&[kafka][..], false, [true, true, true, false]),
        (&[mqtt], false, [false, false, false, true]),
        (
            &[kafka, mqtt, "deny ann read topic:orders"],
            false,
            [false, true, false, false],
        ),
        (
            &[kafka, mqtt, "deny ann read mqtt:orders/%u"],
            false,
            [false, true, false, true],
        ),
        (
            &[kafka, mqtt, "deny bob read mqtt:#"],
            false,
            [true, true, true, true],
        ),
        (&[], true, [true, true, true, true]),
        (
            &["allow bob read topic:orders"],
            true,
            [false, true, false, false],
        ),
        (
            &["allow * read mqtt:orders/%c"],
            true,
            [false, true, false, false],
        ),
    ] {
        let authorizer = authorizer(acls, allows_unprotected);
        let fetch = |topic| authorizer.authorize(&ann(), Read, Topic, topic);
        let delivery = authorizer.deliver(&ann(), "c", "orders/1", None);
        let decisions = [
            fetch("orders"),
            fetch("other"),
            fetch("__mqtt_retained"),
            delivery,
        ];
        assert_eq!(decisions.map(Decision::is_allowed), expected, "{acls:?}");
        assert_eq!(fetch("__mqtt_queued").is_allowed(), expected[2], "{acls:?}");
    }
}

#[test]
fn the_index_finds_every_key_that_is_a_prefix_and_forgets_removed_acls() {
    let letters = ["", "a", "b", "é"];
    let pairs = letters.map(|a| letters.map(|b| format!("{a}{b}"))).concat();
    let names: Vec<String> = (pairs.iter())
        .flat_map(|a| letters.map(|b| format!("{a}{b}")))
        .collect();
    for step in 1..8 {
        let mut acls = Acls::default();
        for name in names.iter().step_by(step) {
            acls.set(&acl(&format!("allow ann read topic:{name}*")), true);
        }
        for name in &names {
            let mut found: Vec<&Acl> = acls.all().candidates(Topic, name).collect();
            found.reverse();
            let all = acls.iter().map(Arc::as_ref);
            let expected: Vec<&Acl> = all.filter(|acl| acl.matches_name(name)).collect();
            assert_eq!(found, expected, "step {step}, name {name}");
        }
        acls.clone().iter().for_each(|acl| acls.set(acl, false));
        assert_eq!(acls, Acls::default());
    }
}

#[test]
fn invalid_acls_are_rejected() {
    for (text, error) in [
        ("allow ann read topic:", AclError::EmptyName),
        ("allow ann alter cluster:mine", AclError::ClusterName),
        ("allow ann read mqtt:a/#/b", AclError::MqttFilter),
        ("allow ann read mqtt:a*", AclError::MqttFilter),
        (
            "allow ann read mqtt:$share/g/a",
            AclError::SharedSubscription,
        ),
        ("allow ann describe mqtt:a", AclError::MqttOperation),
    ] {
        assert_eq!(acl(text).check(), Err(error), "{text}");
    }
}

#[test]
fn client_ids_need_an_allow_rule_once_the_cluster_has_one() {
    let allowed = |acls: &[&str], allows_unprotected, user| {
        let (acls, who) = (
            authorizer(acls, allows_unprotected),
            Identity::new(user, ann().host),
        );
        let ids = ["", "dev1", "dev1:a", "dev10", "dev10:a", "%u"].into_iter();
        Vec::from_iter(ids.filter(|id| acls.connect(&who, id).is_allowed()))
    };
    let recipe = ["allow * write client-id:%u", "allow * all client-id:%u:*"];
    for flag in [false, true] {
        assert_eq!(allowed(&[], flag, "dev1").len(), 6);
        assert_eq!(allowed(&recipe, flag, "dev1"), ["", "dev1", "dev1:a"]);
        assert_eq!(allowed(&recipe, flag, "*"), [""]);
        assert_eq!(
            allowed(&["deny * write client-id:dev*"], flag, "a"),
            ["", "%u"]
        );
        assert_eq!(allowed(&["deny a all client-id:*"], flag, "a").len(), 0);
        assert_eq!(allowed(&["deny a all client-id:*"], flag, "b").len(), 6);
    }
    let numbered = ["allow * write client-id:dev%u"];
    assert_eq!(allowed(&numbered, false, "1"), ["", "dev1"]);
    assert_eq!(allowed(&numbered, true, "1"), ["", "dev1", "%u"]);
}

#[test]
fn a_client_id_pattern_needs_a_separator_after_the_user_name() {
    for name in ["%u*", "a-%u*", "%u0", "%u%u", "%c"] {
        let checked = acl(&format!("allow * write client-id:{name}")).check();
        assert_eq!(checked, Err(AclError::ClientIdPattern), "{name}");
    }
}

#[test]
fn subjects_and_their_topic_protect_each_other() {
    use ResourceType::{Subject, Topic};
    for (acls, kind, name, is_allowed) in [
        (&[][..], Subject, "s", true),
        (&["allow bob all topic:_schemas"], Subject, "s", false),
        (&["allow ann all topic:_schemas"], Subject, "s", true),
        (&["allow bob all subject:s"], Topic, "_schemas", false),
        (
            &["allow ann all topic:*", "allow bob all subject:s"],
            Topic,
            "_schemas",
            true,
        ),
        (
            &["allow ann all topic:*", "deny ann write subject:s"],
            Topic,
            "_schemas",
            false,
        ),
    ] {
        let authorizer = authorizer(acls, true);
        let decision = authorizer.authorize(&ann(), Operation::Write, kind, name);
        assert_eq!(decision.is_allowed(), is_allowed, "{acls:?}");
    }
}
