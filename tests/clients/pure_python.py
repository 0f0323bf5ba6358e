"""kafka-python and aiokafka, the Python clients without librdkafka. Started by ./run with the library's name."""

import asyncio
import inspect
import sys
import threading
import time
from collections import defaultdict
from itertools import count

import aiokafka
import aiokafka.admin
import aiokafka.errors
import kafka
import kafka.admin
import kafka.errors
from aiokafka.coordinator.assignors.range import RangePartitionAssignor as AioRange
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor as AioRoundRobin
from aiokafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor as AioSticky
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.coordinator.assignors.sticky.sticky_assignor import StickyPartitionAssignor

from checks import BOOTSTRAP, CODECS, LARGEST_VALUE, check, check_others, compare, expect, kill_leader, records, wait_for

BASE = {"bootstrap_servers": BOOTSTRAP.split(",")}
JOINING = {"timeout_ms": 3000}  # of a poll that joins a group: kafka-python forgets an assignment that comes when the poll has given up


class KafkaPython:
    TopicPartition = kafka.TopicPartition
    strategies = {
        "range": RangePartitionAssignor, "roundrobin": RoundRobinPartitionAssignor,
        "sticky": StickyPartitionAssignor, "cooperative-sticky": CooperativeStickyAssignor,
    }
    null_headers = False  # it reads them, but does not send them

    def __init__(self, **config):
        self.base = {**BASE, **config}
        self.admin = kafka.KafkaAdminClient(**self.base)

    def create(self, topic, partitions, factor):
        self.admin.create_topics({topic: {"num_partitions": partitions, "replication_factor": factor}})

    def delete(self, topic):
        self.admin.delete_topics([topic])

    def set_config(self, topic, name, value):
        self.admin.alter_configs([kafka.admin.ConfigResource("TOPIC", topic, {name: value})])

    def config(self, topic, name):
        return self.admin.describe_configs([kafka.admin.ConfigResource("TOPIC", topic)], config_filter="all")["topic"][topic][name]["value"]

    def grow(self, topic, partitions):
        self.admin.create_partitions({topic: partitions})

    def delete_records(self, partition, before):
        self.admin.delete_records({partition: before})

    def groups(self):
        return [g["group_id"] for g in self.admin.list_groups()]

    def describe_group(self, group):
        found = self.admin.describe_groups([group])[group]
        return found["group_state"], len(found["members"])

    def committed(self, group, partition):
        return self.admin.list_group_offsets(group)[group][partition].offset

    def set_committed(self, group, partition, offset):
        self.admin.alter_group_offsets(group, {partition: kafka.OffsetAndMetadata(offset, "", -1)})

    def delete_group(self, group):
        self.admin.delete_groups([group])

    def consumer(self, *topics, **config):
        return kafka.KafkaConsumer(*topics, **self.base, auto_offset_reset="earliest", **config)

    def generation(self, consumer):
        return consumer.group_metadata().generation_id

    def producer(self, **config):
        return kafka.KafkaProducer(**self.base, acks="all", **config)

    def send(self, producer, topic, done, **record):
        producer.send(topic, **record).add_callback(lambda _: done(None)).add_errback(done)


class Blocking:
    """An object of aiokafka's, used from a thread: each call is made on the event loop, and waited for."""

    loop = asyncio.new_event_loop()
    others = {"poll": "getmany", "close": "stop"}  # what kafka-python calls otherwise

    def __init__(self, make, *args, **config):
        async def start():
            inner = make(*args, **config)
            await inner.start()
            return inner

        self.inner = self.wait(start())

    @classmethod
    def wait(cls, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, cls.loop).result(90)

    def __getattr__(self, name):
        method = getattr(self.inner, name if hasattr(self.inner, name) else self.others[name])

        async def call(args, config):
            result = method(*args, **config)
            return await result if inspect.isawaitable(result) else result

        return lambda *args, **config: self.wait(call(args, config))


class AioKafka:
    TopicPartition = aiokafka.TopicPartition
    strategies = {"range": AioRange, "roundrobin": AioRoundRobin, "sticky": AioSticky}
    null_headers = True

    def __init__(self):
        threading.Thread(target=Blocking.loop.run_forever, daemon=True).start()
        self.admin = Blocking(aiokafka.admin.AIOKafkaAdminClient, **BASE)

    def answered(self, answers):
        for _, code, *_ in answers:
            if code:
                raise aiokafka.errors.for_code(code)

    def create(self, topic, partitions, factor):
        self.answered(self.admin.create_topics([aiokafka.admin.NewTopic(topic, partitions, factor)]).topic_errors)

    def delete(self, topic):
        self.answered(self.admin.delete_topics([topic]).topic_error_codes)

    def topic_resource(self, topic, configs=None):
        return [aiokafka.admin.config_resource.ConfigResource(aiokafka.admin.config_resource.ConfigResourceType.TOPIC, topic, configs)]

    def set_config(self, topic, name, value):
        self.admin.alter_configs(self.topic_resource(topic, {name: value}))

    def config(self, topic, name):
        ((_, _, _, _, configs),) = self.admin.describe_configs(self.topic_resource(topic))[0].resources
        return next(value for found, value, *_ in configs if found == name)

    def grow(self, topic, partitions):
        self.admin.create_partitions({topic: aiokafka.admin.NewPartitions(partitions)})

    def delete_records(self, partition, before):
        self.admin.delete_records({partition: aiokafka.admin.RecordsToDelete(before)})

    def groups(self):
        return [group for group, *_ in self.admin.list_consumer_groups()]

    def describe_group(self, group):
        ((_, _, state, _, _, members, *_),) = self.admin.describe_consumer_groups([group])[0].groups
        return state, len(members)

    def committed(self, group, partition):
        return self.admin.list_consumer_group_offsets(group)[partition].offset

    def set_committed(self, group, partition, offset):
        consumer = self.consumer(group_id=group, enable_auto_commit=False)
        consumer.assign([partition])
        consumer.commit({partition: offset})
        consumer.close()

    delete_group = None  # it has no such call

    def consumer(self, *topics, **config):
        return Blocking(aiokafka.AIOKafkaConsumer, *topics, **BASE, auto_offset_reset="earliest", **config)

    def generation(self, consumer):
        return consumer.inner._coordinator.generation

    def producer(self, compression_type=None, **config):
        return Blocking(aiokafka.AIOKafkaProducer, **BASE, enable_idempotence=True, compression_type=compression_type, **config)

    def send(self, producer, topic, done, **record):
        async def send():
            answer = await producer.inner.send(topic, **record)
            answer.add_done_callback(lambda a: done(a.exception()))

        Blocking.wait(send())


class Checks:
    def __init__(self, name, library):
        self.name, self.library = name, library
        # The broker's view, whichever library is checked.
        self.admin = library.admin if isinstance(library, KafkaPython) else kafka.KafkaAdminClient(**BASE)

    def in_sync(self, topic, partitions):
        found = next((t for t in self.admin.describe_topics([topic]) if not t["error_code"]), {"partitions": []})["partitions"]
        return len(found) == partitions and all(p["leader_id"] > 0 and len(p["replica_nodes"]) == len(p["isr_nodes"]) == 3 for p in found)

    def create(self, topic, partitions):
        self.library.create(topic, partitions, 3)
        wait_for(30, f"{topic} in sync", lambda: self.in_sync(topic, partitions))

    def produce_all(self, topic, items, **config):
        producer, answers = self.library.producer(**config), []
        for item in items:
            self.library.send(producer, topic, answers.append, **item)
        producer.flush()
        wait_for(30, "every record answered", lambda: len(answers) == len(items))
        producer.close()
        for error in answers:
            if error:
                raise error

    def partitions(self, topic, numbers):
        return [self.library.TopicPartition(topic, p) for p in numbers]

    def read_all(self, topic, numbers):
        consumer, partitions = self.library.consumer(enable_auto_commit=False), self.partitions(topic, numbers)
        try:
            consumer.assign(partitions)
            ends, got, deadline = consumer.end_offsets(partitions), {p: [] for p in partitions}, time.monotonic() + 60
            while any((got[p][-1][0] + 1 if got[p] else 0) < ends[p] for p in partitions):
                expect(time.monotonic() < deadline, f"reading stops at { {p: len(r) for p, r in got.items()} } of {ends}")
                for p, messages in consumer.poll(timeout_ms=500).items():
                    got[p] += [(m.offset, m.key, m.value, list(m.headers)) for m in messages]
            return {p.partition: r for p, r in got.items()}
        finally:
            consumer.close()

    def records(self, c):
        """The records that every client writes, as far as this one can."""
        for p, key, value, headers in records(c):
            yield p, key, value, headers if self.library.null_headers else [(k, v or b"") for k, v in headers]

    def codec(self, c):
        items = [{"partition": p, "key": k, "value": v, "headers": h} for p, k, v, h in self.records(c)]
        self.produce_all(self.topic, items, compression_type=None if c == 0 else CODECS[c])
        compare(self.read_all, self.topic, c, self.records)

    def times(self):
        topic, begin = f"{self.name}-times", int(time.time() * 1000) - 3_600_000
        stamps = [begin + 1000 * i for i in range(50)]
        stamps[20] = begin + 100_000  # one is ahead of its time: the latest, but not the last
        self.produce_all(topic, [{"partition": 0, "value": b"t", "timestamp_ms": t} for t in stamps])
        consumer, (p,) = self.library.consumer(), self.partitions(topic, [0])
        for t, offset in (begin - 5000, 0), (begin, 0), (begin + 500, 1), (begin + 19_001, 20), (begin + 60_000, 20), (begin + 100_001, None):
            found = consumer.offsets_for_times({p: t})[p]
            expect((found and found.offset) == offset, f"time {t - begin}: {found}, expected offset {offset}")
        found = consumer.beginning_offsets([p])[p], consumer.end_offsets([p])[p]
        expect(found == (0, 50), f"first and last offset {found}")
        consumer.close()

    def seek_and_pause(self):
        consumer, (p,) = self.library.consumer(), self.partitions(f"{self.name}-times", [0])
        consumer.assign([p])

        def read(count):
            found, deadline = [], time.monotonic() + 30
            while len(found) < count:
                expect(time.monotonic() < deadline, f"reading stops after {found}")
                found += [m.offset for m in consumer.poll(timeout_ms=200, max_records=count - len(found)).get(p, [])]
            return found

        consumer.seek(p, 40)
        expect(read(3) == [40, 41, 42], "seeking")
        consumer.pause(p)
        expect(not consumer.poll(timeout_ms=300), "it reads although it pauses")
        consumer.resume(p)
        expect(read(2) == [43, 44], "going on after a pause")
        consumer.seek(p, 7)
        expect(read(2) == [7, 8], "seeking back")
        consumer.close()

    def topic_admin(self):
        """A config, a second partition, and 40 of 50 records less."""
        (p,) = self.partitions(f"{self.name}-times", [0])
        topic = p.topic
        self.library.set_config(topic, "retention.ms", "123456789")
        # A broker that has not heard of the change yet answers with what was before.
        wait_for(10, "the changed config", lambda: self.library.config(topic, "retention.ms") == "123456789")
        self.library.grow(topic, 2)
        wait_for(30, "2 partitions in sync", lambda: self.in_sync(topic, 2))
        self.library.delete_records(p, 40)
        consumer = self.library.consumer()
        expect(consumer.beginning_offsets([p])[p] == 40, f"the log starts at {consumer.beginning_offsets([p])}")
        consumer.close()

    def group_admin(self):
        """A group whose offset is set before the log's start, or beyond its end, goes on where its reset policy says: at the start."""
        group, (p,) = f"{self.name}-admin", self.partitions(f"{self.name}-times", [0])
        for offset in 10, 1000:
            self.library.set_committed(group, p, offset)
            expect(self.library.committed(group, p) == offset, f"committed {self.library.committed(group, p)}, expected {offset}")
            consumer, read = self.library.consumer(p.topic, group_id=group, enable_auto_commit=False), []
            wait_for(40, f"a record, from offset {offset} on", lambda: read.extend(consumer.poll(**JOINING).get(p, [])) or read)
            expect(read[0].offset == 40, f"from offset {offset} on, it reads {read[0].offset}")
            expect(self.library.describe_group(group) == ("Stable", 1), f"described as {self.library.describe_group(group)}")
            consumer.close()
        expect(group in self.library.groups(), "it is not listed")
        if self.library.delete_group:
            self.library.delete_group(group)
            expect(group not in self.library.groups(), "it is listed after it was deleted")

    def groups(self):
        """Members come and go under a steady feed, for each strategy at once; they commit by themselves, so that each record is handled once."""
        topic, sent, stopping = f"{self.name}-group", count(), threading.Event()
        errors = []

        def feed():
            producer = self.library.producer()
            while not stopping.wait(0.01):
                n = next(sent)
                self.library.send(producer, topic, lambda e: e and errors.append(e), partition=n % 6, value=str(n).encode())
            producer.flush()
            producer.close()

        feeding = threading.Thread(target=feed, daemon=True)
        feeding.start()
        groups = {s: Group(self, topic, s) for s in self.library.strategies}
        threads = [threading.Thread(target=check, args=(f"group-{s}", g.come_and_go)) for s, g in groups.items()]
        for t in threads:
            t.start()
        for t in threads:
            t.join()
        stopping.set()
        feeding.join()
        total = next(sent)
        expect(not errors, f"producing: {errors[:5]}")
        for strategy, group in groups.items():
            # Everybody has left: who comes now goes on after what they committed.
            check(f"resume-{strategy}", group.resume, total)

    def static_member(self):
        generations = []
        for _ in range(2):
            consumer = self.library.consumer(f"{self.name}-group", group_id=f"{self.name}-static", group_instance_id="one", session_timeout_ms=20_000)
            wait_for(40, "assignment", lambda: consumer.poll(**JOINING) is not None and len(consumer.assignment()) == 6)
            generations.append(self.library.generation(consumer))
            consumer.close()
        expect(generations[0] == generations[1], f"generations {generations}")

    def pattern(self):
        """A subscription by pattern reads what is there, and what is created later."""
        consumer = self.library.consumer(group_id=f"{self.name}-pattern", metadata_max_age_ms=500)
        seen = set()
        for topic in f"{self.name}-pattern-one", f"{self.name}-pattern-two":
            self.create(topic, 1)
            self.produce_all(topic, [{"value": topic.encode()}])
            if not seen:
                consumer.subscribe(pattern=f"^{self.name}-pattern-.*")

            def read():
                seen.update(m.value.decode() for messages in consumer.poll(**JOINING).values() for m in messages)
                return topic in seen

            wait_for(40, f"the record of {topic}", read)
        consumer.close()

    def error(self, code, call, *args, **config):
        try:
            call(*args, **config)
            found = None
        except (kafka.errors.BrokerResponseError, aiokafka.errors.BrokerResponseError) as e:
            found = e.errno
        expect(found == code, f"error {found}, expected {code}")

    def errors(self):
        check("topic-exists", self.error, 36, self.library.create, f"{self.name}-kill", 1, 3)
        check("illegal-name", self.error, 17, self.library.create, f"{self.name} topic?", 1, 3)
        check("unknown-topic", self.error, 3, self.library.delete, f"{self.name}-no-such-topic")
        def produce(size):
            self.produce_all(f"{self.name}-times", [{"partition": 0, "value": b"x" * size}], max_request_size=5_000_000)

        check("at-the-limit", produce, LARGEST_VALUE)
        check("too-large", self.error, 10, produce, LARGEST_VALUE + 1)
        check("auto-create", self.produce_all, f"{self.name}-auto", [{"value": b"first"}])

    def delete(self):
        topic = f"{self.name}-times"
        self.library.delete(topic)
        wait_for(15, "topic gone", lambda: topic not in self.library.admin.list_topics())

    def life(self):
        """Of one topic and one group."""
        self.create(f"{self.name}-times", 1)
        for step in self.times, self.topic_admin, self.group_admin, self.delete:
            step()

    def kill(self):
        topic = f"{self.name}-kill"
        wait_for(60, f"{topic} in sync", lambda: self.in_sync(topic, 3))
        leader = next(p["leader_id"] for p in self.admin.describe_topics([topic])[0]["partitions"] if p["partition_index"] == 0)
        gap, _ = kill_leader(topic, leader, SteadyProducer(self.library), self.read_all)
        print(f"kill-leader: longest gap between acknowledgements {gap * 1000:.0f} ms", flush=True)
        wait_for(60, f"{topic} in sync again", lambda: self.in_sync(topic, 3))

    def run(self):
        # A topic whose records are not quite everybody's has another name.
        self.topic = f"records-{self.name}" if self.library.null_headers else f"{self.name}-records"
        check("create", lambda: [self.create(t, n) for t, n in ((self.topic, 15), (f"{self.name}-group", 6), (f"{self.name}-kill", 3), (f"{self.name}-times", 1))])
        for c, codec in enumerate(CODECS):
            check(f"codec-{codec}", self.codec, c)
        check_others(self.read_all, self.library.admin.list_topics(), self.topic)
        check("offsets-by-time", self.times)
        check("seek-and-pause", self.seek_and_pause)
        check("admin", self.topic_admin)
        check("group-feed", self.groups)
        check("group-admin", self.group_admin)
        check("static-member", self.static_member)
        check("pattern", self.pattern)
        if isinstance(self.library, KafkaPython):
            for release in (2, 1), (2, 8):
                name = "{}.{}".format(*release)
                check(f"old-versions-{name}", lambda: Checks(f"{self.name}-{name}", KafkaPython(api_version=release)).life())
        self.errors()
        check("delete", self.delete)
        check("kill-leader", self.kill)


class SteadyProducer:
    idempotent = True

    def __init__(self, library):
        self.library, self.producer, self.pause = library, library.producer(), time.sleep

    def send(self, topic, partition, value, done):
        self.library.send(self.producer, topic, done, partition=partition, value=value)

    def close(self):
        self.producer.flush()
        self.producer.close()


class Group:
    def __init__(self, checks, topic, strategy):
        self.library, self.topic, self.handled, self.faults = checks.library, topic, defaultdict(int), []
        self.config = {
            "group_id": f"{checks.name}-{strategy}", "partition_assignment_strategy": [checks.library.strategies[strategy]],
            "heartbeat_interval_ms": 500, "session_timeout_ms": 20_000,
        }

    def shared_by(self, *members):
        """They own all partitions, each of them some, and no two the same."""
        owned = [p for m in members for p in m.owned]
        return len(owned) == len(set(owned)) == 6 and all(m.owned for m in members)

    def come_and_go(self):
        a, b = Member(self), Member(self)
        wait_for(40, "two members share the partitions", lambda: self.shared_by(a, b))
        c = Member(self)
        wait_for(40, "three members share the partitions", lambda: self.shared_by(a, b, c))
        a.leave()
        wait_for(40, "the two that stay share the partitions", lambda: self.shared_by(b, c))
        b.leave()
        c.leave()
        expect(not self.faults, self.faults[:5])

    def resume(self, total):
        last = Member(self)
        wait_for(40, f"{total} records handled", lambda: len(self.handled) >= total)
        last.leave()
        twice = sorted(n for n, times in self.handled.items() if times > 1)
        expect(not twice, f"{len(twice)} of {total} records handled twice, {twice[:5]}")
        expect(not self.faults, self.faults[:5])


class Member(threading.Thread):
    def __init__(self, group):
        super().__init__(daemon=True)
        self.group, self.leaving, self.owned = group, threading.Event(), set()
        self.start()

    def run(self):
        try:
            consumer = self.group.library.consumer(self.group.topic, **self.group.config)
            while not self.leaving.is_set():
                for messages in consumer.poll(timeout_ms=100).values():
                    for m in messages:
                        self.group.handled[int(m.value)] += 1
                self.owned = set(consumer.assignment())
            consumer.close()
        except Exception as e:  # the group's check tells it
            self.group.faults.append(repr(e))

    def leave(self):
        self.leaving.set()
        self.join()


if __name__ == "__main__":
    name = sys.argv[1]
    Checks(name, {"kafka-python": KafkaPython, "aiokafka": AioKafka}[name]()).run()
