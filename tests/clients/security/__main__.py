"""TLS and SASL with one client, on a node of its own. Usage: python -m security CLIENT [LOGIN_PROGRAM...]"""

import json
import signal
import sys
from contextlib import ExitStack
from urllib.error import HTTPError

from checks import Failure, check, expect
from confluent_kafka.admin import ConfigResource

from . import libraries, tools
from .fixture import Fixture, complete

REPORTS = ["health", "events", "audit", "why/brokers/1", "why/partitions/tls/0"]


def http_bearer(f: Fixture) -> None:
    topics = f"/v3/clusters/{json.loads(f.get('/v3/clusters'))['data'][0]['cluster_id']}/topics"
    expect("mutual-tls" in f.get(topics, f"Bearer {f.bearer_token()}"), "the token lacks the rights of its subject")
    try:
        f.get(topics, f"Bearer {f.bearer_token('urn:other')}")
    except HTTPError as error:
        expect(error.code == 401, error)
    else:
        raise Failure("a token for another audience was accepted")


def no_secrets(f: Fixture) -> None:
    places = {path: f.get(f"/admin/v1/{path}") for path in REPORTS} | {"metrics": f.get("/metrics")}
    [configs] = complete(f.admin.describe_configs([ConfigResource("BROKER", "1")]))
    entries = [entry for config in configs.values() for entry in (config, *config.synonyms.values())]
    places |= {"DescribeConfigs": str([entry.value for entry in entries]), "log": f.log()}
    for path in (f.folder / "data").rglob("*"):
        if path.is_file():
            places[str(path)] = path.read_bytes().rstrip(b"\0").decode("latin-1")
    expect("request completed" in places["log"], "the log is not at its most detailed level")
    leaks = [(place, secret) for place, text in places.items() for secret in set(f.secrets) if secret in text]
    expect(not leaks, leaks)


def main(client: str, *program: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        f = Fixture(stack)
        if client in ("java", "java-2.1", "tools"):
            f.create_java_stores()
        if client == "tools":
            tools.run(f)
        else:
            libraries.run(f, client, list(program))
        if client == "confluent" and f.token_url:
            check("http-bearer", http_bearer, f)
        check("no-secrets", no_secrets, f)


main(*sys.argv[1:])
