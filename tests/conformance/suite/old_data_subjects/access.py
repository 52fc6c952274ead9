"""SCRAM users, of which one was deleted, and ACLs for topics, queues and MQTT topics."""
from .. import amqp, schemas, wire
from ..report import check_equal

USER, PASSWORD = "alice", "s3cret-of-alice"
RULES = ["allow alice write --topic secured- --prefix", "deny alice write --topic secured-denied",
         "allow alice read --queue inbox", "allow alice write --mqtt-topic users/%u/#"]
TOPIC_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 29, 58
ACCESS_REFUSED = 403
BAD_LOGIN, NOT_AUTHORIZED = 0x86, 0x87


def write(site):
    for topic in ("secured-allowed", "secured-denied", "revoked"):
        site.create_topic(topic)
    site.channel().declare("inbox")
    for user, password in [(USER, "replaced-password"), (USER, PASSWORD), ("deleted", PASSWORD)]:
        site.command(f"user set {user} --password-stdin", stdin=password)
    site.command("user delete deleted")
    for rule in [*RULES, "allow alice write --topic revoked"]:
        site.command(f"acl {rule}")
    site.command("acl remove alice write --topic revoked")
    return {"acls": acls(site)}


def acls(site):
    anything = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None, "HostFilter": None,
                "Operation": 1, "PermissionType": 1}
    resources = schemas.call(site.brokers.any, "DescribeAcls", 2, **anything)["Resources"]
    return sorted([it["ResourceType"], it["ResourceName"], it["PatternType"], *acl.values()] for it in resources for acl in it["Acls"])


def kafka_login(site, node, user, password):
    connection = site.enter_context(wire.Connection(node.listeners["sasl"], 30))
    return connection, schemas.log_in_with_scram(connection, user, password)["ErrorCode"]


def verify(site, stored):
    check_equal(acls(site), stored["acls"], "ACLs")
    errors = {topic: set() for topic in ("secured-allowed", "secured-denied", "revoked")}
    for node in site.nodes:
        connection, error = kafka_login(site, node, USER, PASSWORD)
        check_equal(error, 0, "the error code of a SCRAM login")
        for topic, found in errors.items():
            found.add(connection.produce(topic, 0, wire.record_batch([(None, b"x")]))[0])
    check_equal(errors.pop("secured-allowed") - {wire.NOT_LEADER_OR_FOLLOWER}, {0}, "the error codes of an allowed write")
    for topic, found in errors.items():
        check_equal(found, {TOPIC_AUTHORIZATION_FAILED}, f"the error codes of a write to {topic}")
    for login in [(USER, "replaced-password"), ("deleted", PASSWORD)]:
        check_equal(kafka_login(site, site.nodes[0], *login)[1], SASL_AUTHENTICATION_FAILED, f"the error code of the login {login}")
        site.mqtt(login=login, reason=BAD_LOGIN)

    channel = site.channel("/", USER, PASSWORD)
    site.publish("inbox", "for alice")
    check_equal(channel.get("inbox").body, b"for alice", "the message in an allowed queue")
    check_equal(amqp.refusal(channel.get, "classic").code, ACCESS_REFUSED, "the reply code for another queue")

    client = site.mqtt(login=(USER, PASSWORD))
    client.publish("users/alice/status", "here")
    client.send(client.codec.publish("users/bob/status", "here", 1))
    client.expect("PUBACK", reason=NOT_AUTHORIZED)


LOSSES = {
    "a user": lambda site: site.command(f"user delete {USER}"),
    "an ACL": lambda site: site.command("acl remove alice read --queue inbox"),
}
