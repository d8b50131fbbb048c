//! Precedence, validation and filters of quotas.

use super::*;
use crate::MetadataState;

const PRODUCE: &str = "producer_byte_rate";

/// Parses `type=name,type=name`; the name `*` is the default.
fn parse(text: &str) -> Result<QuotaEntity, QuotaError> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    QuotaEntity::parse(pairs.map(|(kind, name)| (kind, (name != "*").then_some(name))))
}

fn alter(
    state: &mut MetadataState,
    entity: &str,
    ops: &[(&str, Option<f64>)],
) -> Result<(), QuotaError> {
    let alteration = QuotaAlteration {
        entity: parse(entity)?,
        ops: ops.iter().map(|op| (op.0.to_owned(), op.1)).collect(),
        expected: None,
    };
    if let Some(record) = state.quotas().alter(&alteration)? {
        state.apply(&record).unwrap();
    }
    Ok(())
}

#[test]
fn the_most_specific_entity_applies() {
    let by_precedence = [
        "user=u,client-id=c",
        "user=u,client-id=*",
        "user=u",
        "user=*,client-id=c",
        "user=*,client-id=*",
        "user=*",
        "client-id=c",
        "client-id=*",
    ];
    let mut state = MetadataState::default();
    for entity in by_precedence.iter().chain(&["user=x", "client-id=x"]) {
        alter(&mut state, entity, &[(PRODUCE, Some(5.0))]).unwrap();
    }
    for entity in by_precedence {
        let quotas = state.quotas();
        let found = quotas.for_client(QuotaKey::ProducerByteRate, "u", "c");
        assert_eq!(found.unwrap().0, &parse(entity).unwrap());
        alter(&mut state, entity, &[(PRODUCE, None)]).unwrap();
    }
    let quotas = state.quotas();
    let found = quotas.for_client(QuotaKey::ProducerByteRate, "u", "c");
    assert_eq!((found, quotas.iter().count()), (None, 2));
}

#[test]
fn each_key_is_resolved_separately() {
    let mut state = MetadataState::default();
    alter(&mut state, "user=u", &[(PRODUCE, Some(5.0))]).unwrap();
    alter(&mut state, "user=*", &[("consumer_byte_rate", Some(7.0))]).unwrap();
    let rate = |key| Some(state.quotas().for_client(key, "u", "")?.1.as_u64());
    assert_eq!(rate(QuotaKey::ProducerByteRate), Some(5));
    assert_eq!(rate(QuotaKey::ConsumerByteRate), Some(7));
}

#[test]
fn an_address_matches_in_any_notation_and_overrides_the_default() {
    let mut state = MetadataState::default();
    for (entity, rate) in [("ip=10.0.0.1", 1.0), ("ip=0:0::01", 2.0), ("ip=*", 3.0)] {
        let ops = [("connection_creation_rate", Some(rate))];
        alter(&mut state, entity, &ops).unwrap();
    }
    let rates = ["::ffff:10.0.0.1", "::1", "10.0.0.2"]
        .map(|ip| state.quotas().connection_rate(ip.parse().unwrap()))
        .map(|rate| rate.unwrap().as_u64());
    assert_eq!(rates, [1, 2, 3]);
}

#[test]
fn invalid_entities_are_rejected() {
    use QuotaError::*;
    let long = format!("user={}", "x".repeat(ENTITY_NAME_BYTES_MAX + 1));
    for (text, error) in [
        ("", EmptyEntity),
        ("planet=x", UnknownEntityType("planet".to_owned())),
        ("user=a,user=b", DuplicateEntityType("user")),
        ("user=a,ip=*", IpWithOtherType),
        ("client-id=", NameLength("client-id")),
        (&long, NameLength("user")),
        ("ip=localhost", InvalidIp("localhost".to_owned())),
    ] {
        assert_eq!(parse(text), Err(error), "{text}");
    }
}

#[test]
fn an_invalid_operation_rejects_the_whole_alteration() {
    use QuotaError::*;
    let (key, max) = (PRODUCE, i64::MAX);
    let (valid, for_ip) = ("request_percentage", "connection_creation_rate");
    for (name, value, error) in [
        (key, 0.0, NotPositive(key)),
        (key, f64::NAN, NotPositive(key)),
        (key, f64::INFINITY, NotPositive(key)),
        (key, 1000.5, NotWhole { key, max }),
        (key, 1e19, NotWhole { key, max }),
        ("x", 1.0, UnknownKey("x".to_owned())),
        (valid, 1.0, DuplicateKey(valid.to_owned())),
        (for_ip, 1.0, KeyOfOtherEntity(for_ip)),
    ] {
        let mut state = MetadataState::default();
        let ops = [(valid, Some(0.5)), (name, Some(value))];
        assert_eq!(alter(&mut state, "user=u", &ops), Err(error));
        assert!(state.quotas().is_empty());
    }
}

#[test]
fn a_strict_filter_excludes_entities_with_further_components() {
    let entities = ["user=u", "user=*", "user=u,client-id=c", "client-id=c"];
    let selected = |name: &NameFilter, is_strict| {
        let filter = QuotaFilter::parse([("user", name.clone())], is_strict).unwrap();
        entities.map(|entity| filter.matches(&parse(entity).unwrap()))
    };
    let exact = NameFilter::Only(EntityName::Exact("u".into()));
    let default = NameFilter::Only(EntityName::Default);
    assert_eq!(selected(&exact, false), [true, false, true, false]);
    assert_eq!(selected(&exact, true), [true, false, false, false]);
    assert_eq!(selected(&default, false), [false, true, false, false]);
    assert_eq!(selected(&NameFilter::Any, true), [true, true, false, false]);
}

#[test]
fn quotas_survive_a_snapshot() {
    let mut state = MetadataState::default();
    let ops = [(PRODUCE, Some(5.0)), ("request_percentage", Some(0.1))];
    alter(&mut state, "user=u,client-id=*", &ops).unwrap();
    let snapshot = state.to_snapshot();
    let mut restored = MetadataState::default();
    for record in crate::codec::decode_all(&snapshot).unwrap() {
        restored.apply(&record).unwrap();
    }
    assert_eq!(restored, state);
}
