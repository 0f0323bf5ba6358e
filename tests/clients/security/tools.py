"""Kafka's tools for users, ACLs, quotas and delegation tokens. Each check builds on the previous one."""

import re

from checks import Failure, check, expect

from . import fixture
from .fixture import CLIENTS, ROOKERY, USER, Fixture
from .login import Login

TOPIC = "tls"


def properties(f: Fixture, login: Login) -> str:
    path = f.folder / "tool.properties"
    path.write_text(login.java())
    return str(path)


def tool(f: Fixture, command: str, expected: str = "") -> re.Match[str]:
    """Runs a tool as the admin, and searches its output for the pattern `expected`."""
    connection = ["--bootstrap-server", f.address("SASL_SSL"), "--command-config", properties(f, f.admin_login())]
    output = fixture.run(CLIENTS / "kafka-tool", *command.split(), *connection)
    found = re.search(expected, output)
    expect(found, f"no {expected!r} in {output!r}")
    return found


def access(f: Fixture, login: Login | None = None) -> str:
    """What `login`, by default the user, gets from `rookery topic list`: refused, hidden or visible."""
    config = properties(f, login or f.login("SCRAM-SHA-256", USER, f.password))
    try:
        return "visible" if TOPIC in fixture.run(ROOKERY, "topic", "list", "--command-config", config) else "hidden"
    except Failure as failure:
        expect("authentication failed" in str(failure).lower(), failure)
        return "refused"


def create_user(f: Fixture) -> None:
    tool(f, f"configs --user {USER} --alter --add-config SCRAM-SHA-256=[iterations=8192,password={f.password}]")
    tool(f, "configs --entity-type users --describe", f"'{USER}' are SCRAM-SHA-256=iterations=8192")
    expect(access(f) == "hidden", "the new user cannot log in, or sees the topic")


def add_acls(f: Fixture) -> None:
    tool(f, f"acls --add --allow-principal User:{USER} --producer --topic t --resource-pattern-type prefixed")
    tool(f, f"acls --list --topic {TOPIC} --resource-pattern-type match", f"User:{USER}, host=., operation=WRITE")
    expect(access(f) == "visible", "the ACL has no effect")


def delegation_tokens(f: Fixture) -> None:
    principals = f"--owner-principal User:{USER} --renewer-principal User:admin"
    created = tool(f, f"delegation-tokens --create --max-life-time-period -1 {principals}", r"(\S{22}) +(\S{86}==)")
    token_id, hmac = created.groups()
    f.secrets.append(hmac)
    holder = f.login("SCRAM-SHA-256", token_id, hmac, variant="delegation")
    expect(access(f, holder) == "visible", "the token lacks the rights of its owner")
    # Without an owner the tool sends an empty list, which selects no token in Kafka either.
    tool(f, f"delegation-tokens --describe --owner-principal User:{USER}", f"{token_id} .* User:{USER} +User:admin")
    tool(f, f"delegation-tokens --renew --renew-time-period 600000 --hmac {hmac}", "New expiry date")
    tool(f, f"delegation-tokens --expire --expiry-time-period -1 --hmac {hmac}")
    expect(access(f, holder) == "refused", "the expired token still works")


def quotas(f: Fixture) -> None:
    for entity, quota in {
        f"--user {USER} --client-defaults": "producer_byte_rate=100000",
        "--ip 127.0.0.1": "connection_creation_rate=500",
    }.items():
        tool(f, f"configs {entity} --alter --add-config {quota}")
        tool(f, f"configs {entity} --describe", quota)


def remove_acls(f: Fixture) -> None:
    tool(f, "acls --remove --force --topic t --resource-pattern-type prefixed")
    expect(access(f) == "hidden", "the removed ACL still applies")


def delete_user(f: Fixture) -> None:
    tool(f, f"configs --user {USER} --alter --delete-config SCRAM-SHA-256")
    expect(access(f) == "refused", "the deleted user can log in")


def run(f: Fixture) -> None:
    f.create_topics(TOPIC)
    check("scram-create", create_user, f)
    check("acls-add", add_acls, f)
    check("delegation-tokens", delegation_tokens, f)
    check("quotas", quotas, f)
    check("acls-remove", remove_acls, f)
    check("scram-delete", delete_user, f)
