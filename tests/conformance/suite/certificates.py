"""Certificates as OpenSSL and keytool make them, each with what Apache Kafka does with it."""
import dataclasses
import pathlib
from concurrent.futures import ThreadPoolExecutor

from .secured import run

PASSWORD = "store-s3cret"
P256, P384, P521 = (f"ec -pkeyopt ec_paramgen_curve:P-{bits}" for bits in (256, 384, 521))
LEAF, CA = "basicConstraints=CA:FALSE", "basicConstraints=critical,CA:TRUE"
ADDRESS = "subjectAltName=IP:127.0.0.1"
ONLY_IN = {"sha224": "TLSv1_2"}


@dataclasses.dataclass
class Case:
    name: str
    # The key, the certificate and the issuers that are sent with it.
    file: pathlib.Path
    # A part of the reason in Millrace's log, or None if the certificate is accepted.
    refusal: str | None
    # Millrace refuses it on purpose.
    kafka_accepts: bool = False
    # The only version of TLS in which both accept it.
    version: str | None = None


class Workshop:
    """Makes the files in `home`. `trusted` lists the certificates of the trust store."""

    def __init__(self, home):
        self.home, self.trusted, self.cases = home, [], []

    def path(self, name, suffix):
        return self.home / f"{name.replace(' ', '-')}.{suffix}"

    def issue(self, name, ca=None, extensions=LEAF, key=P256, options="", subject=None):
        """Without `ca` it signs itself. Without `extensions` it has version 1, or from OpenSSL 3.2 on only key identifiers."""
        key_file, request, extension_file = (self.path(name, it) for it in ("key", "csr", "ext"))
        run("openssl", "req", "-utf8", "-multivalue-rdn", "-newkey", *key.split(), "-nodes", "-subj", subject or f"/CN={name}", "-keyout", key_file, "-out", request)
        extension_file.write_text(extensions.replace("; ", "\n"))
        signer = ["-CA", self.path(ca, "crt"), "-CAkey", self.path(ca, "key")] if ca else ["-signkey", key_file]
        serial = [] if "-set_serial" in options else ["-set_serial", 7]
        run("openssl", "x509", "-req", "-in", request, *signer, *serial, "-out", self.path(name, "crt"),
            *(["-extfile", extension_file] if extensions else []), *options.split())
        return name

    def root(self, name, extensions=CA, **options):
        self.trusted.append(self.issue(name, None, extensions, **options))
        return name

    def pem(self, name, *issuers):
        parts = [self.path(name, "key"), *(self.path(it, "crt") for it in (name, *issuers))]
        self.path(name, "pem").write_text("".join(part.read_text() for part in parts))
        return self.path(name, "pem")

    def case(self, name, ca, refusal=None, *, sent=(), kafka_accepts=False, version=None, **options):
        self.cases.append(Case(name, self.pem(self.issue(name, ca, **options), *sent), refusal, kafka_accepts, version))

    def below(self, name, extensions, refusal=None, ca="rsa", ca_options="", **options):
        """A certificate of an intermediate CA with these extensions."""
        issuer = self.issue(f"{name} CA", ca, extensions, options=ca_options)
        self.case(name, issuer, refusal, sent=[issuer], **options)

    def keytool(self, name, generate, sign=()):
        """Returns a PKCS12 store whose certificate keytool has signed with the key of the CA `keytool`."""
        store, ca_store = self.path(name, "p12"), self.path("keytool", "p12")

        def tool(store, *arguments):
            run("keytool", "-J-XX:TieredStopAtLevel=1", "-noprompt", "-keystore", store, "-storepass", PASSWORD, "-alias", "own", *arguments)
        tool(store, "-genkeypair", "-dname", f"CN={name}, OU=Unknown, O=Unknown", *generate)
        if store == ca_store:
            tool(store, "-exportcert", "-rfc", "-file", self.path(name, "crt"))
            self.trusted.append(name)
            return store
        tool(store, "-certreq", "-file", self.path(name, "csr"))
        tool(ca_store, "-gencert", "-rfc", "-infile", self.path(name, "csr"), "-outfile", self.path(name, "crt"), *sign)
        run("openssl", "pkcs12", "-in", store, "-passin", f"pass:{PASSWORD}", "-nocerts", "-nodes", "-out", self.path(name, "key"))
        return store

    def keytool_case(self, name, generate, sign=(), refusal=None):
        self.keytool(name, generate, sign)
        self.cases.append(Case(name, self.pem(name), refusal))

    def trust_store(self):
        (self.home / "trusted.pem").write_text("".join(self.path(name, "crt").read_text() for name in self.trusted))
        return self.home / "trusted.pem"


def keys_and_signatures(shop):
    shop.case("version 1", "rsa", extensions="", key="rsa:2048")
    for name, key in [("RSA 1024", "rsa:1024"), ("RSA 3072", "rsa:3072"), ("RSA-PSS", "rsa-pss -pkeyopt rsa_keygen_bits:2048"), ("P-256", P256),
                      ("P-384", P384), ("P-521", P521), ("Ed25519", "ed25519"), ("Ed448", "ed448")]:
        # OpenSSL 3.0 presents no Ed448 certificate, and rustls asks for no RSA-PSS key in TLS 1.2.
        if name != "Ed448":
            shop.case(f"{name} key", "rsa", key=key, version="TLSv1_3" if name == "RSA-PSS" else None)
        shop.case(f"CA with {name}", shop.root(f"{name} root", key=key))
    for digest in ("sha224", "sha384", "sha512"):
        shop.case(f"RSA with {digest}", "rsa", options=f"-{digest}", version=ONLY_IN.get(digest))
    for ca, digest in [("P-256", "sha224"), ("P-256", "sha512"), ("P-384", "sha512"), ("P-521", "sha512")]:
        shop.case(f"{ca} with {digest}", f"{ca} root", options=f"-{digest}", version=ONLY_IN.get(digest))
    for salt in ("digest", "max"):
        shop.case(f"PSS with the salt {salt}", "rsa", options=f"-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:{salt}")
    shop.case("SHA-1", "rsa", "signed with SHA-1", options="-sha1", kafka_accepts=True)
    for digest in ("md5", "sha3-256"):
        shop.case(digest.upper(), "rsa", "unsupported algorithm", options=f"-{digest}")
    shop.case("CA with RSA 512", shop.root("short root", key="rsa:512"), "too short")


def extensions_and_names(shop):
    for name, extensions, refusal in [
        ("marked as a CA", CA, None),
        ("clientAuth", "extendedKeyUsage=critical,clientAuth", None),
        ("any purpose", "extendedKeyUsage=anyExtendedKeyUsage", None),
        ("serverAuth only", "extendedKeyUsage=serverAuth", "lacks clientAuth"),
        ("for signing", "keyUsage=critical,digitalSignature,nonRepudiation", None),
        ("for encryption only", "keyUsage=keyEncipherment", "lacks digitalSignature"),
        ("Netscape client", "nsCertType=client,email", None),
        ("Netscape server", "nsCertType=server", "excludes clients"),
        ("critical policy", "certificatePolicies=critical,1.2.3.4", None),
        ("critical names", "subjectAltName=critical,email:a@example.com,URI:spiffe://example/a,otherName:1.3.6.1.4.1.311.20.2.3;UTF8:a", None),
        ("unknown extension", "1.2.3.4=ASN1:NULL", None),
        ("unknown critical extension", "1.2.3.4=critical,ASN1:NULL", "unknown critical extension"),
    ]:
        shop.case(name, "rsa", refusal, extensions=extensions)
    shop.case("rich subject", "rsa", subject="/DC=com/O=Müller, Söhne/OU=a+UID=7/CN=Zoë/emailAddress=zoe@example.com")
    for name, serial in [("zero", "0"), ("negative", "-5"), ("long", "0x" + "7f" * 24)]:
        shop.case(f"{name} serial number", "rsa", options=f"-set_serial {serial}")
    shop.case("valid beyond 2050", "rsa", options="-days 20000")
    shop.case("expired", "rsa", "has expired", options="-days -1")


def chains(shop):
    signing = f"{CA}; keyUsage=critical,keyCertSign,cRLSign"
    shop.below("intermediate", signing)
    shop.below("intermediate without a key usage", CA)
    shop.below("intermediate for servers", f"{CA}; extendedKeyUsage=serverAuth")
    shop.below("intermediate that may not sign", f"{CA}; keyUsage=digitalSignature", "lacks keyCertSign")
    shop.below("intermediate that is no CA", LEAF, "not marked as a CA")
    shop.below("intermediate of version 1", "", "not marked as a CA")
    shop.below("expired intermediate", CA, "has expired", ca_options="-days -1")
    shop.case("missing intermediate", "intermediate CA", "does not lead to a CA")
    last = shop.issue("last", "rsa", f"{CA},pathlen:0")
    lower = shop.issue("lower", "intermediate CA", CA)
    shop.case("two intermediates and the root", lower, sent=[lower, "intermediate CA", "rsa"])
    shop.case("chain out of order", lower, sent=["rsa", "intermediate CA", last, lower])
    shop.case("path too long", shop.issue("too low", last, CA), "more CAs above it", sent=["too low", last])
    domain = f"{CA}; nameConstraints=critical,permitted;DNS:example.com,permitted;email:.example.com"
    shop.below("permitted name", domain)
    shop.case("permitted DNS name", "permitted name CA", sent=["permitted name CA"], extensions="subjectAltName=DNS:a.example.com")
    shop.case("foreign DNS name", "permitted name CA", "name constraints", sent=["permitted name CA"], extensions="subjectAltName=DNS:a.example.org")
    company = f"{CA}; nameConstraints=critical,permitted;dirName:company; [company]; O=Example"
    shop.below("permitted subject", company, subject="/O=Example/CN=permitted subject")
    shop.case("foreign subject", "permitted subject CA", "name constraints", sent=["permitted subject CA"])


def trust_stores(shop):
    shop.case("root of version 1", shop.root("old root", ""), extensions="")
    shop.case("expired root", shop.root("late root", options="-days -1"))
    shop.case("root that signs itself with SHA-1", shop.root("SHA-1 root", key="rsa:2048", options="-sha1"))
    shop.issue("stranger", None, CA)
    shop.trusted.append(shop.issue("trusted intermediate", "stranger", CA))
    shop.case("trusted intermediate alone", "trusted intermediate")
    shop.case("unknown CA", "stranger", "does not lead to a CA", sent=["stranger"])
    shop.case("CA with the name of a trusted one", shop.issue("impostor", None, CA, subject="/CN=rsa"), "was not signed with the key of")
    shop.case("self-signed", None, "does not lead to a CA")
    for name, options in [("trusted itself", ""), ("trusted itself and expired", "-days -1")]:
        shop.case(name, None, options=options)
        shop.trusted.append(name)
    shop.case("signed by a trusted client", "trusted itself", "does not lead to a CA", sent=["trusted itself"])


def by_keytool(shop):
    shop.keytool("keytool", ["-keyalg", "EC", "-groupname", "secp384r1", "-ext", "bc:c"])
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda it: shop.keytool_case(*it), [
            ("keytool RSA", ["-keyalg", "RSA"]),
            ("keytool P-521", ["-keyalg", "EC", "-groupname", "secp521r1"], ["-sigalg", "SHA512withECDSA", "-ext", ADDRESS.replace("subjectAltName", "SAN")]),
            ("keytool not valid yet", ["-keyalg", "EC"], ["-startdate", "+2d"], "is not valid yet"),
        ]))


def make(home):
    shop = Workshop(home)
    shop.root("rsa", key="rsa:2048")
    shop.pem(shop.issue("broker", "rsa", ADDRESS))
    for part in (keys_and_signatures, extensions_and_names, chains, trust_stores, by_keytool):
        part(shop)
    return shop
