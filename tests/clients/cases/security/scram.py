"""The client side of SCRAM (RFC 5802), and stored credentials (RFC 5803)."""

import base64
import hashlib
import hmac
import os

HASHES = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
ITERATIONS = 4096


def password_of(user):
    """The password of every test user."""
    return f"{user}-secret"


def encoded(raw):
    return base64.b64encode(raw).decode()


def salted(mechanism, password, salt, iterations=ITERATIONS):
    return hashlib.pbkdf2_hmac(HASHES[mechanism], password.encode(), salt, iterations)


def keys(mechanism, salted_password):
    """Returns ClientKey, StoredKey and ServerKey."""
    client, server = (hmac.digest(salted_password, name, HASHES[mechanism]) for name in (b"Client Key", b"Server Key"))
    return client, hashlib.new(HASHES[mechanism], client).digest(), server


def initial_users(users):
    """The value of `sasl.initial.users` that gives each user both mechanisms."""

    def entry(user, mechanism):
        salt = os.urandom(16)
        _, stored, server = keys(mechanism, salted(mechanism, password_of(user), salt))
        return f"{user}={mechanism}${ITERATIONS}:{encoded(salt)}${encoded(stored)}:{encoded(server)}"

    return ",".join(entry(user, mechanism) for user in users for mechanism in HASHES)


class Exchange:
    """One login: send `first`, respond to the challenge with `final`, then `verify` the server."""

    def __init__(self, mechanism, user, password=None):
        self.mechanism, self.password = mechanism, password or password_of(user)
        self.bare = f"n={user},r={os.urandom(12).hex()}"
        self.first = f"n,,{self.bare}".encode()
        self.server_signature = None

    def final(self, challenge):
        fields = dict(field.split("=", 1) for field in challenge.decode().split(","))
        secret = salted(self.mechanism, self.password, base64.b64decode(fields["s"]), int(fields["i"]))
        client, stored, server = keys(self.mechanism, secret)
        without_proof = f"c=biws,r={fields['r']}"
        message = f"{self.bare},{challenge.decode()},{without_proof}".encode()
        signature = hmac.digest(stored, message, HASHES[self.mechanism])
        self.server_signature = hmac.digest(server, message, HASHES[self.mechanism])
        return f"{without_proof},p={encoded(bytes(a ^ b for a, b in zip(client, signature)))}".encode()

    def verify(self, outcome):
        assert outcome.decode() == f"v={encoded(self.server_signature)}", f"wrong server signature: {outcome}"
