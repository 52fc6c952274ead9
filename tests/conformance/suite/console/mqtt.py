"""MQTT clients, subscriptions and retained messages."""
from ..cluster import until
from ..mqtt_paho import Client
from ..report import check_equal
from .harness import HOSTILE, case, expect


@case()
def clients_and_retained_messages(ui):
    address = ui.site.nodes[0].mqtt_address
    transient, offline = Client(address), Client(address, session=HOSTILE[0])
    transient.subscribe("alerts/#", qos=0)
    offline.subscribe("home/+/door")
    offline.paho.disconnect()
    transient.publish("home/hall/door", '{"open":true}', retain=True)
    ui.open("/mqtt/subscriptions")
    ui.see("connected alerts/# 0")
    ui.see(f"{HOSTILE[0]} offline home/+/door 1")
    ui.look("mqtt-subscriptions")
    ui.tab("Clients")
    ui.click("Details", ui.row("transient"))
    ui.see("MQTT 5")
    ui.look("mqtt-clients")
    ui.act("Delete", within=ui.row("offline"))
    expect(ui.row("offline")).to_have_count(0)
    ui.tab("Retained messages")
    ui.click("Details", ui.row("home/hall/door"))
    ui.see('"open": true')
    ui.look("mqtt-retained")
    ui.act("Delete")
    ui.see("No retained messages")
    transient.paho.disconnect()


@case(on="fresh", full=True)
def empty_and_long_lists(ui):
    for path, text in [("mqtt", "No MQTT clients"), ("mqtt/subscriptions", "No subscriptions"), ("mqtt/retained", "No retained messages")]:
        ui.open(f"/{path}")
        ui.see(text)
        ui.look(f"{path.replace('/', '-')}-empty")
    names = [f"lamp/{at // 10}/{at % 10}" for at in range(60)]
    clients = [Client(ui.site.nodes[0].mqtt_address, session=name) for name in names]
    for client, name in zip(clients, names, strict=True):
        client.publish(name, retain=True)
    shown = ui.page.locator("tbody .name")
    for path in ("/mqtt", "/mqtt/retained"):
        ui.open(path)
        expect(shown).to_have_text(names[:50])
        ui.page.get_by_role("link", name="Next").click()
        expect(shown).to_have_text(names[50:])
        ui.page.get_by_role("searchbox").fill("lamp/2")
        expect(shown).to_have_text(names[20:30])
        ui.site.shell(ui.act("Delete", submit=False))
        expect(shown).to_have_text(names[21:30])


@case(on="secured", full=True)
def payloads_need_the_permission_to_subscribe(ui):
    ui.site.add_user("mona", "describe --cluster", "read --mqtt-topic open/door")
    client = Client(ui.site.nodes[2].mqtt_address, "admin", ui.site.passwords["admin"])
    client.subscribe("on/another/broker", qos=0)
    for topic in ("open/door", "closed/door"):
        client.publish(topic, f"payload of {topic}", retain=True)
    ui.login("mona")
    ui.open("/mqtt/subscriptions")
    ui.see("on/another/broker")
    ui.tab("Retained messages")
    for topic, text in [("open/door", "payload of open/door"), ("closed/door", "Permission denied")]:
        ui.click("Details", ui.row(topic))
        ui.see(text)
    ui.act("Delete", error="Permission denied")
    check_equal(ui.site.api("POST", "mqtt/retained/read", {"name": "#"}, "mona")[0], 400, "the status for a wildcard")
    until("the audit event", lambda: "mqtt.retained.read" in ui.site.nodes[0].audit_log.read_text(), 30)
    client.paho.disconnect()
