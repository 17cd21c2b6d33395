"""Publishes a setting through one member, and reads it back through each of the others."""

import argparse
import itertools
import time
from urllib.parse import urlsplit

from antithesis.assertions import always, sometimes
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

options = argparse.ArgumentParser()
options.add_argument("--endpoints", required=True, help="the members, separated by commas")
options.add_argument("--fixed", action="store_true", help="read linearizably")
given = options.parse_args()
urls = map(urlsplit, given.endpoints.split(","))
members = [Etcd3Client(url.hostname, url.port, timeout=0.5, api_path="/v3/") for url in urls]

for version, writer in enumerate(itertools.cycle(members), start=1):
    time.sleep(0.05)
    try:
        writer.put(f"settings/{version}", "ready")
        for reader in members:
            found = reader.get(f"settings/{version}", serializable=not given.fixed)
            always(found == [b"ready"], "a published setting can be read", {"version": version})
    except Etcd3Exception as error:
        sometimes(True, "a member does not answer", {})
        print(f"version {version}: {error!r}", flush=True)
