"""The cluster of COMBINED=1, which has TLS, ACLs, two log directories and a bucket at once.

`combined.py prepare FOLDER` creates the clients' user, and writes its login to FOLDER.
`combined.py check` runs after the clients, and shows that they have used each feature.
"""

import json
import os
import secrets
import sys
from pathlib import Path
from typing import Any

from checks import BOOTSTRAP, check, expect, wait_for
from confluent import admin, produce_all, read_all
from confluent_kafka.admin import (
    AclBinding,
    ConfigResource,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from exactly_once import cluster
from exactly_once.program import PATIENCE
from kafka.protocol.admin import DescribeLogDirsRequest
from security.fixture import ROOKERY, complete, create_truststore, run
from security.login import Login

NODES = [1, 2, 3]
USER = "clients"
FORBIDDEN = "forbidden"
OFFLOADED = "offloaded"
VALUES = [str(n).encode() for n in range(100)]
# Everything that the checks do, but neither All nor ClusterAction.
GRANTS = {
    ("TOPIC", "*"): ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "ALTER_CONFIGS"],
    ("GROUP", "*"): ["READ", "DELETE", "ALTER_CONFIGS"],
    ("TRANSACTIONAL_ID", "*"): ["WRITE"],
    ("BROKER", "kafka-cluster"): ["ALTER", "ALTER_CONFIGS"],
}


def prepare(folder: Path) -> None:
    """Runs with the admin's login."""
    ca = f"{os.environ['CLUSTER_DIR']}/security/ca.pem"
    login = Login("", ca, mechanism="SCRAM-SHA-256", user=USER, password=secrets.token_hex(16))
    info = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
    complete(admin.alter_user_scram_credentials([UserScramCredentialUpsertion(USER, info, login.password.encode())]))
    rules = [(*resource, operation, "ALLOW") for resource, operations in GRANTS.items() for operation in operations]
    rules.append(("TOPIC", FORBIDDEN, "WRITE", "DENY"))
    acls = [AclBinding(kind, name, "LITERAL", f"User:{USER}", "*", *rule) for kind, name, *rule in rules]
    complete(admin.create_acls(acls))
    cluster.create(FORBIDDEN, 1)
    cluster.create(OFFLOADED, 1)
    # Once all replicas have these records, every broker also knows the user and its ACLs.
    errors = produce_all({"enable.idempotence": True}, [(OFFLOADED, {"value": value}) for value in VALUES])
    expect(not errors, errors)

    create_truststore(ca)
    (folder / "java.properties").write_text(login.java())
    (folder / "librdkafka.properties").write_text("".join(f"{k}={v}\n" for k, v in login.librdkafka().items()))


def only_tls() -> None:
    for node in NODES:
        [configs] = complete(admin.describe_configs([ConfigResource("BROKER", str(node))]))
        listeners = configs["listeners"].value
        expect(listeners == f"SASL_SSL://{BOOTSTRAP.split(',')[node - 1]}", f"node {node} listens on {listeners}")


def acls_apply() -> None:
    """No ACL would restrict a super user."""
    errors = produce_all({}, [(FORBIDDEN, {"value": b"x"})])
    expect(errors == ["TOPIC_AUTHORIZATION_FAILED"], f"writing despite a Deny: {errors}")


def both_directories() -> None:
    with cluster.raw_client() as raw:
        for node in NODES:
            directories = raw.ask(DescribeLogDirsRequest(topics=None), node).results
            expect(len(directories) == 2, f"node {node} has {len(directories)} log directories")
            for directory in directories:
                names = {topic.name for topic in directory.topics if not topic.name.startswith("__")}
                expect(directory.error_code == 0 and names, f"node {node} has no client's replica in {directory}")


def tiering(*arguments: str) -> dict[str, Any]:
    url = f"https://127.0.0.1:{os.environ['HTTP_PORT']}"
    return json.loads(run(ROOKERY, "tiering", *arguments, "--http", url, "--output", "json"))


def all_uploaded() -> None:
    point = tiering("flush")
    expect(point["incomplete"] == 0, f"the restore point is incomplete: {point}")
    status = tiering("status")
    expect(not status["untiered_topics"], f"not tiered: {status['untiered_topics']}")
    usage = status["usage"]
    print(f"{usage['partitions']} partitions have {usage['remote_bytes']} bytes in the bucket", flush=True)


def reads_bucket() -> None:
    def is_offloaded() -> bool:
        return [p["local_start"] for p in tiering("status", OFFLOADED)["partitions"]] == [len(VALUES)]

    wait_for(PATIENCE, "the records leave the disks", is_offloaded)
    found = [message.value() for message in read_all(OFFLOADED, [0])[0]]
    expect(found == VALUES, f"read {found}")


if sys.argv[1] == "prepare":
    prepare(Path(sys.argv[2]))
else:
    check("only-tls", only_tls)
    check("acls-apply", acls_apply)
    check("both-directories", both_directories)
    check("all-uploaded", all_uploaded)
    check("reads-bucket", reads_bucket)
