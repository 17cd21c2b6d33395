"""A proxy for etcd's JSON gateway with a planted defect, which strikes at its tenth chance."""

import itertools
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

member, defect = sys.argv[1:]
chances = itertools.count(1)
previous = {}


def strikes(name):
    return name == defect and next(chances) == 10


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def messages(self, body):
        if self.path.endswith("/range") and strikes("stale-read"):
            yield previous[self.path]
        elif self.path.endswith("/txn") and strikes("dropped-write"):
            answer = json.loads(previous[self.path])
            answer["header"]["revision"] = str(int(answer["header"]["revision"]) + 1)
            yield json.dumps(answer).encode()
        else:
            for line in urlopen(member + self.path, body or None):
                previous[self.path] = line
                if not (b'"events"' in line and strikes("dropped-event")):
                    yield line

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for message in itertools.chain(self.messages(body), [b""]):
            self.wfile.write(b"%x\r\n%s\r\n" % (len(message), message))

    do_GET = do_POST


server = ThreadingHTTPServer(("", 23790), Handler)
print("listening", flush=True)
server.serve_forever()
