"""The pages whose code blocks are run, and what their blocks need. A block is named by text that only it contains."""
import dataclasses

from .broker import ROOT
from .manual_reader import Step


@dataclasses.dataclass(frozen=True)
class Page:
    steps: dict[str, Step] = dataclasses.field(default_factory=dict)
    starts_broker: bool = False  # Otherwise it gets a new broker with the default addresses.
    continues: str = ""  # A page that is followed first.


def ready(**more):
    return Step(then="curl -sf http://127.0.0.1:9644/health/ready", **more)


NEW_CLUSTER = "docs/operations/security/new-cluster.md"
BROKER_SETTINGS = ready(append_to="etc/server.properties", restart=True)
FILES_TO_IMPORT = f"cp {ROOT}/tests/conformance/fixtures/imports/* ."
OPEN_TRANSACTION = """python -c '
import os, confluent_kafka
producer = confluent_kafka.Producer({"bootstrap.servers": "127.0.0.1:9092", "transactional.id": "checkout-1"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("orders", "order 1")
os._exit(producer.flush())'"""
DAMAGED_TOPIC = """millrace serve --data-dir /var/lib/millrace &
until millrace topic create events; do sleep 0.1; done
for value in first second third; do echo $value | millrace topic produce events; done
kill $!; wait $!
LC_ALL=C sed -i s/second/broken/ /var/lib/millrace/events-0/*.log"""

SPECIAL = {
    "README.md": Page({
        "cargo run": Step(skip="it builds the broker and runs the tests, this one included"),
        "topic create events": Step(prints=("...\nhello",)),
        "kcat -b": Step(prints=("hello", "hello\nhello")),
        "kafka-topics.sh": Step(stdin="hello\n", keeps_running=True, prints=("...hello",)),
        "confluent_kafka": Step(prints=("b'v'", "b'v'")),
        "import pika": Step(prints=("b'hello'",)),
        "mosquitto_pub": Step(prints=("sensors/hall 21.5",)),
    }),
    "docs/guide/bridges.md": Page({
        "peek billing": Step(repeat=True),
        "class Alerts": Step(keeps_running=True),
        "import pika": Step(slow=True, wait="millrace queue peek alerts | grep -c sensors | grep -x 2"),
    }),
    "docs/guide/built-in-client.md": Page({
        "--profile staging": Step(given="mkdir -p .config/millrace\n"
                                        "echo bootstrap.servers=127.0.0.1:9092 > .config/millrace/staging.properties"),
        "create orders": Step(replace=("--replication-factor 3", "--replication-factor 1")),
        "lines.txt": Step(given="for topic in events users images; do millrace topic create $topic; done\n"
                                "echo one > lines.txt; echo ann:admin > users.txt; printf '\\x89PNG\\r\\n' > logo.png"),
        "--last 10": Step(replace=("2026-01-31", "2020-01-31"), keeps_running=True, prints=("...one\none\none",)),
    }),
    "docs/guide/console.md": Page({
        "millrace serve": Step(keeps_running=True, then="curl -sf http://127.0.0.1:15672/ | grep -i '<html'"),
        "oidc.issuer": Step(append_to="server.properties", then="millrace check --config server.properties"),
    }, starts_broker=True),
    "docs/guide/getting-started.md": Page({
        "millrace serve\n": ready(keeps_running=True),
        "millrace check": ready(stop=True, keeps_running=True),
    }, starts_broker=True),
    "docs/guide/groups.md": Page({
        "group describe readers": Step(given="millrace topic create events; echo one | millrace topic produce events\n"
                                             "millrace topic consume events --group readers"),
        "ShareConsumer": Step(keeps_running=True),
        "consume dlq.workers": Step(repeat=True),
    }),
    "docs/guide/guarantees.md": Page({"durability=kafka": Step(given="millrace topic create events")}),
    "docs/guide/migrating-from-kafka.md": Page({
        "millrace check": Step(given="printf 'node.id=1\\nnum.io.threads=8\\n' > server.properties"),
        **dict.fromkeys(("--dry-run", "--acls\n", "link status", "link promote", "link delete"), Step(skip="kafka/links runs it")),
    }),
    "docs/guide/migrating-from-mosquitto.md": Page({
        "--dry-run": Step(given=FILES_TO_IMPORT),
        "millrace serve": ready(keeps_running=True),
        "mosquitto_pub": Step(prints=("devices/hall/temperature 21.5",)),
        **dict.fromkeys(("bridge create", "bridge delete"), Step(skip="queues/migrations runs it")),
    }, starts_broker=True),
    "docs/guide/migrating-from-rabbitmq.md": Page({
        **dict.fromkeys(("curl", "--password-stdin", "--until-empty"), Step(skip="queues/migrations runs it")),
        "--dry-run": Step(given=FILES_TO_IMPORT),
        "millrace serve": ready(keeps_running=True),
        "definitions.json --profile": Step(then="curl -sf -u ops:old-secret http://127.0.0.1:15672/api/queues/shop/orders"),
    }, starts_broker=True),
    "docs/guide/mqtt.md": Page({
        "sensors/kitchen": Step(keeps_running=True),
        "-i logger": Step(keeps_running=True, prints=("21.5",)),
        "$share": Step(keeps_running=True, then="curl -sf http://127.0.0.1:15672/api/console/mqtt/clients | grep 'jobs/#'"),
    }),
    "docs/guide/queues.md": Page({
        "describe later": Step(then="millrace exchange describe later --json | grep -E '\"delayed\": ?1'"),
        "peek mail.dead": Step(repeat=True),
        "queue redrive": Step(then="millrace queue peek mail | grep first"),
        "policy set": Step(then="millrace queue describe orders --json | grep -E '\"policy\": ?\"cap\"'"),
    }),
    "docs/guide/scheduling.md": Page({"create reminders-later": Step(keeps_running=True)}),
    "docs/guide/streams.md": Page({
        "class Words": Step(keeps_running=True),
        "consume counts": Step(slow=True, repeat=True),
        "--members": Step(prints=("...words Stable...ACTIVE: 0:[0]; 1:[0];...",)),
        "--delete": Step(stop=True, wait="millrace group list | grep -i empty", then="! millrace topic list | grep changelog"),
    }),
    "docs/guide/transactions.md": Page({"abort-transaction": Step(given=OPEN_TRANSACTION, prints=("...checkout-1...",))}),
    "docs/operations/full-disk.md": Page({
        "retention.ms=1d": Step(given="for topic in events old-events; do millrace topic create $topic; done\n"
                                      "for queue in logs reports; do millrace queue declare $queue; done\n"
                                      "millrace config set --broker 1 millrace.disk.reserve.bytes=1000000GiB"),
        "reserve.bytes=16MiB": Step(then="echo one | millrace topic produce events"),
        "millrace cluster": Step(repeat=True),
    }),
    "docs/operations/quotas.md": Page(),
    "docs/operations/tiered-storage.md": Page({
        "s3://acme": Step(skip="it names a cloud's bucket; the test tiering has these settings for a local server"),
        "millrace serve": ready(keeps_running=True),
        "topic describe": Step(wait="millrace topic describe events --json | grep 'local_start\": *1'", prints=("...\nhello",)),
    }, starts_broker=True),
    "docs/operations/backup.md": Page({
        "serve --set": ready(keeps_running=True),
        "--restore-from": Step(keeps_running=True, then="curl -sf http://127.0.0.1:19644/health/ready"),
        "topic consume": Step(prints=("hello",)),
    }, starts_broker=True),
    "docs/operations/salvage.md": Page({
        "--dry-run": Step(given=DAMAGED_TOPIC),
        "millrace serve": Step(keeps_running=True, then="millrace topic consume events | tr -d '\\n' | grep -x firstthird"),
    }, starts_broker=True),
    NEW_CLUSTER: Page({
        "millrace serve": ready(keeps_running=True),
        "bootstrap.servers": Step(given="echo PASSWORD | millrace user set shop --password-stdin", append_to="shop.properties"),
    }, starts_broker=True),
    "docs/operations/security/acls.md": Page({
        "explain billing write": Step(replace=("payments", "payments || test $? = 1")),
    }, continues=NEW_CLUSTER),
    "docs/operations/security/audit-log.md": Page({
        "millrace.audit.log": BROKER_SETTINGS,
        "grep": Step(repeat=True),
        "mv ": Step(then="millrace topic list; grep login log/audit.log"),
    }, continues=NEW_CLUSTER),
    "docs/operations/security/logins.md": Page({"secret.key": BROKER_SETTINGS}, continues=NEW_CLUSTER),
    "docs/operations/security/mqtt.md": Page({
        "tls.listen": BROKER_SETTINGS,
        "mosquitto_sub": Step(keeps_running=True),
    }, continues=NEW_CLUSTER),
    "docs/operations/security/queues.md": Page({
        "tls.listen": BROKER_SETTINGS,
        "management.url": Step(append_to="millrace-security/admin.properties"),
    }, continues=NEW_CLUSTER),
    "docs/operations/security/running-cluster.md": Page(continues=NEW_CLUSTER),
    "docs/operations/security/tls.md": Page({
        "s_client": Step(repeat=True, then="millrace topic list"),
        "kafka-configs.sh": Step(skip="security/certificates makes these changes"),
        "listeners=SSL": Step(append_to="server.properties", given="export KEYSTORE_PASSWORD=s3cret\n"
                              "openssl pkcs12 -export -in etc/broker.pem -out etc/broker.p12 -passout env:KEYSTORE_PASSWORD"),
    }, continues=NEW_CLUSTER),
    "docs/reference/console-api/README.md": Page({"curl": Step(then="millrace topic describe orders")}),
    "docs/reference/management-api.md": Page({"curl": Step(then="millrace queue describe orders")}),
}
# A new page in these folders is run without being listed.
PAGES = {str(path.relative_to(ROOT)): Page() for folder in ("docs/guide", "docs/operations/security")
         for path in (ROOT / folder).rglob("*.md")} | SPECIAL
