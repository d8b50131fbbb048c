"""A mock of Azure Event Hubs in front of a Highwater broker, which stores the records.

It follows Microsoft's pages "Apache Kafka client configurations" and "Apache Kafka troubleshooting guide".
"""

import contextlib
import socket
import struct
import threading

from harness.kafka import protocol
from harness.kafka.connection import Connection, RequestFailed

REQUEST_BYTES_MAX = 1_046_528
PRODUCE, FETCH, METADATA, API_VERSIONS = 0, 1, 3, 18
VERSIONS_MAX = {PRODUCE: 7, FETCH: 6, METADATA: 5}
UNSUPPORTED_FOR_MESSAGE_FORMAT, POLICY_VIOLATION = 43, 44
GZIP = 1


class EventHubs:
    def __init__(self, target):
        self.target, self.listener = target, socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.is_throttling, self.throttled_count, self.oversized_count = False, 0, 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client):
        with client, client.makefile("rb") as incoming, Connection(self.target, 60) as broker, contextlib.suppress(OSError, RequestFailed):
            while len(prefix := incoming.read(4)) == 4:
                (size,) = struct.unpack(">i", prefix)
                if size > REQUEST_BYTES_MAX:
                    self.oversized_count += 1
                    return
                if len(frame := incoming.read(size)) < size:
                    return
                client.sendall(protocol.data(self.respond(frame, broker)))

    def respond(self, frame, broker):
        key, version, _, client_id_len = struct.unpack_from(">hhih", frame)
        if key == PRODUCE:
            topics = protocol.decode("ProduceRequest", version, frame[10 + client_id_len:])["TopicData"]
            if code := self.rejection(topics):
                responses = [{"Name": topic["Name"], "PartitionResponses": [
                    {"Index": data["Index"], "ErrorCode": code, "BaseOffset": -1} for data in topic["PartitionData"]]} for topic in topics]
                return frame[4:8] + protocol.encode("ProduceResponse", version, {"Responses": responses})
        broker.send_frame(frame)
        response = broker.read_frame()
        if key == API_VERSIONS:
            body = protocol.response("ApiVersions", version, response)[1]
            for api in body["ApiKeys"]:
                api["MaxVersion"] = VERSIONS_MAX.get(api["ApiKey"], api["MaxVersion"])
            return frame[4:8] + protocol.encode("ApiVersionsResponse", version, body)
        if key == METADATA:
            body = protocol.response("Metadata", version, response)[1]
            body["Brokers"][0]["Port"] = self.port
            return frame[4:8] + protocol.encode("MetadataResponse", version, body)
        return response

    def rejection(self, topics):
        if any(data["Records"][22] & 7 > GZIP for topic in topics for data in topic["PartitionData"]):
            return UNSUPPORTED_FOR_MESSAGE_FORMAT
        self.throttled_count += self.is_throttling
        return POLICY_VIOLATION if self.is_throttling else 0
