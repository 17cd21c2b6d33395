"""Tries to write to each PostgreSQL server in turn: writer.py NAME=ADDRESS...

Each promotion begins a new timeline. Once a server has committed a write, another may do so only on
a later timeline. Otherwise both are primaries.
"""

import json
import sys
import time
from contextlib import closing

import psycopg2

WRITE = """
    CREATE TABLE IF NOT EXISTS writes (at timestamptz);
    INSERT INTO writes VALUES (now()) RETURNING pg_walfile_name(pg_current_wal_lsn())
"""


def write(address):
    """Commits a row, and returns the server's timeline."""
    with closing(psycopg2.connect(host=address, user="postgres", connect_timeout=2)) as connection:
        cursor = connection.cursor()
        cursor.execute(WRITE)
        connection.commit()
        # The name of a log file begins with its timeline.
        return int(cursor.fetchone()[0][:8], 16)


def always(condition, message):
    claim = {"display_type": "Always", "message": message, "condition": condition}
    print(json.dumps({"antithesis_assert": claim}))


servers = dict(argument.split("=") for argument in sys.argv[1:])
primary, newest = None, 0
while True:
    for name, address in servers.items():
        try:
            timeline = write(address)
        except psycopg2.errors.ReadOnlySqlTransaction:
            print(f"{name} is read-only, and {primary} wrote last")
        except psycopg2.OperationalError:
            print(f"{name} is unavailable")
        else:
            print(f"{name} accepts a write on timeline {timeline}")
            if timeline > newest:
                primary, newest = name, timeline
            always(name == primary, "only one server accepts writes")
    time.sleep(0.5)
