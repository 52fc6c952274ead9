"""Reaches a bucket with `millrace doctor` in each supported way, and with the usual mistakes."""
import contextlib
import json

from .broker import Broker
from .buckets import SECRET
from .cloud_mocks import Mock, identity_services
from .network import OWN_IP
from .report import check

WORKS = "can be written"
PLATFORM = {"millrace.remote.credentials": "platform"}
# The token with which a workload proves its identity.
PROOF = f"{SECRET}-proof"


class Doctor:
    def __init__(self, home, authority):
        self.home, self.authority = home, authority

    def expect(self, expected, settings, **variables):
        """The broker gets no other variables, so that it finds none of this machine's credentials."""
        variables = {"SSL_CERT_FILE": self.authority.root, **variables}
        prefix = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        status, text = Broker(self.home / "doctor", settings, prefix=prefix).outcome("doctor")
        check(expected in text and SECRET not in text and status == (expected != WORKS), f"{expected}, with {variables}: {status}, {text}")

    def file(self, name, content):
        (self.home / name).write_text(content)
        return self.home / name

    @contextlib.contextmanager
    def identity_services(self):
        """Yields them over HTTP and over HTTPS."""
        with Mock(respond := identity_services(PROOF, SECRET)) as plain, Mock(respond, self.authority) as secured:
            yield plain, secured


def each_cause(doctor, s3):
    for settings, expected in [
        (s3.settings("d"), WORKS),
        (s3.settings("d", secret_access_key=SECRET + "x"), "SignatureDoesNotMatch"),
        (s3.settings("d", access_key_id="reader"), "AccessDenied"),
        (s3.settings("d", access_key_id=""), "no credentials"),
        (s3.settings("d", endpoint="http://127.0.0.1:1"), "Connection refused"),
        (s3.settings("d", secret=SECRET), "no option secret"),
        ({"millrace.remote.url": f"s3://writer:{SECRET}@acme"}, "without a user"),
        ({"millrace.remote.url": "file:///dev/null/x"}, "Not a directory"),
    ]:
        doctor.expect(expected, settings)


def certificates(doctor, s3, https):
    other, none = doctor.authority.other_root, doctor.file("empty.pem", "")
    doctor.expect(WORKS, https.settings("d", unsigned_payload="true"))
    doctor.expect("add its CA", https.settings("d"), SSL_CERT_FILE=other)
    doctor.expect("install the package ca-certificates", https.settings("d"), SSL_CERT_FILE=none)
    doctor.expect(WORKS, s3.settings("d"), SSL_CERT_FILE=none)
    doctor.expect("does not use TLS", s3.settings("d", endpoint=s3.endpoint.replace("http", "https")))
    with Mock(https.respond, doctor.authority, "127.0.0.1") as misnamed:
        doctor.expect("not valid for name", s3.settings("d", endpoint=misnamed.url))


def amazon_credentials(doctor, s3):
    proof, wrong = doctor.file("proof", PROOF), doctor.file("wrong", SECRET + "-forged")
    with doctor.identity_services() as (plain, secured):
        def expect(expected, **variables):
            common = {"AWS_ENDPOINT_URL": s3.endpoint, "AWS_METADATA_ENDPOINT": plain.url, "AWS_PAGER": "less -R"}
            doctor.expect(expected, {"millrace.remote.url": "s3://acme/d", **PLATFORM}, **common | variables)

        web = {"AWS_ROLE_ARN": "arn:aws:iam::1:role/r", "AWS_ENDPOINT_URL_STS": secured.url}
        pod = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{plain.url}/pod"}
        expect(WORKS)
        expect(WORKS, AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="")
        expect(WORKS, AWS_ACCESS_KEY_ID="writer\n", AWS_SECRET_ACCESS_KEY=f"{SECRET}\n")
        expect("AccessDenied", AWS_ACCESS_KEY_ID="reader", AWS_SECRET_ACCESS_KEY=SECRET)
        expect(WORKS, **web, AWS_WEB_IDENTITY_TOKEN_FILE=proof)
        expect("InvalidIdentityToken", **web, AWS_WEB_IDENTITY_TOKEN_FILE=wrong)
        expect("/absent", **web, AWS_WEB_IDENTITY_TOKEN_FILE=doctor.home / "absent")
        expect(WORKS, **pod, AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=proof)
        expect("InvalidIdentityToken", **pod, AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=wrong)
        expect("AWS_ENDPOINT_URL must be", AWS_ENDPOINT_URL="minio:9000")
        # An option overrides the variable, and static credentials ignore the variables.
        doctor.expect(WORKS, s3.settings("d") | PLATFORM, AWS_ACCESS_KEY_ID="reader", AWS_METADATA_ENDPOINT=plain.url)
        doctor.expect("no credentials", s3.settings("d", access_key_id=""), AWS_ACCESS_KEY_ID="writer", AWS_METADATA_ENDPOINT=plain.url)
        doctor.expect(WORKS, s3.settings("d") | PLATFORM, AWS_ENDPOINT_URL_S3=plain.url, AWS_SESSION_TOKEN="stray", AWS_METADATA_ENDPOINT=plain.url)
    with Mock(identity_services(PROOF, SECRET, f"{SECRET}-session")) as instance, Mock(repeat_token) as talkative:
        keyless = s3.settings("d", endpoint=talkative.url, access_key_id="", secret_access_key="") | PLATFORM
        doctor.expect("the token [hidden] has expired", keyless, AWS_METADATA_ENDPOINT=instance.url)


def repeat_token(request):
    return 400, {}, f"the token {request.headers['x-amz-security-token']} has expired"


def proxies(doctor, s3, https):
    def limited(request):
        return (413, {}, "<html>Too large</html>") if len(request.body) > 1 << 20 else request.forward(s3.endpoint)

    def unconditional(request):
        return (200, {"ETag": "1"}, "") if "If-None-Match" in request.headers else request.forward(s3.endpoint)

    doctor.expect("check the proxy", https.settings("d", proxy_url="http://127.0.0.1:1"))
    doctor.expect("check the proxy", https.settings("d"), HTTPS_PROXY="http://127.0.0.1:1")
    doctor.expect(WORKS, https.settings("d"), HTTPS_PROXY="http://127.0.0.1:1", NO_PROXY=OWN_IP)
    for respond, expected in [
        (limited, "must accept requests of 8 MiB"),
        (unconditional, "If-None-Match"),
        (lambda _: (307, {"Location": s3.endpoint}, ""), "set the options region and endpoint"),
    ]:
        with Mock(respond) as proxy:
            doctor.expect(expected, s3.settings("d", endpoint=proxy.url))


def google_credentials(doctor, google):
    account, keyless = doctor.file("account.json", google.front.account()), google.settings("d", service_account_key="")
    stranger = json.dumps(json.loads(google.front.account()) | {"private_key": doctor.authority.other_key.read_text()})
    doctor.expect(WORKS, keyless | {"millrace.remote.option.service_account_path": account})
    doctor.expect("AuthenticationRequired", google.settings("d", service_account_key=stranger))
    doctor.expect("cannot be used", google.settings("d", service_account_key=SECRET))
    with doctor.identity_services() as (plain, _):
        metadata = {"GCE_METADATA_HOST": plain.address, "GCE_METADATA_IP": plain.address}
        doctor.expect(WORKS, keyless | PLATFORM, **metadata)
        doctor.expect(WORKS, keyless | PLATFORM, **metadata, GOOGLE_APPLICATION_CREDENTIALS=account)
        doctor.expect("AuthenticationRequired", keyless | PLATFORM, **metadata, SERVICE_ACCOUNT=doctor.file("stranger.json", stranger))


def azure_credentials(doctor, azure):
    keyless = azure.settings("d", account_key="")
    with doctor.identity_services() as (plain, secured):
        managed = {"IDENTITY_ENDPOINT": f"{plain.url}/managed"}
        client = {"AZURE_AUTHORITY_HOST": secured.url, "AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "c"}
        doctor.expect(WORKS, keyless | PLATFORM, **managed, IDENTITY_HEADER=PROOF)
        doctor.expect("InvalidIdentityToken", keyless | PLATFORM, **managed)
        doctor.expect(WORKS, keyless | PLATFORM, **managed, **client, AZURE_FEDERATED_TOKEN_FILE=doctor.file("proof", PROOF))
        doctor.expect(WORKS, azure.settings("d", account_key="", authority_host=secured.url, tenant_id="tenant", client_id="c", client_secret=PROOF))
