"""SASL requests in the wrong order or with wrong contents. Each case ends by testing whether it has logged in."""

from harness.kafka.connection import Closed

from ..security import scram
from ..security.brokers import ADMIN
from ..security.session import MECHANISM, LoginFailed, Session
from .summary import error_name

PASSWORD = scram.password_of(ADMIN)
VERSIONS = ("ApiVersions", 0, {})


def handshake(mechanism, version=1):
    return "SaslHandshake", version, {"Mechanism": mechanism}


def token(text, version=2):
    return "SaslAuthenticate", version, {"AuthBytes": text.encode()}


def plain(text):
    return [handshake("PLAIN"), token(text)]


def log_in(user, password=None):
    return lambda session: session.log_in(user, password)


def unframed(session):
    """After SaslHandshake v0, tokens have a length prefix and no Kafka header."""
    session.send_frame(f"\0{ADMIN}\0{PASSWORD}".encode())
    assert session.read_exactly(4) == bytes(4)


def replay(session):
    """Sends the final message of another connection's successful login."""
    exchange = scram.Exchange(MECHANISM, ADMIN)
    with Session("{}:{}".format(*session.socket.getpeername())) as other:
        other.call("SaslHandshake", 1, Mechanism=MECHANISM)
        final = exchange.final(other.authenticate(exchange.first))
        other.authenticate(final)
    session.authenticate(exchange.first)
    session.authenticate(final)


GOOD = f"\0{ADMIN}\0{PASSWORD}"
CASES = {
    "no login": [],
    "ApiVersions, then a login": [VERSIONS, *plain(GOOD)],
    "ApiVersions twice": [VERSIONS, VERSIONS],
    "SaslAuthenticate without a handshake": [token(GOOD)],
    "only a handshake": [handshake("PLAIN")],
    "two handshakes": [handshake("PLAIN"), handshake("PLAIN")],
    "ApiVersions after the handshake": [handshake("PLAIN"), VERSIONS],
    "an unknown mechanism": [handshake("CRAM-MD5")],
    "a disabled mechanism": [handshake("OAUTHBEARER")],
    "a mechanism in lower case": [handshake("plain")],
    "handshake v0": [handshake("PLAIN", 0), unframed],
    "SaslAuthenticate v0": [handshake("PLAIN"), token(GOOD, 0)],
    "PLAIN with a wrong password": plain(f"\0{ADMIN}\0wrong"),
    "PLAIN with an unknown user": plain("\0absent\0wrong"),
    "PLAIN with an empty password": plain(f"\0{ADMIN}\0"),
    "PLAIN with an empty token": plain(""),
    "PLAIN with four fields": plain(f"{GOOD}\0more"),
    "PLAIN on its own behalf": plain(f"{ADMIN}{GOOD}"),
    "PLAIN on behalf of another user": plain(f"other{GOOD}"),
    "PLAIN again after a failure": [*plain(f"\0{ADMIN}\0wrong"), token(GOOD)],
    "SCRAM": [log_in(ADMIN)],
    "SCRAM with a wrong password": [log_in(ADMIN, "wrong")],
    "SCRAM with an unknown user": [log_in("absent")],
    "SCRAM with a malformed message": [handshake(MECHANISM), token("n,,x")],
    "SCRAM with only the first message": [handshake(MECHANISM), token(f"n,,n={ADMIN},r=abcdefgh")],
    "SCRAM on behalf of another user": [handshake(MECHANISM), token(f"n,a=other,n={ADMIN},r=abcdefgh")],
    "SCRAM replayed": [handshake(MECHANISM), replay],
    "SaslAuthenticate after the login": [*plain(GOOD), token(GOOD)],
}


def run(world):
    for title, steps in CASES.items():
        outcomes = []
        with Session(world.address) as session:
            try:
                for step in [*steps, ("ListGroups", 4, {})]:
                    outcomes.append(perform(session, step))
            except Closed:
                outcomes.append("connection closed")
        world.record("SASL, followed by ListGroups", f"{title}: {', '.join(outcomes)}")


def perform(session, step):
    try:
        code = step(session) if callable(step) else session.call(step[0], step[1], **step[2]).get("ErrorCode")
    except LoginFailed as error:
        code, = error.args
    return error_name(code or 0)
