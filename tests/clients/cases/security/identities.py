"""Certificates and signed tokens for one case, made with the openssl command."""

import base64
import functools
import http.server
import json
import threading
import time

from ..external import program

AUDIENCE, ISSUER = "highwater-tests", "https://issuer.example"
CURVE = ("-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA = ("-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048")


def openssl(*arguments, **more):
    return program(["openssl", *map(str, arguments)], **more)


class Authority:
    """A CA whose certificate is the PEM file `certificate`."""

    def __init__(self, directory, name):
        self.directory = directory / name
        self.directory.mkdir()
        self.key, self.certificate = self.directory / "ca-key.pem", self.directory / "ca.pem"
        openssl("genpkey", *CURVE, "-out", self.key)
        # Python's default context rejects a CA without key usages.
        openssl("req", "-x509", "-key", self.key, "-subj", f"/CN={name}", "-addext", "keyUsage=critical,keyCertSign,cRLSign",
                "-out", self.certificate)

    def issue(self, name, algorithm=CURVE):
        """Returns a PEM file with a key and a certificate for CN=`name`, valid for clients and loopback servers."""
        key, both = self.directory / f"{name}-key.pem", self.directory / f"{name}.pem"
        if not both.exists():
            openssl("genpkey", *algorithm, "-out", key)
            certificate = openssl("req", "-x509", "-key", key, "-subj", f"/O=Tests/CN={name}", "-CA", self.certificate,
                                  "-CAkey", self.key, "-addext", "basicConstraints=critical,CA:FALSE",
                                  "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1",
                                  "-addext", "extendedKeyUsage=serverAuth,clientAuth")
            both.write_text(certificate + key.read_text())
        return both


def base64url(raw):
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


class Issuer:
    """Signs tokens with RS256, and publishes its key as a JWKS."""

    def __init__(self, directory):
        self.key, self.file = directory / "issuer-key.pem", directory / "public/jwks.json"
        openssl("genpkey", *RSA, "-out", self.key)
        modulus = bytes.fromhex(openssl("rsa", "-in", self.key, "-noout", "-modulus").split("=")[1])
        self.file.parent.mkdir()
        self.file.write_text(json.dumps({"keys": [
            {"kty": "RSA", "kid": "first", "use": "sig", "alg": "RS256", "n": base64url(modulus), "e": "AQAB"}]}))

    def serve(self):
        """Serves the JWKS on loopback until the process ends; returns its URL."""

        class Handler(http.server.SimpleHTTPRequestHandler):
            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=self.file.parent))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.server_port}/{self.file.name}"

    def token(self, user, forged=False, seconds=3600):
        """A token that is valid for `seconds`. A `forged` one has the signature of other claims."""
        now = int(time.time())

        def content(subject):
            parts = ({"alg": "RS256", "kid": "first"},
                     {"sub": subject, "aud": AUDIENCE, "iss": ISSUER, "iat": now, "exp": now + seconds})
            return ".".join(base64url(json.dumps(part).encode()) for part in parts)

        signed = content("somebody" if forged else user).encode()
        return f"{content(user)}.{base64url(openssl('dgst', '-sha256', '-sign', self.key, stdin=signed, binary=True))}"
