"""Installs the clients before the first case."""

import subprocess
from pathlib import Path

import pytest


@pytest.fixture(scope="session", autouse=True)
def installed_clients():
    subprocess.run([Path(__file__).with_name("setup")], check=True, stdout=subprocess.DEVNULL)
