"""The `--check` for archive.py: each order must have a row."""

import json
import os
import sqlite3
import sys

database = sqlite3.connect(os.environ["HIGHWATER_DIR"] + "/archive.db")
stored = {id for (id,) in database.execute("SELECT id FROM orders")}
with open(os.environ["HIGHWATER_RECORDS"]) as lines:
    missing = [record for record in map(json.loads, lines) if record["topic"] == "orders" and record["key"] not in stored]
for record in missing:
    print("missing", record["id"])
sys.exit(1 if missing else 0)
