//! Tests of the translation. A case is a list of lines: `KAFKA_*=` lines are variables, `-c` lines
//! override Kafka's settings, `toml` lines are overridden by them, and the rest is the file.

use super::*;
use crate::settings_file;

/// The active lines of `config/server.properties` in Kafka 4.3 that concern the cluster.
const KRAFT: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
";

const THREE_VOTERS: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093";

/// The resulting settings and the report, or the errors.
fn outcome(case: &str) -> Result<(Vec<String>, String), String> {
    let (mut text, mut variables) = (String::new(), Variables::new());
    let (mut below, mut above) = (Vec::new(), Vec::new());
    for line in case.lines().map(str::trim) {
        let (name, value) = line.split_once('=').unwrap_or_default();
        if name.starts_with("KAFKA_") || name.ends_with("_COMMAND") {
            variables.insert(name.to_owned(), value.into());
        } else if let Some(key) = name.strip_prefix("-c ") {
            above.push(settings_file::from_flag(key, value));
        } else if let Some(key) = name.strip_prefix("toml ") {
            below.push(("toml".to_owned(), key.to_owned(), value.to_owned()));
        } else {
            text += &format!("{line}\n");
        }
    }
    let file = properties::parse("file", &text).expect("the escapes are valid");
    let context = Context {
        below: &below,
        above: &above,
        is_local_cluster: false,
    };
    let (kafka, report) = translate(file, &variables, context).map_err(|it| it.join("\n"))?;
    let checked = settings_file::check(&[below, kafka, above]);
    let settings = checked.map_err(|errors| errors[0].to_string())?;
    let values = settings.values().iter();
    let values = values.map(|(key, value)| format!("{key}={}", value.shown()));
    Ok((values.collect(), report.lines().join("\n")))
}

#[track_caller]
fn settings(case: &str) -> Vec<String> {
    outcome(case).expect(case).0
}

#[track_caller]
fn assert_sets(case: &str, setting: &str) {
    let all = settings(case);
    assert!(all.iter().any(|it| it == setting), "{case}: {all:?}");
}

#[track_caller]
fn assert_reports(case: &str, part: &str) {
    let (_, report) = outcome(case).expect(case);
    assert!(report.contains(part), "{case}: {report}");
}

#[track_caller]
fn assert_rejected(case: &str, part: &str) {
    let error = outcome(case).expect_err(case);
    assert!(error.contains(part), "{case}: {error}");
}

#[test]
fn a_single_kraft_node_loses_its_controller_listener() {
    let expected = [
        "advertised.listeners=PLAINTEXT://localhost:9092",
        "listeners=PLAINTEXT://0.0.0.0:9092",
        "node.id=1",
    ];
    let overrides = "listener.name.controller.ssl.client.auth=required";
    assert_eq!(settings(&format!("{KRAFT}{overrides}")), expected);
}

#[test]
fn static_voters_of_combined_nodes_become_the_cluster() {
    let case = format!("{KRAFT}{THREE_VOTERS}");
    assert_sets(&case, "cluster.nodes=1@a:9093,2@b:9093,3@c:9093");
    assert_sets(&case, "internal.listener=0.0.0.0:9093");
    let explicit = settings(&format!("{case}\n-c cluster.nodes=1@a:7001"));
    assert!(explicit.contains(&"cluster.nodes=1@a:7001".to_owned()));
    assert!(!explicit.iter().any(|it| it.starts_with("internal.")));
}

#[test]
fn one_broker_of_a_larger_cluster_starts_only_with_a_node_list() {
    for line in [
        "process.roles=broker",
        &format!("process.roles=broker\n{THREE_VOTERS}"),
        "controller.quorum.voters=7@a:9093",
        "controller.quorum.bootstrap.servers=localhost:9093,b:9093",
        "controller.quorum.bootstrap.servers=b:9093",
        "controller.quorum.bootstrap.servers=localhost:19093",
        "zookeeper.connect=a:2181,b:2181,c:2181/kafka",
        "offsets.topic.replication.factor=3",
        "KAFKA_DEFAULT_REPLICATION_FACTOR=2",
    ] {
        let case = format!("{KRAFT}{line}");
        assert_rejected(&case, "one node of a larger cluster");
        let listed = format!("{case}\n-c cluster.nodes=1@a:7001,2@b:7001");
        assert_sets(&listed, "cluster.nodes=1@a:7001,2@b:7001");
    }
    assert_rejected("process.roles=controller", "a dedicated controller");
    assert_reports(
        "zookeeper.connect=localhost:2181",
        "warning: file:1: zookeeper.connect has no effect, and the broker starts as a single node",
    );
}

#[test]
fn a_later_broker_of_a_zookeeper_cluster_starts_only_with_a_node_list() {
    let case = |id| format!("KAFKA_ZOOKEEPER_CONNECT=zk:2181\nKAFKA_BROKER_ID={id}");
    for id in [2, 3, 101] {
        assert_rejected(&case(id), "HIGHWATER_CLUSTER_NODES=");
        let alone = format!("{}\n-c cluster.nodes={id}@a:7001", case(id));
        assert_sets(&alone, &format!("node.id={id}"));
    }
    for id in [-1, 0, 1] {
        assert_reports(&case(id), "starts as a single node");
    }
    assert_sets("KAFKA_BROKER_ID=2", "node.id=2");
}

#[test]
fn the_address_variables_of_wurstmeisters_image_work_or_are_rejected() {
    let host = "KAFKA_ZOOKEEPER_CONNECT=zk:2181\nKAFKA_ADVERTISED_HOST_NAME=10.1.2.3";
    assert_sets(host, "advertised.listeners=PLAINTEXT://10.1.2.3:9092");
    let mapped = format!("{host}\nKAFKA_ADVERTISED_PORT=29092\nHOSTNAME_COMMAND=unused");
    assert_sets(&mapped, "advertised.listeners=PLAINTEXT://10.1.2.3:29092");
    assert_sets(&mapped, "listeners=PLAINTEXT://:9092");
    assert_sets(
        &format!("{host}\nKAFKA_PORT=9094"),
        "listeners=PLAINTEXT://:9094",
    );
    let both = format!("{host}\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://b:9092");
    assert_sets(&both, "advertised.listeners=PLAINTEXT://b:9092");

    let command = "KAFKA_ZOOKEEPER_CONNECT=zk:2181\nHOSTNAME_COMMAND=hostname -i";
    assert_rejected(command, "Set KAFKA_ADVERTISED_LISTENERS instead");
    let placeholder = "KAFKA_ADVERTISED_LISTENERS=OUT://_{HOSTNAME_COMMAND}:9094";
    assert_rejected(
        &format!("{command}\n{placeholder}"),
        "Replace it with its value",
    );
    assert_rejected(
        &format!("{host}\nBROKER_ID_COMMAND=x"),
        "Set KAFKA_BROKER_ID",
    );
    assert_rejected(
        "KAFKA_ADVERTISED_HOST_NAME=${DOCKER_IP}",
        "neither a host name",
    );
    assert_eq!(settings("HOSTNAME_COMMAND=hostname"), [""; 0]);
}

#[test]
fn replication_stays_encrypted() {
    let encrypted = "security.inter.broker.protocol=SSL";
    for line in [
        "security.inter.broker.protocol=SASL_SSL",
        "inter.broker.listener.name=in\nlistener.security.protocol.map=IN:SSL",
        "listener.security.protocol.map=CONTROLLER:SASL_SSL",
    ] {
        assert_sets(&format!("{KRAFT}{THREE_VOTERS}\n{line}"), encrypted);
        assert!(!settings(&format!("{KRAFT}{line}")).contains(&encrypted.to_owned()));
    }
}

#[test]
fn a_security_setting_that_cannot_be_honoured_is_rejected_without_its_value() {
    for line in [
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule user_a=hunter2",
        "listener.name.out.plain.sasl.jaas.config=hunter2",
        "listener.name.out.connections.max.reauth.ms=hunter2",
        "listener.name.out.plain.sasl.server.callback.handler.class=hunter2",
        "sasl.kerberos.service.name=hunter2",
        "principal.builder.class=hunter2",
        "ssl.keystore.key=hunter2",
        "ssl.cipher.suites=hunter2",
        "ssl.enabled.protocols=TLSv1.3",
        "confluent.authorizer.access.rule.providers=hunter2",
        "KAFKA_NODE_ID=1\nKAFKA_SSL_KEYSTORE_FILENAME=hunter2",
        "KAFKA_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=hunter2",
        "KAFKA_CFG_NODE_ID=1\nKAFKA_CLIENT_USERS=hunter2",
        "KAFKA_CFG_NODE_ID=1\nKAFKA_TLS_CLIENT_AUTH=hunter2",
        "KAFKA_AUTHORIZER_CLASS_NAM=hunter2",
        "ssl.keystore.type=JKS",
        "sasl.enabled.mechanisms=PLAIN,GSSAPI",
        "authorizer.class.name=com.example.Authorizer",
        "create.topic.policy.class.name=com.example.Policy",
    ] {
        let error = outcome(line).expect_err(line);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_report_has_no_secret() {
    let case = "ssl.keystore.password=hunter2
        ssl.truststore.password=hunter2
        listener.name.out.ssl.key.password=hunter2
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule password=hunter2
        delegation.token.secret.key=hunter2
        plugin.api.key=hunter2
        hunter2
        Ey.hunter2
        KAFKA_SSL_KEYSTORE_PASSWORD=hunter2
        KAFKA_CFG_NODE_ID=0
        KAFKA_OPTS=-Djava.security.auth.login.config=/hunter2
        KAFKA_CERTIFICATE_PASSWORD=hunter2";
    let (_, report) = outcome(case).expect("each setting can be dropped");
    assert!(!report.contains("hunter2"), "{report}");
    assert_eq!(report.lines().count(), 13, "{report}");
}

#[test]
fn the_authorizer_of_a_zookeeper_cluster_stays_enabled() {
    assert_sets(
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
}

#[test]
fn the_smallest_unit_wins_among_kafkas_sources_and_the_highest_source_elsewhere() {
    let kafka = "log.retention.ms=-1\nKAFKA_LOG_RETENTION_HOURS=1";
    assert_eq!(settings(kafka), ["log.retention.ms=-1"]);
    assert_reports(kafka, "hours has no effect: log.retention.ms takes");
    let flag = format!("{kafka}\n-c log.retention.hours=2");
    assert_eq!(settings(&flag), ["log.retention.hours=2"]);
    assert_reports(&flag, "log.retention.ms is overridden by -c");
    let toml = "toml log.retention.ms=5\nKAFKA_LOG_RETENTION_HOURS=1";
    assert_eq!(settings(toml), ["log.retention.hours=1"]);
    let twice = "num.partitions=2\nnum.partitions=3\nKAFKA_NUM_PARTITIONS=4";
    assert_eq!(settings(twice), ["num.partitions=4"]);
}

#[test]
fn several_log_directories_need_a_data_directory() {
    assert_eq!(settings("log.dirs=/a\nlog.dir=/b"), ["data_dir=/a"]);
    assert_rejected("log.dirs=/a,/b", "a list of directories is not supported");
    assert_eq!(settings("log.dirs=/a,/b\n-c data_dir=/c"), ["data_dir=/c"]);
}

#[test]
fn broker_ids_are_those_of_kafka() {
    assert_eq!(settings("broker.id=0"), ["node.id=0"]);
    assert_eq!(settings("broker.id=-1\nnode.id=4"), ["node.id=4"]);
    assert_rejected("broker.id=0\nKAFKA_NODE_ID=1", "differs from node.id");
}

#[test]
fn a_heartbeat_interval_brings_kafkas_session_timeout() {
    let case = "broker.heartbeat.interval.ms=2000";
    assert_sets(case, "broker.session.timeout.ms=9000");
    let own = format!("{case}\ntoml broker.session.timeout.ms=7000");
    assert_sets(&own, "broker.session.timeout.ms=7000");
}

#[test]
fn a_misspelled_key_is_rejected_and_another_unknown_key_is_reported() {
    assert_rejected("log.retenion.hours=1", "did you mean log.retention.hours?");
    assert_rejected("controller.quorum.voter=1@a:1", "did you mean");
    assert_rejected("KAFKA_CFG_NUM_PARTITION=1", "did you mean num.partitions?");
    assert_reports("KAFKA_NUM_PARTITION=1", "did you mean num.partitions?");
    assert_reports("retention.ms=1", "its broker default is log.retention.ms");
    assert_reports("max.request.size=1", "warning: file:1: max.request.size");
    assert_reports("metric.reporters=a.B", "metric.reporters has no effect");
}

#[test]
fn variable_names_are_unmangled_as_in_the_images() {
    let case = "KAFKA_CFG_LISTENER_NAME_A__B___C_SSL_CLIENT_AUTH=required";
    let expected = ["listener.name.a_b-c.ssl.client.auth=required"];
    assert_eq!(settings(case), expected);
    let both = "KAFKA_NUM_PARTITIONS=2\nKAFKA_CFG_NUM_PARTITIONS=";
    assert_eq!(settings(both), ["num.partitions=2"]);
    assert_eq!(settings(&format!("{both}2")), ["num.partitions=2"]);
    assert_rejected(&format!("{both}3"), "unset one of them");
}

#[test]
fn variables_of_other_programs_change_nothing() {
    let others = "KAFKA_OPTS=-Da=b
        KAFKA_HEAP_OPTS=-Xmx1G
        KAFKA_HOME=/opt/kafka
        KAFKA_VERSION=4.3.1
        KAFKA_PEER=/bin/true
        KAFKA_DATA_DIR=/data
        KAFKA_BROKER_IP=10.0.0.1
        KAFKA_BOOTSTRAP_SERVERS=a:9092
        KAFKA_SECURITY_PROTOCOL=SASL_SSL
        KAFKA_INSECURE=true
        KAFKA_PORT=tcp://10.0.0.1:9092
        KAFKA_PORT_9092_TCP_ADDR=10.0.0.1
        KAFKA_SERVICE_HOST=10.0.0.1
        KAFKA_SSL_SERVICE_HOST=10.0.0.2
        KAFKA_SSL_PORT=tcp://10.0.0.2:9093";
    let beside_a_broker = settings(&format!("{others}\nKAFKA_NODE_ID=0"));
    assert_eq!(beside_a_broker, ["node.id=0"]);
    let clients = "KAFKA_SASL_JAAS_CONFIG=x
        KAFKA_SSL_KEYSTORE_LOCATION=client.jks
        KAFKA_SSL_CA_LOCATION=ca.pem
        KAFKA_COMPRESSION_TYPE=none
        KAFKA_ZOOKEEPER_CONNECT=a:1,b:1
        KAFKA_LOG_DIR=/var/log/kafka";
    assert_eq!(settings(&format!("{others}\n{clients}")), [""; 0]);
}

#[test]
fn listeners_default_to_the_advertised_ports_as_in_the_images() {
    let case = "KAFKA_ADVERTISED_LISTENERS=IN://kafka:29092,OUT://localhost:9092";
    let derived = "listeners=IN://0.0.0.0:29092,OUT://0.0.0.0:9092";
    assert_sets(case, derived);
    assert_sets(&format!("{case}\ntoml listeners=0.0.0.0:9092"), derived);
    let named = format!("{case}\ntoml listeners=SASL_SSL://:9092");
    assert_sets(&named, "listeners=SASL_SSL://:9092");
    assert_reports("num.partitions=1", "listens on 127.0.0.1:9092 only");
}

#[test]
fn a_variable_that_leaves_the_files_security_in_force_gets_a_warning() {
    for name in [
        "KAFKA_SSL_TRUSTSTORE_LOCATION",
        "KAFKA_SSL_ENABLED_PROTOCOLS",
        "KAFKA_SSL_CIPHER_SUITES",
        "KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE",
        "KAFKA_SASL_OAUTHBEARER_EXPECTED_ISSUER",
    ] {
        let warning = format!("warning: environment variable {name}");
        assert_reports(&format!("node.id=1\n{name}=x"), &warning);
        let (_, without_file) = outcome(&format!("{name}=x")).expect(name);
        assert!(!without_file.contains("warning"), "{without_file}");
    }
    assert_reports(
        "super.users=User:old\nKAFKA_SUPER_USERS=",
        "warning: environment variable KAFKA_SUPER_USERS: super.users is empty and counts as \
         unset, so file:1 applies",
    );
}

#[test]
fn kafkas_assignors_are_accepted_by_their_class_names() {
    let (key, package) = (
        "group.consumer.assignors",
        "org.apache.kafka.coordinator.group.assignor",
    );
    for list in [
        format!("{package}.RangeAssignor, {package}.UniformAssignor"),
        format!("range,{package}.UniformAssignor"),
    ] {
        assert_sets(&format!("{key}={list}"), &format!("{key}=range,uniform"));
    }
    assert_rejected(
        &format!("{key}={package}.RangeAssignor,com.example.Own"),
        key,
    );
}
