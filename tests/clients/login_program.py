"""The `login` program of the Python libraries and kcat; see security/login.py. Usage: login_program.py LIBRARY"""

import asyncio
import io
import json
import logging
import ssl
import subprocess
import sys
import time
from contextlib import closing
from typing import Any
from urllib.parse import parse_qsl

import aiokafka.abc
import aiokafka.errors
import confluent_kafka
import kafka.net.sasl.oauth

Login = dict[str, str]


def with_confluent(login: Login, topic: str) -> bytes:
    errors: list[confluent_kafka.KafkaError] = []
    config = json.loads(login["librdkafka"]) | {"log_level": 0, "error_cb": errors.append}
    if login["mechanism"] == "OAUTHBEARER" and not login["token_url"]:
        config["oauth_cb"] = lambda _: (login["password"], time.time() + 600)
    producer = confluent_kafka.Producer(config)
    for _ in range(int(login["records"])):
        producer.produce(topic, topic)
        while producer.flush(0.1):
            if any(error.code() == confluent_kafka.KafkaError._AUTHENTICATION for error in errors):
                raise RuntimeError(errors)
        time.sleep(0.1)
    with closing(confluent_kafka.Consumer(config | {"group.id": topic, "enable.auto.commit": False})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        return consumer.poll(30).value()


def with_kcat(login: Login, topic: str) -> bytes:
    command = ["kcat", "-t", topic, *(f"-X{name}={value}" for name, value in json.loads(login["librdkafka"]).items())]
    for mode in (["-P"], ["-C", "-c1", "-f%s"]):
        result = subprocess.run(command + mode, input=topic.encode(), capture_output=True, timeout=30, check=False)
        if result.returncode:
            raise RuntimeError(result.stderr)
    return result.stdout


def keyword_config(login: Login, token_provider: object) -> dict[str, Any]:
    context = ssl.create_default_context(cafile=login["ca"]) if login["ca"] else None
    if context and login["certificate"]:
        context.load_cert_chain(login["certificate"])
    return {
        "bootstrap_servers": login["bootstrap"],
        "security_protocol": json.loads(login["librdkafka"])["security.protocol"],
        "ssl_context": context,
        "sasl_mechanism": login["mechanism"] or None,
        "sasl_plain_username": login["user"],
        "sasl_plain_password": login["password"],
        "sasl_oauth_token_provider": token_provider,
    }


def with_kafka_python(login: Login, topic: str) -> bytes:
    class GivenToken(kafka.net.sasl.oauth.AbstractTokenProvider):
        def token(self) -> str:
            return login["password"]

    config = keyword_config(login, GivenToken())
    # The library reports a failed login only in its log, and retries until the timeout.
    log = io.StringIO()
    logging.getLogger("kafka").handlers = [logging.StreamHandler(log)]
    try:
        producer = kafka.KafkaProducer(bootstrap_timeout_ms=5000, **config)
    except kafka.errors.KafkaTimeoutError as error:
        raise RuntimeError(log.getvalue()) from error
    with closing(producer):
        for _ in range(int(login["records"])):
            producer.send(topic, topic.encode()).get(30)
            time.sleep(0.1)
    with closing(kafka.KafkaConsumer(topic, auto_offset_reset="earliest", **config)) as consumer:
        return next(consumer).value


async def with_aiokafka(login: Login, topic: str) -> bytes:
    class GivenToken(aiokafka.abc.AbstractTokenProvider):
        async def token(self) -> str:
            return login["password"]

    config = keyword_config(login, GivenToken())
    # The cause of a failed bootstrap is only in the library's log.
    log = io.StringIO()
    logging.getLogger("aiokafka").handlers = [logging.StreamHandler(log)]
    try:
        async with aiokafka.AIOKafkaProducer(**config) as producer:
            await producer.send_and_wait(topic, topic.encode())
    except aiokafka.errors.KafkaConnectionError as error:
        raise RuntimeError(log.getvalue()) from error
    async with aiokafka.AIOKafkaConsumer(topic, auto_offset_reset="earliest", **config) as consumer:
        return (await consumer.getone()).value


ROUND_TRIPS = {
    "confluent": with_confluent,
    "kcat": with_kcat,
    "kafka-python": with_kafka_python,
    "aiokafka": lambda login, topic: asyncio.run(with_aiokafka(login, topic)),
}

if __name__ == "__main__":
    for line in sys.stdin:
        fields = dict(parse_qsl(line.strip(), keep_blank_values=True))
        try:
            print("read", ROUND_TRIPS[sys.argv[1]](fields, fields["topic"]).decode(), flush=True)
        except Exception as error:  # noqa: BLE001 (the check decides whether it was expected)
            print("error", repr(error), flush=True)
