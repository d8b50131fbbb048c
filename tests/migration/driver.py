"""Talks to Driver.java. As a program, `driver.py PORT CLASS ARGUMENT...` runs one of Kafka's tools in that JVM."""

import json
import socket
import sys


def call(port, command, **fields):
    with socket.create_connection(("127.0.0.1", port), timeout=600) as connection:
        connection.sendall(json.dumps({"command": command, **fields}).encode() + b"\n")
        response = json.load(connection.makefile("rb"))
    assert "error" not in response, f"{command}: {response['error']}"
    return response["result"]


if __name__ == "__main__":
    code, output = call(int(sys.argv[1]), "tool", main=sys.argv[2], arguments=sys.argv[3:])
    print(output, end="")
    sys.exit(code)
