"""Apache Kafka with TLS, SCRAM and ACLs behind a network that can be cut, and a reader for both clusters."""

import confluent_kafka as ck
import confluent_kafka.admin as cka

from clients.cases.security.identities import Authority
from harness import apache_kafka, wan
from harness.ports import reserve_ports
from ledgers.load import RECONNECT, when_ready

USER, PASSWORD = "link", "a-Secret#of=the:link"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"

# A mirror without ACLs would lack those of its source.
AUTHORIZER = {"authorizer.enable": "true", "super.users": "User:ANONYMOUS"}


class SecuredKafka:
    """One broker. A link uses `address` with the file `properties`; the case itself uses `bootstrap`, without a login.

    The link's user has only the rights that the case gives it with `allow`.
    """

    def __init__(self, launcher, settings=None):
        directory = launcher.directory
        port, controller, secure, advertised = reserve_ports(4)
        authority = Authority(directory, "kafka-ca")
        self.bootstrap, self.address = f"127.0.0.1:{port}", f"127.0.0.1:{advertised}"
        self.node = launcher.add(apache_kafka.Node(directory / "kafka", {
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{controller},SASL_SSL://127.0.0.1:{secure}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap},SASL_SSL://{self.address}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
            "ssl.keystore.type": "PEM", "ssl.keystore.location": authority.issue("kafka"),
            "sasl.enabled.mechanisms": "SCRAM-SHA-512", "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": f"{SCRAM};",
            # The link must authenticate again several times (KIP-368).
            "connections.max.reauth.ms": 8_000,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
            "group.initial.rebalance.delay.ms": 0,
            # After a kill, the broker can register again only when its old session has expired.
            "broker.session.timeout.ms": 6_000, "broker.heartbeat.interval.ms": 1_000,
            **apache_kafka.SMALL_INTERNAL_TOPICS, **(settings or {})}, [(port, controller)]))
        self.node.spawn()
        self.wan = wan.start(launcher, "wan", advertised, secure)
        # As Kafka's Java tools read it.
        self.properties = directory / "kafka.properties"
        self.properties.write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            f'sasl.jaas.config={SCRAM} \\\n  username="{USER}" \\\n  password="{PASSWORD}";\n'
            f"ssl.truststore.type=PEM\nssl.truststore.location={authority.certificate}\n")
        self.node.await_start()
        self.admin = cka.AdminClient({"bootstrap.servers": self.bootstrap, **RECONNECT})
        credential = cka.ScramCredentialInfo(cka.ScramMechanism.SCRAM_SHA_512, 4096)
        await_all(self.admin.alter_user_scram_credentials([cka.UserScramCredentialUpsertion(USER, credential, PASSWORD.encode())]))

    def allow(self, resource_type, name, *operations):
        await_all(self.admin.create_acls([
            cka.AclBinding(resource_type, name, "LITERAL", f"User:{USER}", "*", operation, "ALLOW") for operation in operations]))

    def create_topic(self, name, partitions, config=None):
        await_all(self.admin.create_topics([cka.NewTopic(name, partitions, config=config or {})]))

    def kill_and_restart(self):
        self.node.kill()
        self.node.spawn()
        self.node.await_start()

    def cut(self):
        wan.command(self.wan, "cut")

    def heal(self):
        wan.command(self.wan, "heal")


def await_all(futures):
    return [future.result(60) for future in futures.values()]


def read_topic(bootstrap, topic):
    """Returns the committed records of `topic` by partition, up to its current end offsets, and those offsets."""
    consumer = ck.Consumer({"bootstrap.servers": bootstrap, "group.id": "reader", **RECONNECT, "enable.auto.commit": False,
                            "check.crcs": True, "enable.partition.eof": True, "isolation.level": "read_committed"})
    try:
        partitions = sorted(when_ready(lambda: consumer.list_topics(topic, timeout=10)).topics[topic].partitions)
        consumer.assign([ck.TopicPartition(topic, index, ck.OFFSET_BEGINNING) for index in partitions])
        ends = {index: when_ready(lambda: consumer.get_watermark_offsets(ck.TopicPartition(topic, index), 10))[1]
                for index in partitions}
        records, unread = {index: [] for index in partitions}, set(partitions)
        while unread:
            message = consumer.poll(60)
            assert message is not None, f"{topic} at {bootstrap} was not read to its end"
            if message.error() and message.error().code() != ck.KafkaError._PARTITION_EOF:
                raise ck.KafkaException(message.error())
            if message.offset() >= ends[message.partition()]:
                unread.discard(message.partition())
            elif not message.error():
                records[message.partition()].append(message)
        return records, ends
    finally:
        consumer.close()


def contents(message):
    return message.key(), message.value(), message.timestamp(), message.headers() or []
