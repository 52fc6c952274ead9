"""A schedule topic with records that were delivered, were cancelled, fall due before the opening, and wait for a year."""
import json

from ..old_data_checks import eventually_equal
from .site import YEAR_MS, has_passed, new_marker, now_ms


def until_waiting(site, offsets):
    def listed():
        return sorted(it["offset"] for it in json.loads(site.command("topic scheduled schedule --json")))
    eventually_equal(listed, offsets, "offsets that wait in the schedule topic")


def write(site):
    site.create_topic("reminders")
    site.create_topic("schedule", {"millrace.deliver.to": "reminders"})
    site.produce("schedule", "delivered")
    far = site.produce("schedule", "far", {"millrace-delay-ms": YEAR_MS})
    eventually_equal(lambda: site.values("reminders"), ["delivered"], "records in the target")
    return {"waiting": [far], "far_due": now_ms() + YEAR_MS, "delivered": ["delivered"]}


def finish(site, stored):
    cancelled, due = (site.produce("schedule", value, {"millrace-deliver-at": site.soon}) for value in ("cancelled", "due"))
    until_waiting(site, [*stored["waiting"], cancelled, due])
    site.command(f"topic scheduled schedule --cancel 0:{cancelled}")
    stored["delivered"].append("due")


def verify(site, stored):
    if stored["waiting"] and has_passed(stored["far_due"]):
        stored |= {"waiting": [], "delivered": [*stored["delivered"], "far"]}
    eventually_equal(lambda: site.values("reminders"), stored["delivered"], "records in the target")
    stored["delivered"].append(new_marker())
    site.produce("schedule", stored["delivered"][-1], {"millrace-delay-ms": 50})
    eventually_equal(lambda: site.values("reminders"), stored["delivered"], "records in the target after a new one")
    until_waiting(site, stored["waiting"])


LOSSES = {"a record in the target": lambda site: site.brokers.delete_records("reminders", 0, 1)}
