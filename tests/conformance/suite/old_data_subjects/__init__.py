"""What the fixtures hold from release 0.2.0 on, besides topics, transactions and groups.

Each subject is a module with these functions. The manifest keeps what `write` returns under the module's name.

| Function | When it runs |
|---|---|
| `write(site)` | Against the old release. |
| `finish(site, stored)`, if any | Just before the old release ends. It leaves deliveries open and starts the timers of `site.soon`. |
| `verify(site, stored)` | After each opening. It also uses the feature, and changes `stored` to what the next opening must find. |

`LOSSES` has functions that each destroy one part of the subject on a running broker. `verify` must notice each of them.
"""
from . import access, bridges, definitions, messages, mqtt_sessions, retained, schedules, shares, streams, timers

SUBJECTS = {module.__name__.rpartition(".")[2]: module
            for module in (streams, shares, definitions, messages, timers, schedules, mqtt_sessions, retained, bridges, access)}
