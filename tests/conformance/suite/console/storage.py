"""The owners of disk space, delayed MQTT messages, and what depends on a topic."""
from ..mqtt_paho import Client
from ..report import check
from .harness import case, expect


@case()
def disk_space_is_listed_and_freed(ui):
    node = ui.site.nodes[0]
    camera, stray = Client(node.mqtt_address), node.data_dir / "left-0.1f-stray"
    camera.publish("$delayed/3600/pictures")
    camera.paho.disconnect()
    stray.mkdir()
    ui.open("/cluster/storage")
    ui.click("Details", ui.row("MQTT delayed"))
    ui.see("millrace mqtt delayed")
    ui.look("cluster-storage")
    ui.act("Remove", within=ui.row(stray.name))
    expect(ui.row(stray.name)).to_have_count(0)
    check(not stray.exists(), "the directory is still there")
    ui.open("/mqtt/delayed")
    ui.see("pictures")
    ui.look("mqtt-delayed")
    ui.act("Cancel all")
    ui.see("No delayed messages")


@case()
def a_deletion_names_the_dependents(ui):
    ui.site.cli("topic", "create", "invoices-later", "--set", "millrace.deliver.to=invoices")
    ui.open("/topics/invoices-later")
    ui.click("Delete")
    ui.see("target topic 'invoices' gets no more records", ui.dialog)
    ui.act(None, look="topic-in-use")
