"""Ports for servers that must know their address before they start, or that restart at the same one."""

import socket

_RESERVATIONS = []


def reserve_port():
    """Returns a loopback port that the system gives to no other socket until this process exits.

    The reservation is a socket that is bound but does not listen. A server can still bind the port with
    SO_REUSEADDR, as Highwater, Kafka, mosquitto and Prometheus do. While none does, connections are refused.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    _RESERVATIONS.append(reservation)
    return reservation.getsockname()[1]


def reserve_ports(count):
    return [reserve_port() for _ in range(count)]


def accepts(address):
    """Returns whether a server listens at HOST:PORT."""
    host, port = address.rsplit(":", 1)
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0
