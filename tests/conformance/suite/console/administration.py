"""Connections, channels, virtual hosts, policies, definitions and broker settings, behind a round-robin proxy."""
import json
import urllib.parse

from ..cluster import until
from ..report import check, check_equal
from .harness import HOSTILE, case, expect


def upload(ui, content, **outcome):
    ui.click("Import definitions")
    ui.dialog.get_by_label("File").set_input_files({"name": "definitions.json", "mimeType": "application/json", "buffer": content})
    return ui.act(None, **outcome)


def until_status(ui, url, status):
    until(f"status {status} for {url}", lambda: all(ui.site.api("GET", url, node=node)[0] == status for node in ui.site.nodes), 30)
    return ui.site.api("GET", url)[1]


@case(on="secured", full=True)
def virtual_hosts_and_policies(ui):
    vhost, name, definition = HOSTILE[1], HOSTILE[3], {"max-length": 10, "dead-letter-routing-key": "7", "dead-letter-exchange": HOSTILE[4]}
    in_vhost = urllib.parse.quote(vhost, safe="")
    url = f"/api/policies/{in_vhost}/{urllib.parse.quote(name, safe='')}"
    with ui.behind_proxy():
        ui.open("/vhosts")
        ui.act("Add virtual host", {"Name": "cancelled"}, submit=False)
        ui.act("Add virtual host", {"Name": ".."}, error="cannot use the names")
        ui.act("Add virtual host", {"Name": vhost, "Description": HOSTILE[0]})
        ui.act("Edit", {"Default queue type": "quorum"}, within=ui.row(HOSTILE[0]))
        ui.see("quorum", ui.row(HOSTILE[0]))
        ui.act("Add virtual host", {"Name": vhost}, error="exists")
        until_status(ui, "/api/vhosts/cancelled", 404)
        ui.look("vhosts")

        ui.open(f"/policies?vhost={in_vhost}")
        ui.act("Add policy", {"Name": name, "Pattern": "^a", "Definition": {"colour": "red"}}, error="colour")
        fields = {"Name": name, "Pattern": "^orders", "Definition": definition | {"dead-letter-routing-key": '"7"'}}
        ui.act("Add policy", fields, look="policies-add")
        command = ui.act("Edit", {"Priority": 55})
        ui.see("55", ui.row("^orders"))
        ui.look("policies")
        ui.act("Delete")
        until_status(ui, url, 404)
        ui.site.shell(command.replace(ui.proxy.url, ui.site.nodes[0].url))
        policy = until_status(ui, url, 200)
        check_equal((policy["priority"], policy["definition"]), (55, definition), "the policy from the command")
        ui.open(f"/policies?vhost={in_vhost}&kind=operator")
        ui.act("Add policy", {"Name": "cap", "Pattern": ".*", "Definition": {"max-length": 5}})
        until_status(ui, f"/api/operator-policies/{in_vhost}/cap", 200)

        ui.open("/vhosts")
        ui.act("Delete", within=ui.row(HOSTILE[0]))
        until_status(ui, f"/api/vhosts/{in_vhost}", 404)


@case(on="secured", full=True)
def import_and_export(ui):
    queue = {"vhost": "moved", "name": "large", "durable": True, "arguments": {"x-max-length-bytes": 2**53 + 1}}
    definitions = {"vhosts": [{"name": "moved"}], "queues": [queue, queue | {"name": "broken", "arguments": {"x-max-length": -1}}]}
    with ui.behind_proxy():
        ui.open("/vhosts")
        upload(ui, b'{"queues": [', error="line 1")
        upload(ui, json.dumps(definitions).encode(), result="x-max-length", look="definitions-import")
        until_status(ui, "/api/queues/moved/large", 200)
        ui.open("/vhosts?vhost=moved")
        with ui.page.expect_download() as download:
            ui.click("Export definitions")
        exported = download.value.path().read_bytes()
        check_equal([it["arguments"]["x-max-length-bytes"] for it in json.loads(exported)["queues"]], [2**53 + 1], "the exported queues")
        check("--vhost='moved'" in upload(ui, exported, result="Unchanged"), "the command imports into another virtual host")
        ui.act("Delete")


@case(on="secured")
def connections_and_channels(ui):
    ui.site.add_user("onlooker", "describe --cluster")
    with ui.behind_proxy(), ui.site.nodes[1].amqp("/", "admin", ui.site.passwords["admin"]) as connection:
        connection.channel().call("basic.qos", count=321)
        address = "{}:{}".format(*connection.socket.getsockname())
        ui.open("/cluster/connections")
        ui.see("Broker 2", ui.row(address))
        ui.look("connections")
        ui.row(address).get_by_role("link", name="Channels").click()
        expect(ui.page.locator("tbody tr")).to_contain_text(["321"])
        ui.look("channels")
        status, _ = ui.site.api("POST", "cluster/connections/close", {"broker": 2, "address": address}, user="onlooker")
        check_equal(status, 403, "closing without the Alter permission")
        ui.page.go_back()
        ui.act("Close", {"Reason": "maintenance"}, within=ui.row(address))
        expect(ui.row(address)).to_have_count(0)
        connection.dispatch()
        check_equal(connection.control.closed.text, "CONNECTION_FORCED - maintenance", "the reason that the client gets")


@case(on="secured", full=True)
def broker_settings(ui):
    name = "log.retention.ms"

    def until_values(*expected):
        def value(broker):
            return json.loads(ui.site.cli("config", "get", "--broker", broker, name, "--json"))[0]["value"]
        until(f"the values {expected}", lambda: (value(1), value(2)) == expected, 30)

    ui.site.add_user("newcomer")
    with ui.behind_proxy():
        ui.open(f"/cluster/settings?broker=2&q={name}")
        ui.act("Change", {"Value": "soon"}, error="whole number")
        ui.act("Change", {"Value": "10d"}, look="broker-settings-change")
        ui.see("All brokers", ui.row(name))
        ui.site.shell(ui.act("Change", {"Value": "20d", "Applies to": 2}, submit=False))
        until_values("864000000", "1728000000")
        ui.open("/cluster/settings?broker=2")
        ui.see("This broker", ui.row(name))
        ui.look("broker-settings")
        ui.act("Reset", within=ui.row(name))
        until_values("864000000", "864000000")
        ui.see("All brokers", ui.row(name))
        ui.act("Reset", within=ui.row(name))
        ui.open("/cluster/settings?q=node.id")
        ui.see("Read-only", ui.row("node.id"))
    status, settings = ui.site.api("GET", "cluster/settings")
    check(status == 200 and ui.site.passwords["admin"] not in str(settings), "the settings show a password")
    for request in (("GET", "cluster/settings"), ("GET", "cluster/connections"), ("PUT", f"cluster/settings/{name}", {"value": "864000000"})):
        check_equal(ui.site.api(*request, user="newcomer")[0], 403, request)
