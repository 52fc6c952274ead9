"""An HTTP client that treats cookies as a browser does on one host: all ports share them."""
import base64
import http.client
import json
import urllib.parse

from ..report import check

PAGE = {"X-Millrace-Console": "1"}


def basic(user, password):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


def started(cleanup, site):
    cleanup.callback(site.close)
    site.start()
    return site


class Visitor:
    def __init__(self, url, tls=None, headers=PAGE, cookies=None, source="127.0.0.1"):
        self.url, self.tls, self.headers, self.source = url, tls, headers, source
        self.cookies = {} if cookies is None else cookies

    def connect(self):
        url, options = urllib.parse.urlsplit(self.url), {"timeout": 60, "source_address": (self.source, 0)}
        if url.scheme == "https":
            return http.client.HTTPSConnection(url.netloc, context=self.tls, **options)
        return http.client.HTTPConnection(url.netloc, **options)

    def send(self, method, path, body=None, headers=None, status=200):
        """A relative path is under /api/console/. The response gets the attributes `body` and `json`."""
        own = {"Content-Type": "application/json", "Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        connection = self.connect()
        connection.request(method, path if path.startswith("/") else f"/api/console/{path}", None if body is None else json.dumps(body),
                           {**own, **self.headers, **(headers or {})})
        response = connection.getresponse()
        response.body = response.read()
        connection.close()
        check(status in (None, response.status), f"{method} {path} {headers}: {response.status}, expected {status}: {response.body[:400]}")
        response.json = json.loads(response.body) if response.body and response.headers["Content-Type"] == "application/json" else None
        for cookie in response.headers.get_all("Set-Cookie", []):
            name, value = cookie.split(";")[0].split("=")
            self.cookies[name] = value
            if "Max-Age=0;" in cookie:
                del self.cookies[name]
        return response

    def get(self, path, headers=None, status=200):
        return self.send("GET", path, None, headers, status)

    def log_in(self, user, password, status=200):
        return self.send("POST", "session", {"user": user, "password": password}, status=status)

    def user(self):
        return self.get("session").json["user"]

    def topics(self):
        return [topic["name"] for topic in self.get("topics").json["items"]]
