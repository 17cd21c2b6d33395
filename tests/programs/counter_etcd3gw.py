"""The counter of README.md with etcd3gw, which calls the JSON gateway through requests."""

import sys
import time
from urllib.parse import urlsplit

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

url = urlsplit(sys.argv[1])
client = Etcd3Client(url.hostname, url.port, timeout=1)
events, cancel = client.watch("/counter")
client.put("/counter", "0", lease=client.lease(600))
print("watching", flush=True)

increments = 0
while increments < 30:
    time.sleep(0.2)
    try:
        count = int(client.get("/counter")[0]) + 1
        increments += client.replace("/counter", str(count - 1), str(count))
    except Etcd3Exception as error:
        print(repr(error), flush=True)

next(event for event in events if int(event["kv"]["value"]) >= count)
cancel()
print("counted to", count)
