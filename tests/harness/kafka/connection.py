"""A Kafka connection that sends any request and checks the framing of each response."""

import contextlib
import socket
import struct

from . import protocol

FRAME_BYTES_MAX = 1 << 28


class RequestFailed(Exception):
    """A request got no usable response. `kind` is recorded in place of the response."""

    kind = "error"


class Closed(RequestFailed):
    kind = "closed"


class TimedOut(RequestFailed, TimeoutError):
    kind = "no response"


class Malformed(RequestFailed):
    kind = "unparsable"


class Connection:
    """Timeouts are in seconds. `in_flight` has the API, version and correlation id of each pending request.

    `source` is the client's IP address.
    """

    def __init__(self, address, timeout=10, source=None):
        host, port = address.rsplit(":", 1)
        try:
            self.socket = socket.create_connection((host, int(port)), timeout, source and (source, 0))
        except OSError as error:
            raise Closed(f"cannot connect: {error}") from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.timeout, self.correlation_id, self.in_flight = timeout, 0, []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    # Messages

    def call(self, api, version, body=None, timeout=None):
        self.send(api, version, body or {})
        return self.recv(timeout)

    def send(self, api, version, body, client="conformance", expect=True):
        """`expect` is False for a request without a response: Produce with acks=0."""
        self.correlation_id += 1
        self.send_frame(protocol.request(api, version, self.correlation_id, client, body))
        if expect:
            self.in_flight.append((api, version, self.correlation_id))

    def recv(self, timeout=None):
        """Returns the response to the oldest request in flight."""
        frame = self.read_frame(timeout)
        api, version, expected_id = self.in_flight.pop(0)
        # The response to an unsupported version of ApiVersions has the layout of version 0 (KIP-511).
        if api == "ApiVersions" and version > protocol.message("ApiVersionsRequest").valid[1]:
            version = 0
        try:
            correlation_id, body = protocol.response(api, version, frame)
        except (protocol.ProtocolError, UnicodeDecodeError) as error:
            raise Malformed(f"{api} v{version}: {error}") from error
        if correlation_id != expected_id:
            raise Malformed(f"correlation id {correlation_id} instead of {expected_id}")
        return body

    # Bytes

    def call_raw(self, key, version, body=b""):
        """Sends an encoded body, and returns the response after its correlation id."""
        self.send_frame(protocol.header(key, version) + body)
        return self.read_frame()[4:]

    def outcome(self, timeout=2):
        """Returns whether the broker responds, closes the connection or leaves it open."""
        try:
            self.read_frame(timeout)
        except Closed:
            return "closed"
        except TimedOut:
            return "open"
        return "responded"

    def send_frame(self, frame):
        self.send_bytes(protocol.data(frame))

    def send_bytes(self, raw):
        with self.translating_errors():
            self.socket.sendall(raw)

    def read_frame(self, timeout=None):
        self.socket.settimeout(timeout or self.timeout)
        (size,) = struct.unpack(">i", self.read_exactly(4))
        if not 4 <= size <= FRAME_BYTES_MAX:
            raise Malformed(f"a frame of {size} bytes")
        return self.read_exactly(size)

    def read_exactly(self, size):
        data = bytearray()
        while len(data) < size:
            with self.translating_errors():
                chunk = self.socket.recv(min(1 << 20, size - len(data)))
            if not chunk:
                raise Closed("the broker closed the connection")
            data += chunk
        return bytes(data)

    @contextlib.contextmanager
    def translating_errors(self):
        try:
            yield
        except TimeoutError as error:
            raise TimedOut(f"no progress within {self.socket.gettimeout()} s") from error
        except OSError as error:
            raise Closed(str(error)) from error
