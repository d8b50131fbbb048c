"""Quix Streams (quix/word_count.py), which uses librdkafka: state in RocksDB, backed by a compacted changelog."""

import shutil

from ..external import CACHE, HERE
from .deployment import case
from .words import Words

claim = case("quix")


@claim
def state_is_restored_from_the_changelog(deployment):
    count_across_a_loss_of_state(deployment, "at-least-once")


@claim
def exactly_once_state_is_restored_from_the_changelog(deployment):
    count_across_a_loss_of_state(deployment, "exactly-once")


def count_across_a_loss_of_state(deployment, guarantee):
    words, state = Words(deployment), deployment.directory / "state"
    words.send(500)
    application = deployment.run("quix", CACHE / "quix/bin/python", HERE / "quix/word_count.py", deployment.bootstrap,
                                 state, guarantee)
    words.check()
    application.stop()
    shutil.rmtree(state)
    words.send(500)
    application.spawn()
    words.check()
