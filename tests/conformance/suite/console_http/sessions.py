"""Sessions on other nodes than the one that started them: single sign-on, expiry and failures."""
import os
import pathlib
import signal
import tempfile

from ..cluster import until
from ..console.sites import Secured
from ..report import check, check_equal
from .oidc import come_back
from .provider import Provider
from .proxy import PREFIX, round_robin
from .secured import everywhere, logged_in, users
from .visitor import Visitor, started


def single_sign_on_ends_on_another_node(site, provider):
    for strips in (True, False):
        with round_robin(site.nodes, strips) as proxy:
            visitor = Visitor(proxy.origin)
            location = come_back(visitor, f"{PREFIX}/auth/login?next=/topics")
            back = Visitor(provider.url).get(location.removeprefix(provider.url), status=302).headers["Location"].removeprefix(proxy.origin)
            check_equal(come_back(Visitor(proxy.origin), back), f"{PREFIX}/?login_error=expired", "in another browser")
            check_equal(come_back(visitor, back), f"{PREFIX}/topics", "the page after the login")
            sessions = [visitor.get(f"{PREFIX}/api/console/session").json for _ in site.nodes]
            check_equal({it["node"]: it["user"] for it in sessions}, dict.fromkeys((1, 2, 3), "ann"), "the users")


def a_user_logs_in_again_when_the_owner_is_unavailable(site):
    owner, first = site.nodes[0], logged_in(site, "admin")
    _, second, third = everywhere(site, first)
    owner.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, owner.pid, os.WSTOPPED)
    check_equal(second.user(), None, "the user while the owner is frozen")
    second.send("DELETE", "session", status=503)
    check(second.cookies, "a failed logout has removed the cookie")
    second.log_in("admin", site.passwords["admin"])
    third.cookies = second.cookies
    check_equal(third.user(), "admin", "the user of the new session")
    owner.kill()
    site.start()
    until("the new session on the restarted node", lambda: users(site, second) == ["admin"] * 3, 30)
    check_equal(users(site, first), [None] * 3, "the old session")


def a_session_expires_on_every_node(site):
    site.nodes[0].stop()
    site.nodes[0].arguments += ("--set", "millrace.console.session.lifetime.ms=5000")
    site.start()
    until("a shared session", lambda: users(site, logged_in(site, "admin")) == ["admin"] * 3, 30)
    _, second, third = everywhere(site, logged_in(site, "admin"))
    check_equal([second.user(), third.user()], ["admin"] * 2, "the users")
    until("the end of the session", lambda: second.user() is None, 30)
    check_equal(users(site, second), [None] * 3, "the users")


def cases(cleanup, options):
    if options.full:
        provider = Provider(pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory())))
        site = started(cleanup, Secured(provider.settings()))
        yield single_sign_on_ends_on_another_node, site, provider
        yield a_user_logs_in_again_when_the_owner_is_unavailable, site
        yield a_session_expires_on_every_node, site
