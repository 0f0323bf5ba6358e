"""Prometheus reads the metrics of all nodes, and answers what docs/grafana.json and docs/alerts.yml ask. Started by ./run: HTTP_PORT and SCRATCH are set."""

import json
import os
import re
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path

import confluent_kafka
import kafka

from checks import BOOTSTRAP, check, command, expect, wait_for

DOCS = Path(__file__).resolve().parents[2] / "docs"
SCRATCH = Path(os.environ["SCRATCH"]) / "prometheus"
NODES = [f"127.0.0.1:{int(os.environ['HTTP_PORT']) + number}" for number in range(3)]
ADDRESS = f"127.0.0.1:{int(os.environ['HTTP_PORT']) + 9}"
TOPIC, RECORDS, READ = "prometheus", 1000, 400


def settings():
    """As docs/reference/metrics.md and docs/alerts.yml say, but often."""
    job = {"job_name": "rookery", "params": {"partitions": ["true"]}, "static_configs": [{"targets": NODES}]}
    every = {"scrape_interval": "500ms", "scrape_timeout": "500ms", "evaluation_interval": "500ms"}
    return {"global": every, "rule_files": [str(DOCS / "alerts.yml")], "scrape_configs": [job]}


def ask(path, **parameters):
    with urllib.request.urlopen(f"http://{ADDRESS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=20) as answer:
        return json.load(answer)["data"]


def query(expression):
    return ask("query", query=expression)["result"]


def scraped():
    """All nodes, each without an error."""
    wait_for(30, "three nodes that are up", lambda: len(query("up == 1")) == len(NODES))


def use():
    """A group reads some of what is written, and commits it."""
    servers = {"bootstrap_servers": BOOTSTRAP.split(",")}
    producer = kafka.KafkaProducer(acks="all", **servers)
    for number in range(RECORDS):
        producer.send(TOPIC, str(number).encode(), partition=0)
    producer.close()
    consumer = kafka.KafkaConsumer(group_id=TOPIC, auto_offset_reset="earliest", enable_auto_commit=False, max_poll_records=READ, **servers)
    partition = kafka.TopicPartition(TOPIC, 0)
    consumer.assign([partition])
    while consumer.position(partition) < READ:
        consumer.poll(timeout_ms=1000, max_records=READ - consumer.position(partition))
    consumer.commit()
    consumer.close()


def use_queues_and_transactions():
    """A transaction fills a queue, and a worker accepts one record."""
    addresses = {"ROOKERY_BOOTSTRAP": BOOTSTRAP, "ROOKERY_HTTP": NODES[0]}

    def queue(*arguments):
        subprocess.run([os.environ["ROOKERY"], "queue", *arguments], env=os.environ | addresses, check=True, capture_output=True)

    name = f"{TOPIC}-jobs"
    queue("create", name)
    producer = confluent_kafka.Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    for number in range(10):
        producer.produce(name, str(number))
    producer.commit_transaction(60)
    queue("receive", name, "--accept")


def dashboard():
    """Every line of every panel shows something, and has the labels that it is named by."""
    panels = json.loads((DOCS / "grafana.json").read_text())["panels"]
    lines = [(panel["title"], line) for panel in panels for line in panel.get("targets", [])]
    expect(len(lines) > 30, f"{len(lines)} lines")
    empty = set()

    def all_show():
        empty.clear()
        for title, line in lines:
            found = query(line["expr"].replace("$job", ".*").replace("$__rate_interval", "10s"))
            labels = set(re.findall(r"{{(\w+)}}", line.get("legendFormat", "")))
            if not found or any(labels - series["metric"].keys() for series in found):
                empty.add(f"{title}: {line['expr']}")
        return not empty

    try:
        wait_for(30, "all lines", all_show)
    finally:
        expect(not empty, f"nothing to show, or not by its name: {sorted(empty)}")


def rules():
    """Prometheus can work all of them out."""
    found = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
    expect(len(found) > 10, f"{len(found)} rules")
    broken = [(rule["name"], rule.get("lastError")) for rule in found if rule["health"] != "ok"]
    expect(not broken, broken)


def lag():
    """What a group has not read yet, of a topic whose end one broker knows and whose offset another one."""

    def told():
        found = query(f'rookery:group_lag:records{{group="{TOPIC}"}}')
        return [int(series["value"][1]) for series in found] == [RECORDS - READ]

    wait_for(20, f"a lag of {RECORDS - READ}", told)


def alerts():
    """A node that dies is noticed, and that it is back. An alert is pending until it has lasted for some minutes."""
    of_a_dead_node = {"RookeryNodeDown", "RookeryBrokerFenced", "RookeryUnderReplicated", "RookeryVoterBehind"}

    def raised():
        return {alert["labels"]["alertname"]: alert["state"] for alert in ask("alerts")["alerts"]}

    wait_for(20, "all well", lambda: not of_a_dead_node & raised().keys())
    command(os.environ["KILL_NODE"], 3)
    try:
        wait_for(30, f"{of_a_dead_node}", lambda: of_a_dead_node <= raised().keys())
    finally:
        command(os.environ["START_NODE"], 3)
    wait_for(60, "all well again", lambda: not of_a_dead_node & raised().keys())
    expect("firing" not in raised().values(), raised())


SCRATCH.mkdir()
config = SCRATCH / "prometheus.yml"
config.write_text(json.dumps(settings()))  # which is YAML, too
tools = subprocess.check_output([DOCS.parent / "scripts/packages", "prometheus"], text=True).strip()
program = [f"{tools}/prometheus", f"--config.file={config}", f"--storage.tsdb.path={SCRATCH}/data", f"--web.listen-address={ADDRESS}"]
with open(SCRATCH / "log", "w") as log, subprocess.Popen(program, stdout=log, stderr=log) as prometheus:
    try:
        wait_for(30, "Prometheus", lambda: (SCRATCH / "log").read_text().count("Server is ready"))
        scraped()
        use()
        use_queues_and_transactions()
        for name, step in {"dashboard": dashboard, "rules": rules, "lag": lag, "alerts": alerts}.items():
            check(name, step)
    finally:
        prometheus.terminate()
