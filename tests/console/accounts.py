"""Lets a case choose its user, whoever was logged in before."""

from .test_admin import admin_password
from .test_login import log_in


def create_user(brokers, name):
    """The password is the name."""
    brokers.run("user", "set", name, "--new-password-file", "/dev/stdin", text=name)


def become(tab, brokers, user):
    """Opens a page without data as `admin`, or as a user of `create_user`."""
    tab.evaluate("localStorage.clear()")
    tab.load("#/missing")
    log_in(tab, user, admin_password(brokers) if user == "admin" else user)
    tab.sees(user, within=".sidebar .user")
