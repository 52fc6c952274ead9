"""Login through an OpenID Connect provider."""
import contextlib
import pathlib
import tempfile
import time
import urllib.parse

from ..cluster import until
from ..console.sites import Single
from ..report import check, check_equal
from .provider import CLIENT, SECRET, Provider
from .visitor import Visitor, basic, started

EMAIL = {"email": "ann@example.test", "email_verified": True}


def callback(visitor, provider, page="/"):
    """Goes to the provider, and returns the path that it sends the browser back to."""
    location = visitor.get("/auth/login?" + urllib.parse.urlencode({"next": page}), status=303).headers["Location"]
    return Visitor(provider.url).get(location.removeprefix(provider.url), status=302).headers["Location"].removeprefix(visitor.url)


def come_back(visitor, path):
    return visitor.get(path, {"Sec-Fetch-Site": "cross-site"}, 303).headers["Location"]


def check_refused(visitor, path, code, what):
    check_equal((come_back(visitor, path), visitor.user()), (f"/?login_error={code}", None), what)


def a_provider_closes_the_open_console(node, _provider):
    visitor = Visitor(node.url)
    check_equal(visitor.get("session").json["methods"], ["password", "oidc"], "the methods")
    visitor.get("topics", status=401)
    visitor.log_in("guest", "guest", 401)
    Visitor(node.url, headers=basic("guest", "guest")).get("/api/queues", status=401)
    check(SECRET not in node.log_tail(1000), "the log has the client secret")


def the_provider_logs_a_user_in(node, provider):
    for page, expected in (("/topics/a?from=1&q=%2F", "/topics/a?from=1&q=%2F"), ("//other.test", "/")):
        visitor = Visitor(node.url)
        check_equal(come_back(visitor, callback(visitor, provider, page)), expected, "the page after the login")
        check_equal([visitor.user(), visitor.get("/api/whoami").json["name"]], ["sso:ann@example.test"] * 2, "the user")
        check_equal(len(visitor.cookies), 1, "cookies")


def a_login_belongs_to_one_browser_and_works_once(node, provider):
    visitor, other = Visitor(node.url), Visitor(node.url)
    path = callback(visitor, provider)
    check_refused(other, path, "expired", "without the cookie")
    own = callback(other, provider)
    check_refused(other, path, "expired", "with the cookie of another login")
    check_refused(other, own.split("&state")[0], "expired", "without the state")
    check_refused(other, path.split("&state")[0] + "&state" + own.split("&state")[1], "provider", "with the code of another login")
    check_refused(visitor, path.replace("code=", "error="), "denied", "after a refusal")
    path = callback(visitor, provider)
    copy = Visitor(node.url, cookies=dict(visitor.cookies))
    check_equal(come_back(visitor, path), "/", "the first time")
    check_refused(copy, path, "provider", "the second time")


def an_invalid_id_token_is_refused(node, provider):
    visitor, now = Visitor(node.url), time.time()
    for claims in ({"iss": "https://other.test"}, {"aud": "other"}, {"aud": [CLIENT, "other"]}, {"azp": "other"}, {"nonce": "other"}, {"nonce": None},
                   {"exp": now - 600}, {"exp": None}, {"nbf": now + 600}, {"email": ""}, {"email_verified": False}):
        provider.claims = {**EMAIL, **claims}
        check_refused(visitor, callback(visitor, provider), "token", claims)
    provider.claims, retired = EMAIL, provider.key
    provider.rotate()
    current, provider.key = provider.key, retired
    check_refused(visitor, callback(visitor, provider), "token", "with a wrong signature")
    provider.key = current
    check_equal(come_back(visitor, callback(visitor, provider)), "/", "with the new key")


def the_discovery_document_is_checked_and_followed(node, provider):
    visitor = Visitor(node.url)
    provider.discovery = {"issuer": provider.url + "/other"}
    until("the refusal", lambda: come_back(visitor, "/auth/login") == "/?login_error=provider", 30)
    provider.discovery = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    until("the recovery", lambda: come_back(visitor, "/auth/login").startswith(provider.url), 30)
    check_equal(come_back(visitor, callback(visitor, provider)), "/", "with the secret in the form")


def a_session_expires(provider):
    with contextlib.ExitStack() as cleanup:
        visitor = Visitor(started(cleanup, Single({**provider.settings(), "millrace.console.session.lifetime.ms": 3000})).nodes[0].url)
        come_back(visitor, callback(visitor, provider))
        check_equal(visitor.user(), "ann", "the user")
        until("the end of the session", lambda: visitor.user() is None, 30)


def cases(cleanup, options):
    provider = Provider(pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory())))
    provider.claims = EMAIL
    settings = {"millrace.console.oidc.user.claim": "email", "millrace.console.oidc.user.prefix": "sso:", "connection.failed.authentication.delay.ms": 0}
    node = started(cleanup, Single({**provider.settings(), **settings})).nodes[0]
    for case in (a_provider_closes_the_open_console, the_provider_logs_a_user_in, a_login_belongs_to_one_browser_and_works_once,
                 an_invalid_id_token_is_refused):
        yield case, node, provider
    if options.full:
        yield the_discovery_document_is_checked_and_followed, node, provider
        yield a_session_expires, provider
