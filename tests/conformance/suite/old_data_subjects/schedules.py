"""A schedule topic with records that were delivered, were cancelled, fall due before the opening, and wait until the year 2100."""
import json

from ..old_data_checks import eventually_equal
from .site import FAR_FUTURE_MS, FUTURE_TIMESTAMPS, new_marker


def until_waiting(site, offsets):
    def listed():
        return sorted(it["offset"] for it in json.loads(site.command("topic scheduled schedule --json")))
    eventually_equal(listed, offsets, "offsets that wait in the schedule topic")


def write(site):
    site.create_topic("reminders")
    site.create_topic("schedule", {"millrace.deliver.to": "reminders", **FUTURE_TIMESTAMPS})
    site.produce("schedule", "delivered")
    far = site.produce("schedule", "far", {"millrace-delay-ms": 1000}, timestamp=FAR_FUTURE_MS)
    eventually_equal(lambda: site.values("reminders"), ["delivered"], "records in the target")
    return {"waiting": [far], "delivered": ["delivered"]}


def finish(site, stored):
    cancelled, due = (site.produce("schedule", value, {"millrace-deliver-at": site.soon}) for value in ("cancelled", "due"))
    until_waiting(site, [*stored["waiting"], cancelled, due])
    site.command(f"topic scheduled schedule --cancel 0:{cancelled}")
    stored["delivered"].append("due")


def verify(site, stored):
    eventually_equal(lambda: site.values("reminders"), stored["delivered"], "records in the target")
    stored["delivered"].append(new_marker())
    site.produce("schedule", stored["delivered"][-1], {"millrace-delay-ms": 50})
    eventually_equal(lambda: site.values("reminders"), stored["delivered"], "records in the target after a new one")
    until_waiting(site, stored["waiting"])


LOSSES = {"a waiting record": lambda site: site.command("topic scheduled schedule --cancel 0:1")}
