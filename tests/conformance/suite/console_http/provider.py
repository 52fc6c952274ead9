"""An OpenID Connect provider on loopback that logs everybody in, and checks the client, the redirect URI and PKCE."""
import hashlib
import secrets
import urllib.parse

from ..issuer import Handler, Issuer, encoded
from .visitor import basic

CLIENT, SECRET = "console", "s3cret:+/"


class Provider(Issuer):
    def __init__(self, home):
        super().__init__(home)
        self.RequestHandlerClass = ProviderHandler
        self.codes, self.claims, self.discovery = {}, {}, {}

    def settings(self):
        return {"millrace.console.oidc.issuer": self.url, "millrace.console.oidc.client.id": CLIENT, "millrace.console.oidc.client.secret": SECRET}


class ProviderHandler(Handler):
    def do_GET(self):
        url, provider = urllib.parse.urlsplit(self.path), self.server
        if url.path == "/.well-known/openid-configuration":
            self.respond({"issuer": provider.url, "authorization_endpoint": f"{provider.url}/authorize?tenant=a",
                          "token_endpoint": f"{provider.url}/token", "jwks_uri": f"{provider.url}/keys", **provider.discovery})
        elif url.path == "/authorize":
            self.authorize(dict(urllib.parse.parse_qsl(url.query)))
        else:
            super().do_GET()

    def authorize(self, query):
        required = {"tenant": "a", "response_type": "code", "client_id": CLIENT, "code_challenge_method": "S256", "scope": "openid profile email"}
        if not required.items() <= query.items():
            self.send_error(400)
            return
        code = secrets.token_hex() + "/+"
        self.server.codes[code] = query
        self.send_response(302)
        self.send_header("Location", query["redirect_uri"] + "?" + urllib.parse.urlencode({"code": code, "state": query["state"]}))
        self.end_headers()

    def do_POST(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        asked = self.server.codes.pop(form["code"], {})
        proof = {"redirect_uri": form["redirect_uri"], "code_challenge": encoded(hashlib.sha256(form["code_verifier"].encode()).digest())}
        if "token_endpoint_auth_methods_supported" in self.server.discovery:
            is_client = (form.get("client_id"), form.get("client_secret")) == (CLIENT, SECRET)
        else:
            is_client = self.headers["Authorization"] == basic(CLIENT, urllib.parse.quote_plus(SECRET))["Authorization"]
        if is_client and form["grant_type"] == "authorization_code" and len(form["code_verifier"]) >= 43 and proof.items() <= asked.items():
            self.respond({"id_token": self.server.token(**{"aud": CLIENT, "nonce": asked["nonce"], **self.server.claims})})
        else:
            self.send_error(400)
