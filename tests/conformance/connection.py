"""A Kafka connection that sends any request and checks the framing of each response."""

import socket
import struct

import kafka_protocol

FRAME_BYTES_MAX = 1 << 28


class RequestFailed(Exception):
    """A request got no usable response. `kind` is recorded in place of the response."""

    kind = "error"


class Closed(RequestFailed):
    kind = "closed"


class TimedOut(RequestFailed):
    kind = "no response"


class Malformed(RequestFailed):
    kind = "unparsable"


class Connection:
    """Timeouts are in seconds. `in_flight` has the API, version and correlation id of each pending request."""

    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        try:
            self.socket = socket.create_connection((host, int(port)), 10)
        except OSError as error:
            raise Closed(f"cannot connect: {error}") from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation_id, self.in_flight = 0, []

    def call(self, api, version, body=None, timeout=15):
        self.send(api, version, body or {})
        return self.recv(timeout)

    def send(self, api, version, body, client="conformance", expect=True):
        """`expect` is False for a request without a response: Produce with acks=0."""
        self.correlation_id += 1
        frame = kafka_protocol.request(api, version, self.correlation_id, client, body)
        try:
            self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        except OSError as error:
            raise Closed(str(error)) from error
        if expect:
            self.in_flight.append((api, version, self.correlation_id))

    def recv(self, timeout=15):
        """Returns the response to the oldest request in flight."""
        frame = self.read_frame(timeout)
        api, version, expected_id = self.in_flight.pop(0)
        # The response to an unsupported version of ApiVersions has the layout of version 0 (KIP-511).
        if api == "ApiVersions" and version > kafka_protocol.message("ApiVersionsRequest").valid[1]:
            version = 0
        try:
            correlation_id, body = kafka_protocol.response(api, version, frame)
        except (kafka_protocol.ProtocolError, UnicodeDecodeError) as error:
            raise Malformed(f"{api} v{version}: {error}") from error
        if correlation_id != expected_id:
            raise Malformed(f"correlation id {correlation_id} instead of {expected_id}")
        return body

    def outcome(self, timeout=2):
        """Returns whether the broker responds, closes the connection or leaves it open."""
        try:
            self.read_frame(timeout)
        except Closed:
            return "closed"
        except TimedOut:
            return "open"
        return "responded"

    def close(self):
        self.socket.close()

    def read_frame(self, timeout):
        self.socket.settimeout(timeout)
        (size,) = struct.unpack(">i", self.read_exactly(4))
        if not 4 <= size <= FRAME_BYTES_MAX:
            raise Malformed(f"a frame of {size} bytes")
        return self.read_exactly(size)

    def read_exactly(self, size):
        data = bytearray()
        while len(data) < size:
            try:
                chunk = self.socket.recv(size - len(data))
            except TimeoutError as error:
                raise TimedOut(f"no response within {self.socket.gettimeout()} s") from error
            except OSError as error:
                raise Closed(str(error)) from error
            if not chunk:
                raise Closed("the broker closed the connection")
            data += chunk
        return bytes(data)
