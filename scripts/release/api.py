#!/usr/bin/env python3
"""Serves a directory as GitHub's API serves the release of a private repository.

Usage: api.py DIRECTORY TOKEN. It prints its URL, and then serves until it is stopped.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Release(BaseHTTPRequestHandler):
    """Hides everything from a client without the token."""

    def do_GET(self) -> None:
        files = {f"/assets/{n}": it for n, it in enumerate(sorted(Path(sys.argv[1]).iterdir()))}
        host = self.headers["Host"]
        if self.headers["Authorization"] != f"Bearer {sys.argv[2]}":
            self.send_error(404)
        elif "/releases/tags/v" in self.path:
            assets = [{"name": it.name, "url": f"http://{host}{at}"} for at, it in files.items()]
            self.answer(json.dumps({"assets": assets}).encode())
        elif self.headers["Accept"] == "application/octet-stream":
            self.answer(files[self.path].read_bytes())
        else:
            self.answer(b"{}")

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


with HTTPServer(("127.0.0.1", 0), Release) as server:
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
