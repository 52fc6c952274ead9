"""A schema registry on loopback that serves the schemas of drivers/schema_payloads.py."""
import base64
import contextlib
import http.server
import json
import pathlib
import threading

RECORDED = json.loads(pathlib.Path(__file__).with_name("schema_payloads.json").read_text())
PAYLOADS = {name: bytes.fromhex(text) for name, text in RECORDED["payloads"].items()}
LOGIN = "console:p@ss/word"
REDIRECTED_ID = 302


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.partition("?")[0]
        self.server.paths.append(path)
        status = 302 if path == f"/schemas/ids/{REDIRECTED_ID}" else 200 if path in RECORDED["responses"] else 404
        body = json.dumps(RECORDED["responses"].get(path, {"error_code": 40403})).encode()
        self.send_response(status if self.headers["Authorization"] == f"Basic {base64.b64encode(LOGIN.encode()).decode()}" else 401)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serving(address, tls=None):
    """Yields the list of requested paths."""
    host, port = address.split(":")
    with http.server.ThreadingHTTPServer((host, int(port)), Handler) as server:
        server.paths = []
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield server.paths
        finally:
            server.shutdown()
