"""A reverse proxy on loopback that sends each request to the next node, and publishes the console under a path prefix."""
import contextlib
import http.client
import http.server
import itertools
import threading

from ..broker import free_address

# It is also the start of the screen /mqtt.
PREFIX = "/mq"


class Handler(http.server.BaseHTTPRequestHandler):
    def forward(self):
        proxy = self.server
        if not f"{self.path}/".startswith(f"{PREFIX}/"):
            proxy.strays.append(self.path)
            self.send_error(404)
            return
        path = (self.path.removeprefix(PREFIX) or "/") if proxy.strips else self.path
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with contextlib.suppress(ConnectionError), contextlib.closing(http.client.HTTPConnection(next(proxy.targets), timeout=60)) as node:
            node.request(self.command, path, body, {**self.headers, "X-Forwarded-Prefix": PREFIX})
            response = node.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())

    do_GET = do_POST = do_PUT = do_DELETE = forward

    def log_message(self, *_):
        pass


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, nodes, strips):
        host, port = free_address().split(":")
        super().__init__((host, int(port)), Handler)
        self.targets, self.strips = itertools.cycle([node.management_address for node in nodes]), strips
        self.origin, self.url = f"http://{host}:{port}", f"http://{host}:{port}{PREFIX}"
        # The requests outside the prefix.
        self.strays = []


@contextlib.contextmanager
def round_robin(nodes, strips=True):
    with Proxy(nodes, strips) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
