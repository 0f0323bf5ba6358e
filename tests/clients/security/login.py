"""One way to connect, and its settings for each family of clients.

Each library has a `login` program. For every line on stdin, which is `Login.line()`, it connects, produces `records`
records 100 ms apart with the topic's name as their value, and consumes one. It prints `read VALUE` or `error WHY`.
"""

import json
from dataclasses import asdict, dataclass
from urllib.parse import urlencode

KAFKA_SECURITY = "org.apache.kafka.common.security"
STORE_PASSWORD = "changeit"


@dataclass
class Login:
    bootstrap: str
    ca: str = ""  # a PEM file; empty without TLS
    certificate: str = ""  # a PEM file with the key
    mechanism: str = ""  # empty without SASL
    user: str = ""
    password: str = ""  # for OAUTHBEARER the token, or with `token_url` the client secret
    token_url: str = ""  # the library fetches its own token
    variant: str = ""  # "delegation" for a delegation token, "v0" for that version of SaslHandshake
    records: int = 1

    def common(self) -> dict[str, str]:
        protocol = ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")
        return {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": protocol,
            "sasl.mechanism": self.mechanism,
            "sasl.oauthbearer.token.endpoint.url": self.token_url,
        }

    def librdkafka(self) -> dict[str, str]:
        config = self.common() | {"ssl.ca.location": self.ca}
        config |= {"ssl.certificate.location": self.certificate, "ssl.key.location": self.certificate}
        if self.token_url:
            oidc = {"method": "oidc", "client.id": self.user, "client.secret": self.password}
            config |= {f"sasl.oauthbearer.{name}": value for name, value in oidc.items()}
        elif self.mechanism != "OAUTHBEARER":
            config |= {"sasl.username": self.user, "sasl.password": self.password}
        return {name: value for name, value in config.items() if value}

    def java(self) -> str:
        """A properties file. It uses PKCS12, because Kafka 2.1 does not read PEM."""
        config = self.common()
        for store, pem in {"truststore": self.ca, "keystore": self.certificate}.items():
            values = {"type": "PKCS12", "location": f"{pem}.p12", "password": STORE_PASSWORD}
            config |= {f"ssl.{store}.{name}": value for name, value in values.items() if pem}
        options = f'username="{self.user}" password="{self.password}"'
        if self.variant == "delegation":
            options += " tokenauth=true"
        if self.token_url:
            options = f'clientId="{self.user}" clientSecret="{self.password}"'
            # The default class needs jose4j, on which kafka-clients does not depend.
            config["sasl.oauthbearer.jwt.validator.class"] = f"{KAFKA_SECURITY}.oauthbearer.ClientJwtValidator"
        if self.mechanism == "OAUTHBEARER":
            own = f"{KAFKA_SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler"
            config["sasl.login.callback.handler.class"] = own if self.token_url else "Login$GivenToken"
        if self.mechanism:
            kind = {"PLAIN": "Plain", "OAUTHBEARER": "OAuthBearer"}.get(self.mechanism, "Scram")
            config["sasl.jaas.config"] = f"{KAFKA_SECURITY}.{kind.lower()}.{kind}LoginModule required {options};"
        return "".join(f"{name}={value}\n" for name, value in config.items() if value)

    def line(self, topic: str) -> str:
        derived = {"topic": topic, "librdkafka": json.dumps(self.librdkafka()), "java": self.java()}
        return urlencode(asdict(self) | derived)
