"""An OAuth issuer on loopback, with a token endpoint and a key set. openssl makes its RSA keys and signatures."""
import base64
import http.server
import json
import subprocess
import threading
import time

from .secured import run


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def signature_of(signed, key):
    """The last part of a token whose algorithm is RS256."""
    return encoded(subprocess.run(["openssl", "dgst", "-sha256", "-sign", key], input=signed.encode(), capture_output=True, check=True).stdout)


class Issuer(http.server.ThreadingHTTPServer):
    def __init__(self, home):
        super().__init__(("127.0.0.1", 0), Handler)
        self.home, self.url, self.key_id = home, f"http://127.0.0.1:{self.server_port}", 0
        self.rotate()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def rotate(self):
        """Replaces its key."""
        key = self.home / f"issuer{self.key_id + 1}.key"
        run("openssl", "genrsa", "-out", key, 2048)
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", key, "-noout", "-modulus").split("=")[1])
        self.key, self.key_id = key, self.key_id + 1
        self.key_set = {"keys": [{"kty": "RSA", "use": "sig", "alg": "RS256", "kid": str(self.key_id), "n": encoded(modulus), "e": "AQAB"}]}

    def token(self, **other):
        now = int(time.time())
        claims = {"sub": "ann", "iss": self.url, "aud": "kafka", "iat": now, "exp": now + 600, **other}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": str(self.key_id)}, claims))
        return f"{signed}.{signature_of(signed, self.key)}"


class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(self.server.key_set)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond({"access_token": self.server.token()})

    def log_message(self, *_):
        pass
