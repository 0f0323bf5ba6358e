"""What the checks of the Python clients share.

A program prints "ok CHECK" or "not ok CHECK: why"; any other line is a remark. Exit status 0: every check was run.
"""

import os
import subprocess
import time
from collections import defaultdict

BOOTSTRAP = os.environ["BOOTSTRAP"]
BASE = {"bootstrap.servers": BOOTSTRAP, "log_level": 0}  # of every librdkafka client
if os.environ.get("LIBRDKAFKA_CONFIG"):  # a file with the login for a secured cluster
    with open(os.environ["LIBRDKAFKA_CONFIG"]) as properties:
        BASE.update(line.strip().split("=", 1) for line in properties if "=" in line)
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
MAX_MESSAGE_BYTES = 1_048_588  # a topic's default
LARGEST_VALUE = MAX_MESSAGE_BYTES - 72  # the rest is its batch, if it is alone there and has no key
ALPHABET = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"


class Failure(Exception):
    """What a check expected and did not see."""


def expect(condition, why):
    if not condition:
        raise Failure(why)


def check(name, function, *args):
    try:
        function(*args)
        line = f"ok {name}"
    except Exception as e:  # a check reports whatever went wrong, and the next one runs
        line = f"not ok {name}: {type(e).__name__}: {str(e)[:600]}".replace("\n", " ")
    print(f"{line}\n", end="", flush=True)  # in one piece: checks of several threads end at once
    return line.startswith("ok")


def wait_for(seconds, what, condition):
    end = time.monotonic() + seconds
    while not condition():
        expect(time.monotonic() < end, f"{what}: not within {seconds} s")
        time.sleep(0.1)


# The records that every client writes (README.md).


def steps():
    """The generator's whole cycle: the character after each state, and where each state is."""
    cycle, place, state = bytearray(), {}, 1
    while state not in place:
        place[state] = len(cycle)
        state = (75 * state + 74) % 65537
        cycle.append(ALPHABET[state % 64])
    return bytes(cycle), place


CYCLE, PLACE = steps()


def noise(seed, size):
    start = PLACE[seed]
    return (CYCLE * (2 + size // len(CYCLE)))[start : start + size]


def records(c):
    """(partition, key, value, headers) of codec number c, in order."""
    codec = CODECS[c]
    headers = [[], [("codec", codec.encode()), ("empty", b"")], [("dup", b"1"), ("dup", b"2"), ("null", None)]]
    for b in range(12):
        for i in range(20 * b, 20 * b + (3 if b == 10 else 20)):
            key = [None, b"", f"key-{i}".encode()][min(b % 4, 2)]
            sizes = {8: 3000, 9: 3000, 10: 900_000}
            value = noise(1000 * c + i + 1, sizes[b]) if b in sizes else {6: None, 7: b""}.get(b, f"{codec}-{i}".encode())
            yield 3 * c + b % 3, key, value, headers[b % 3]


def compare(read_all, topic, c, expected=records):
    """read_all(topic, partitions) gives {partition: [(offset, key, value, headers)]}."""
    wanted = defaultdict(list)
    for p, *record in expected(c):
        wanted[p].append((len(wanted[p]), *record))
    for p, got in read_all(topic, list(wanted)).items():
        expect(len(got) == len(wanted[p]), f"partition {p}: {len(got)} records, expected {len(wanted[p])}")
        for n, (a, b) in enumerate(zip(got, wanted[p])):
            expect(a == b, f"partition {p}, record {n}: {str(a)[:150]}, expected {str(b)[:150]}")


def check_others(read_all, topics, own):
    for topic in sorted(topics):
        if topic.startswith("records-") and topic != own:
            check(f"reads-{topic}", lambda: [compare(read_all, topic, c) for c in range(5)])


def command(template, node):
    subprocess.run(template.replace("{}", str(node)), shell=True, check=True, stdout=subprocess.DEVNULL)


def kill_leader(topic, leader, producer, read_all):
    """Send records at a steady rate while `leader`, of partition 0, is killed; read them back.

    `producer` has send(topic, partition, value, done), where done gets an error or None, pause(seconds), close() and `idempotent`:
    only such a one promises each record once. Returns the longest gap between acknowledgements from partition 0 and the time the node
    took to start again, in seconds.
    """
    acks, errors, sent, killed, alive_again = [], [], 0, None, None

    def done_with(number):
        def done(error):
            if error:
                errors.append(error)
            elif number % 3 == 0:
                acks.append((time.monotonic(), number))

        return done

    began = time.monotonic()
    while True:
        now = time.monotonic()
        if killed is None and now - began > 2:
            command(os.environ["KILL_NODE"], leader)
            killed, after_kill = time.monotonic(), sent
        # What was in flight may still be answered: an acknowledgement of a record sent later shows a new leader.
        if killed and alive_again is None and acks and acks[-1][1] >= after_kill:
            alive_again = now
        if (alive_again and now - alive_again > 2) or now - began > 90:
            break
        producer.send(topic, sent % 3, str(sent).encode(), done_with(sent))
        sent += 1
        producer.pause(max(0, began + sent * 0.005 - time.monotonic()))
    producer.close()
    starting = time.monotonic()
    command(os.environ["START_NODE"], leader)
    started = time.monotonic() - starting
    expect(alive_again, f"no acknowledgement from partition 0 within 90 s of the kill, errors {errors[:5]}")
    expect(not errors, f"{len(errors)} errors, {errors[:5]}")
    gap = max(b[0] - a[0] for a, b in zip(acks, acks[1:]))
    for p, got in read_all(topic, range(3)).items():
        got, wanted = [int(value) for _, _, value, _ in got], list(range(p, sent, 3))
        complete = got == wanted if producer.idempotent else sorted(set(got)) == wanted
        expect(complete, f"partition {p}: {len(wanted)} sent, {len(got)} read, {len(set(got))} distinct, in order: {got == sorted(got)}")
    return gap, started
