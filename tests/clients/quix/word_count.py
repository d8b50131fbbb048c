"""A Quix Streams word count from the topic `lines` to the topic `counts`; cases/apps/quix.py runs it.

    word_count.py BOOTSTRAP STATE_DIRECTORY PROCESSING_GUARANTEE
"""

import sys

from quixstreams import Application


def count(_word, state):
    state.set("count", state.get("count", 0) + 1)
    return str(state.get("count"))


bootstrap, state_directory, guarantee = sys.argv[1:]
app = Application(bootstrap, consumer_group="wordcount", auto_offset_reset="earliest", state_dir=state_directory,
                  processing_guarantee=guarantee)
(app.dataframe(app.topic("lines", value_deserializer="str"))
 .apply(lambda line: [{"word": word} for word in line.split()], expand=True)
 .group_by("word", key_serializer="str", key_deserializer="str")
 .apply(count, stateful=True)
 .to_topic(app.topic("counts", key_serializer="str", value_serializer="str")))
app.run()
