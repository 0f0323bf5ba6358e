"""Every way in which a library can connect."""

import re
import select
import subprocess
from dataclasses import replace

from checks import check, expect

from .fixture import USER, Fixture
from .login import Login

WITHOUT_OAUTHBEARER = {"kcat", "kafka-go"}
WITHOUT_REAUTHENTICATION = {"kcat", "kafka-go", "aiokafka", "java-2.1"}
WITH_OIDC = {"confluent", "java"}
WITH_DELEGATION_TOKENS = {"java", "java-2.1", "franz"}
# The reason that the node logs for each login that must fail.
REFUSALS = {"wrong-password": "wrong password", "wrong-audience": "another audience", "forged": "invalid signature"}


def logins(f: Fixture, client: str) -> dict[str, Login]:
    plain = f.login("PLAIN", USER, f.password)
    scram = f.login("SCRAM-SHA-256", USER, f.password)
    cases = {
        "tls": Login(f.address("TLS"), f.ca),
        "mutual-tls": Login(f.address("MTLS"), f.ca, f.certificate),
        "plain": plain,
        "scram-sha-256": scram,
        "scram-sha-512": replace(scram, mechanism="SCRAM-SHA-512"),
        "sasl-without-tls": replace(scram, bootstrap=f.address("CLEAR"), ca=""),
        "wrong-password": replace(plain, password=f.new_secret()),
    }
    if client not in WITHOUT_REAUTHENTICATION:
        cases["reauthentication"] = replace(scram, bootstrap=f.address("REAUTH"), records=30)
    if client in WITH_DELEGATION_TOKENS:
        cases["delegation-token"] = f.login("SCRAM-SHA-512", *f.delegation_token(), variant="delegation")
    if client == "sarama":
        cases |= {"plain-v0": replace(plain, variant="v0"), "scram-v0": replace(scram, variant="v0")}
    if f.token_url and client not in WITHOUT_OAUTHBEARER:
        valid = f.bearer_token()
        foreign = f.bearer_token("urn:other")
        forged = ".".join(valid.split(".")[:2] + foreign.split(".")[2:])
        tokens = {"oauthbearer": valid, "wrong-audience": foreign, "forged": forged}
        cases |= {name: f.login("OAUTHBEARER", USER, token) for name, token in tokens.items()}
    if f.token_url and client in WITH_OIDC:
        cases["oidc"] = f.login("OAUTHBEARER", USER, f.password, token_url=f.token_url)
    return cases


def attempt(f: Fixture, program: subprocess.Popen[str], name: str, login: Login) -> None:
    print(login.line(name), file=program.stdin, flush=True)
    if not select.select([program.stdout], [], [], 60)[0]:
        program.kill()
    result = program.stdout.readline().strip() or "the program has ended or timed out"
    if name in REFUSALS:
        expect(re.match("error .*authentication ?failed", result, re.IGNORECASE), result)
        expect(REFUSALS[name] in f.log(), "the log does not give the reason")
        expect(login.password not in result, "the error contains the password")
    else:
        expect(result == f"read {name}", result)
    if name == "reauthentication":
        expect(re.search(r'result="reauthenticated"} [1-9]', f.get("/metrics")), "the client did not re-authenticate")


def run(f: Fixture, client: str, command: list[str]) -> None:
    f.create_user()
    cases = logins(f, client)
    f.create_topics(*cases)
    program = f.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    # Refusals come last, because some libraries keep retrying them in the background.
    for name in sorted(cases, key=lambda name: name in REFUSALS):
        check(name, attempt, f, program, name, cases[name])
