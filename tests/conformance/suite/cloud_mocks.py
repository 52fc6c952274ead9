"""Stand-ins for the parts of a cloud that no emulator has. They listen only inside the test's own network namespace."""
import dataclasses
import datetime
import http.client
import http.server
import json
import socketserver
import ssl
import sys
import threading
import time
import urllib.parse

from .certificates import CA, Workshop
from .issuer import encoded, signature_of
from .network import OWN_IP
from .secured import run

PART_BYTES_MIN = 5 << 20


class Authority:
    """A private CA, the certificate that it has issued for the servers, and an unrelated CA."""

    def __init__(self, home):
        home.mkdir()
        shop = Workshop(home)
        self.server = shop.pem(shop.issue("server", shop.root("root"), f"subjectAltName=IP:{OWN_IP}"))
        self.root = shop.trust_store()
        self.other_root, self.other_key = shop.path(shop.issue("other", None, CA, "rsa:2048"), "crt"), shop.path("other", "key")


@dataclasses.dataclass
class Request:
    method: str
    target: str
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def path(self):
        return urllib.parse.unquote(self.target.partition("?")[0])

    @property
    def query(self):
        return dict(urllib.parse.parse_qsl(self.target.partition("?")[2], keep_blank_values=True))

    def forward(self, url):
        connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)
        try:
            connection.request(self.method, self.target, self.body, dict(self.headers))
            response = connection.getresponse()
            return response.status, dict(response.headers), response.read()
        finally:
            connection.close()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, body = self.server.respond(Request(self.command, self.path, self.headers, body))
        body = body if isinstance(body, bytes) else (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response_only(status)
        for name, value in {**{name.title(): value for name, value in headers.items()}, "Content-Length": len(body)}.items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = respond


class Mock(http.server.ThreadingHTTPServer):
    """`respond` takes a request, and returns a status, headers and a body. With an `authority`, it serves HTTPS."""

    def __init__(self, respond, authority=None, ip=OWN_IP):
        super().__init__((ip, 0), Handler)
        self.respond, self.address = respond, f"{ip}:{self.server_port}"
        self.url = f"http{'s' if authority else ''}://{self.address}"
        if authority:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(authority.server)
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_bind(self):
        """Without the lookup of its own name, for which there is no resolver."""
        socketserver.TCPServer.server_bind(self)
        self.server_port = self.server_address[1]

    def handle_error(self, request, client_address):
        """Clients refuse certificates and get killed on purpose."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def refusal(status, code):
    return status, {}, f"<?xml version='1.0'?><Error><Code>{code}</Code><Message>Refused by the mock.</Message></Error>"


class GoogleFront:
    """What fake-gcs-server lacks: it checks the bearer token, and turns the XML API's writes into uploads of the JSON API."""

    def __init__(self, home, emulator, token):
        self.key, self.emulator, self.token, self.uploads = home / "account.key", emulator, token, {}
        run("openssl", "genrsa", "-out", self.key, 2048)

    def account(self):
        return json.dumps({"type": "service_account", "private_key": self.key.read_text(), "private_key_id": "1",
                           "client_email": "millrace@example.com"})

    def is_authorized(self, request):
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        signed, _, signature = token.rpartition(".")
        # These signatures are deterministic.
        return token == self.token or signature == signature_of(signed, self.key)

    def respond(self, request):
        query = request.query
        if not self.is_authorized(request):
            return refusal(401, "AuthenticationRequired")
        if "uploads" in query:
            self.uploads[upload := str(time.monotonic_ns())] = {}
            return 200, {}, f"<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>"
        if "partNumber" in query:
            self.uploads[query["uploadId"]][int(query["partNumber"])] = request.body
            return 200, {"ETag": f'"{query["partNumber"]}"'}, ""
        if "uploadId" in query:
            parts = [part for _, part in sorted(self.uploads.pop(query["uploadId"]).items())]
            if request.method == "DELETE":
                return 204, {}, ""
            if any(len(part) < PART_BYTES_MIN for part in parts[:-1]):
                return refusal(400, "EntityTooSmall")
            return self.write(request, b"".join(parts), "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
        if request.method == "PUT":
            return self.write(request, request.body, "")
        return request.forward(self.emulator)

    def write(self, request, content, confirmation):
        _, bucket, name = request.path.split("/", 2)
        query = {"uploadType": "media", "name": name}
        if generation := request.headers.get("x-goog-if-generation-match"):
            query["ifGenerationMatch"] = generation
        status, _, body = Request("POST", f"/upload/storage/v1/b/{bucket}/o?{urllib.parse.urlencode(query)}", {}, content).forward(self.emulator)
        return (200, {"ETag": '"1"'}, confirmation) if status == 200 else (status, {}, body)


def azure_token():
    """Azurite checks the claims, but not the signature."""
    now = int(time.time())
    claims = {"aud": "https://storage.azure.com", "iss": "https://sts.windows.net/tenant/", "iat": now, "nbf": now - 60, "exp": now + 3600}
    return ".".join([*(encoded(json.dumps(it).encode()) for it in ({"alg": "RS256"}, claims)), encoded(b"unchecked")])


def identity_services(proof, secret, session=""):
    """The services from which each cloud's workloads get credentials. They require `proof`, and give out `secret`.

    SeaweedFS accepts only an empty `session` token.
    """
    def respond(request):
        path, headers, now = request.path, request.headers, int(time.time())
        expiry = datetime.datetime.fromtimestamp(now + 3600, datetime.UTC).isoformat()
        keys = {"AccessKeyId": "writer", "SecretAccessKey": secret, "Expiration": expiry}
        if path == "/latest/api/token":
            return 200, {}, proof
        if path.startswith("/latest/meta-data/") and headers["X-aws-ec2-metadata-token"] == proof:
            return 200, {}, "role" if path.endswith("/") else {**keys, "Token": session}
        if path == "/pod" and headers["Authorization"] == proof:
            return 200, {}, {**keys, "Token": session}
        if request.query.get("WebIdentityToken") == proof:
            fields = "".join(f"<{name}>{value}</{name}>" for name, value in {**keys, "SessionToken": session}.items())
            return 200, {}, f"<R><AssumeRoleWithWebIdentityResult><Credentials>{fields}</Credentials></AssumeRoleWithWebIdentityResult></R>"
        if path.startswith("/computeMetadata/") and headers["Metadata-Flavor"] == "Google":
            return 200, {}, {"access_token": secret, "expires_in": 3600}
        if path == "/managed" and headers["x-identity-header"] == proof:
            return 200, {}, {"access_token": azure_token(), "expires_on": str(now + 3600)}
        if path == "/tenant/oauth2/v2.0/token" and proof.encode() in request.body:
            return 200, {}, {"access_token": azure_token(), "expires_in": 3600}
        return refusal(403, "InvalidIdentityToken")
    return respond
