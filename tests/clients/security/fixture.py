"""A secured node with one listener of each kind, and an OpenID Connect provider. Both listen on loopback."""

import base64
import json
import os
import secrets
import socket
import ssl
import struct
import subprocess
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from checks import expect, wait_for
from confluent_kafka import admin

from .login import STORE_PASSWORD, Login

CLIENTS = Path(__file__).parent.parent
ROOKERY = os.environ["ROOKERY"]
USER = "alice"
AUDIENCE = "urn:rookery"
LISTENERS = {"SASL_SSL": "SASL_SSL", "CLEAR": "SASL_PLAINTEXT", "REAUTH": "SASL_SSL", "TLS": "SSL", "MTLS": "SSL"}
RUNTIME_MISSING = 3


def run(*command: str | Path) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    expect(result.returncode == 0, result.stdout + result.stderr)
    return result.stdout


def complete(futures: dict[Any, Any]) -> list[Any]:
    return [future.result(60) for future in futures.values()]


def create_truststore(ca: str) -> None:
    store = ["-keystore", f"{ca}.p12", "-storepass", STORE_PASSWORD]
    # With the default counts, every new Java client spends about 50 ms on opening the store.
    iterations = [f"-J-Dkeystore.pkcs12.{kind}IterationCount=1" for kind in ("mac", "certPbe")]
    run("keytool", "-J-XX:TieredStopAtLevel=1", *iterations, "-importcert", "-noprompt", "-file", ca, *store)


class Fixture:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        # `run` keeps files named */NUMBER/log after a failure.
        self.folder = Path(tempfile.mkdtemp(prefix="security-", dir=os.environ["SCRATCH"])) / "1"
        self.folder.mkdir()
        self.keys = self.folder / "keys"
        run(ROOKERY, "security", "init", self.keys)
        run(ROOKERY, "security", "certificate", self.keys, USER)
        self.ca = str(self.keys / "ca.pem")
        self.certificate = str(self.keys / f"{USER}.pem")
        self.admin_password = (self.keys / "admin.password").read_text().strip()
        self.secrets = [self.admin_password, (self.keys / "cluster.secret").read_text().split()[-1]]
        self.secrets.append((self.keys / "node.pem").read_text().split("PRIVATE KEY-----")[1].split()[0])
        self.password = self.new_secret()
        # Within the ports that `run` has reserved.
        first = int(os.environ["KAFKA_PORT"]) + 140
        self.ports = {name: first + index for index, name in enumerate([*LISTENERS, "peer", "http"])}
        self.token_url = ""
        self.start_node(self.start_provider())
        self.admin = admin.AdminClient(self.admin_login().librdkafka() | {"log_level": 0})

    def new_secret(self) -> str:
        self.secrets.append(secrets.token_hex(16))
        return self.secrets[-1]

    def address(self, listener: str) -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def login(self, mechanism: str, user: str, password: str, **more: Any) -> Login:
        return Login(self.address("SASL_SSL"), self.ca, mechanism=mechanism, user=user, password=password, **more)

    def admin_login(self) -> Login:
        return self.login("SCRAM-SHA-512", "admin", self.admin_password)

    def spawn(self, command: list[Any], **options: Any) -> subprocess.Popen[str]:
        process = self.stack.enter_context(subprocess.Popen(command, text=True, **options))
        self.stack.callback(process.kill)
        return process

    def start_provider(self) -> dict[str, str]:
        """Returns the node's settings for it. The node loads its keys over HTTPS, with a private CA."""
        setup = subprocess.run([CLIENTS / "setup", "oidc"], capture_output=True, text=True, check=False)
        if setup.returncode == RUNTIME_MISSING:
            print("skips OAUTHBEARER:", setup.stderr.strip(), flush=True)
            return {}
        expect(setup.returncode == 0, setup.stderr)
        command = ["node", CLIENTS / "node/oidc/server.js", self.keys / "node.pem", USER, self.password]
        environment = os.environ | {"NODE_PATH": f"{setup.stdout.strip()}/node_modules"}
        output = self.spawn(command, env=environment, stdout=subprocess.PIPE).stdout
        issuer, https = next(line for line in output if line.startswith("http")).split()
        self.token_url = f"{issuer}/token"
        module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
        oauth = {
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": f"{https}/jwks",
            "sasl.oauthbearer.expected.issuer": issuer,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
            "oauthbearer.sasl.jaas.config": f'{module} ssl.truststore.location="{self.ca}";',
        }
        return {scope + name: value for scope in ("listener.name.sasl_ssl.", "http.") for name, value in oauth.items()}

    def start_node(self, settings: dict[str, str]) -> None:
        settings |= {
            "listeners": ",".join(f"{name}://{self.address(name)}" for name in LISTENERS),
            "listener.security.protocol.map": ",".join(f"{name}:{kind}" for name, kind in LISTENERS.items()),
            "listener.name.mtls.ssl.client.auth": "required",
            "listener.name.reauth.connections.max.reauth.ms": "2000",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "delegation.token.secret.key": self.new_secret(),
            "log.level": "info,rookery=trace",
            "group.initial.rebalance.delay.ms": "0",
        }
        command = [ROOKERY, "server", "--config", self.keys / "server.properties", "--data-dir", self.folder / "data"]
        command += ["--peer", self.address("peer"), "--http", self.address("http")]
        command += [f"--set={name}={value}" for name, value in settings.items()]
        with (self.folder / "log").open("w") as log:
            node = self.spawn(command, stdout=log, stderr=log)

        def is_ready() -> bool:
            expect(node.poll() is None, self.log()[-500:])
            try:
                return bool(self.get("/health/ready") and self.get("/v3/clusters"))
            except OSError:
                return False

        wait_for(60, "the node and its first admin", is_ready)

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def http(self, url: str, authorization: str, body: bytes | None = None) -> str:
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        with opener.open(urllib.request.Request(url, body, {"Authorization": authorization}), timeout=30) as response:
            return response.read().decode()

    def basic(self, user: str, password: str) -> str:
        self.secrets.append(base64.b64encode(f"{user}:{password}".encode()).decode())
        return f"Basic {self.secrets[-1]}"

    def get(self, path: str, authorization: str = "") -> str:
        authorization = authorization or self.basic("admin", self.admin_password)
        return self.http(f"https://{self.address('http')}{path}", authorization)

    def bearer_token(self, audience: str = AUDIENCE) -> str:
        form = f"grant_type=client_credentials&resource={audience}".encode()
        token = json.loads(self.http(self.token_url, self.basic(USER, self.password), form))["access_token"]
        self.secrets.append(token.split(".")[2])
        return token

    def delegation_token(self) -> tuple[str, str]:
        """The id and the HMAC of a token of `USER`. No Python library has CreateDelegationToken."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.certificate)
        tcp = socket.create_connection(("127.0.0.1", self.ports["MTLS"]), 30)
        with context.wrap_socket(tcp, server_hostname="127.0.0.1") as tls, tls.makefile("rb") as stream:
            request = struct.pack(">hhihiq", 38, 1, 0, 0, 0, -1)
            tls.sendall(struct.pack(">i", len(request)) + request)
            response = stream.read(struct.unpack(">i", stream.read(4))[0])
        token_id, hmac = struct.unpack(">22s4x64s4x", response[-94:])
        self.secrets.append(base64.b64encode(hmac).decode())
        return token_id.decode(), self.secrets[-1]

    def create_user(self) -> None:
        """`USER` may use all topics and groups, and an anonymous client only those named `tls`."""
        for mechanism in (admin.ScramMechanism.SCRAM_SHA_256, admin.ScramMechanism.SCRAM_SHA_512):
            info = admin.ScramCredentialInfo(mechanism, 4096)
            upsertion = admin.UserScramCredentialUpsertion(USER, info, self.password.encode())
            complete(self.admin.alter_user_scram_credentials([upsertion]))
        acls = [
            admin.AclBinding(kind, name, "LITERAL", f"User:{user}", "*", "ALL", "ALLOW")
            for user, name in {USER: "*", "ANONYMOUS": "tls"}.items()
            for kind in ("TOPIC", "GROUP")
        ]
        complete(self.admin.create_acls(acls))

    def create_topics(self, *names: str) -> None:
        complete(self.admin.create_topics([admin.NewTopic(name, 1, 1) for name in names]))

    def create_java_stores(self) -> None:
        pem = self.certificate
        run("openssl", "pkcs12", "-export", "-in", pem, "-out", f"{pem}.p12", "-passout", f"pass:{STORE_PASSWORD}")
        create_truststore(self.ca)
