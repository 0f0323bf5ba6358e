"""What configs do, seen with kafka-python. Started by ./run: BOOTSTRAP, SCRATCH, ROOKERY, KAFKA_PORT and HTTP_PORT are set.

Configs of topics are changed in the cluster at BOOTSTRAP. What a node reads when it starts, and what would harm others, has nodes of its own.
"""

import os
import random
import re
import socket
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import kafka
from kafka.admin import OffsetSpec
from kafka.errors import KafkaError, for_code
from kafka.protocol.admin import AlterReplicaLogDirsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest
from kafka.protocol.consumer import FetchRequest, OffsetCommitRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest
from kafka.record import MemoryRecords
from kafka.structs import OffsetAndMetadata, TopicPartition

from checks import BOOTSTRAP, CODECS, check, expect, noise, wait_for

SCRATCH = Path(os.environ["SCRATCH"])
MINUTE = 60_000  # in milliseconds
HOUR = 60 * MINUTE
# Of two thousand words: gzip and zstd pack it to less than 64,000 bytes at their own levels, and to more than 68,000 in haste.
TEXT = b" ".join(random.Random(1).choices([noise(i + 1, 16) for i in range(2000)], k=10_000))


def error_of(call, *args, **more):
    """The name of the error that the call ends with."""
    try:
        call(*args, **more)
    except KafkaError as e:
        return type(e).__name__
    return "no error"


def expect_error(expected, call, *args, **more):
    found = error_of(call, *args, **more)
    expect(found == expected, f"{found}, expected {expected}")


def seconds(call, *args):
    """How long it takes."""
    began = time.monotonic()
    call(*args)
    return time.monotonic() - began


class Cluster:
    home = None  # the node that is asked; by default any

    def __init__(self, bootstrap, **login):
        self.base = {"bootstrap_servers": bootstrap.split(","), **login}
        self.admin = kafka.KafkaAdminClient(**self.base)
        # Each record is sent once: an error is what the broker said of it.
        self.producer = kafka.KafkaProducer(**self.base, enable_idempotence=False, retries=0, max_request_size=10_000_000, max_block_ms=10_000)

    def ask(self, request, node=None):
        """One request, and its answer as it came."""
        manager = self.admin._manager
        return manager.run(manager.send, request, node or self.home)

    def alter(self, config, value, broker=""):
        """Of one broker, or of all; None takes it back."""
        change = (config, 1, None) if value is None else (config, 0, str(value))
        answer = self.ask(IncrementalAlterConfigsRequest(resources=[(4, str(broker), [change])], validate_only=False), broker or None)
        expect(not answer.responses[0].error_code, answer.responses[0].error_message)

    def create(self, topic, configs={}, partitions=1, placed=()):
        """`placed`: the replicas of each partition."""
        counts = {"assignments": dict(enumerate(placed))} if placed else {"num_partitions": partitions}
        self.admin.create_topics({topic: {"configs": {name: str(value) for name, value in configs.items()}, **counts}}, wait_for_metadata=True)

    def topic(self, topic, may_create=False):
        request = MetadataRequest(topics=[MetadataRequest.MetadataRequestTopic(name=topic)], allow_auto_topic_creation=may_create, max_version=9)
        return self.ask(request).topics[0]

    def partitions(self, topic):
        return sorted(self.topic(topic).partitions, key=lambda p: p.partition_index)

    def produce(self, topic, value=b"x", age=0):
        """One record, so many milliseconds old."""
        return self.producer.send(topic, value, partition=0, timestamp_ms=int(time.time() * 1000) - age).get(20)

    def fetch(self, topic, offset=0, **more):
        """What the leader of partition 0 answers to a consumer that is there."""
        partition = FetchRequest.FetchTopic.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        topics = [FetchRequest.FetchTopic(topic=topic, partitions=[partition])]
        request = FetchRequest(replica_id=-1, max_wait_ms=0, min_bytes=0, max_bytes=1 << 20, topics=topics, max_version=12, **more)
        return self.ask(request, self.partitions(topic)[0].leader_id)

    def log_start(self, topic):
        first = TopicPartition(topic, 0)
        return self.admin.list_partition_offsets({first: OffsetSpec.EARLIEST})[first].offset

    # Effects: each gives a function that says whether a topic shows it.

    def refuses(self, error, *args, **record):
        """Such a record is refused."""
        return lambda topic: error_of(self.produce, topic, *args, **record) == error

    def stores(self, how, *args, **record):
        """That is true of the batch that such a record is stored in."""

        def does(topic):
            offset = self.produce(topic, *args, **record).offset
            return how(MemoryRecords(self.fetch(topic, offset).responses[0].partitions[0].records).next_batch())

        return does

    def trims(self, *args, **record):
        """The log loses its start when it has more of such records."""

        def does(topic):
            for _ in range(3):
                self.produce(topic, *args, **record)
            time.sleep(1)  # retention looks at it several times
            return self.log_start(topic) > 0

        return does

    def holds(self, config, default, value, shows, others={}, placed=()):
        """The config acts on a topic that has it and on no other, and on the others too once it is the default of all."""
        own, plain = f"own-{config}", f"plain-{config}"
        self.create(own, {**others, config: value}, placed=placed)
        self.create(plain, others, placed=placed)
        wait_for(20, f"effect of {config} = {value}", lambda: shows(own))
        expect(not shows(plain), f"the same without {config}")
        self.alter(default, value)
        try:
            wait_for(20, f"effect of {default} = {value}", lambda: shows(plain))
        finally:
            self.alter(default, None)

    def keeps_for(self, retention_ms):
        """The node's settings give a topic this retention.ms; older records stay at first."""
        self.create("backfill")
        request = DescribeConfigsRequest(resources=[(2, "backfill", ["retention.ms"])], include_synonyms=False, include_documentation=False)
        found = self.ask(request).results[0].configs[0].value
        expect(found == str(retention_ms), f"retention.ms is {found}")
        expect(not self.trims(age=2 * retention_ms)("backfill"), "old records go as soon as they arrive")

    def deletes_after(self, retention_ms):
        """Records go once they have been stored for this long, as the node's settings say."""
        began = time.monotonic()
        self.keeps_for(retention_ms)
        wait_for(retention_ms / 1000 + 30, "old records go", lambda: self.log_start("backfill") > 0)
        took = time.monotonic() - began
        expect(took * 1000 > retention_ms, f"they went after {took:.1f} s")


class Own(Cluster):
    """Nodes of its own: the first is the only voter, the others are brokers."""

    def __init__(self, number, settings, brokers=()):
        self.ports = {name: int(os.environ[name]) + 10 * number for name in ("KAFKA_PORT", "HTTP_PORT")}
        self.folder = SCRATCH / f"effects-{number}"
        self.script("start", settings=settings)
        for id, more in enumerate(brokers, 2):
            self.script("up", id, settings=more)
        super().__init__(f"127.0.0.1:{self.ports['KAFKA_PORT'] + bool(brokers)}")

    def script(self, *command, settings={}):
        config = " ".join(f"{name}={value}" for name, value in settings.items())
        told = {"NODES": 1, "NO_TRY": 1, "CLUSTER_DIR": self.folder, "CONFIG": config, **self.ports}
        environment = {**os.environ, **{name: str(value) for name, value in told.items()}}
        script = Path(__file__).parents[2] / "scripts/cluster"
        done = subprocess.run([script, *map(str, command)], env=environment, capture_output=True, text=True)
        expect(done.returncode == 0, done.stderr)

    def restart(self, node, settings):
        self.script("down", node)
        self.script("up", node, settings=settings)

    @contextmanager
    def hanging(self, *nodes):
        """Gives the time since when."""
        for node in nodes:
            self.script("signal", node, "STOP")
        try:
            yield time.monotonic()
        finally:
            for node in nodes:
                self.script("signal", node, "CONT")

    def replica_fetches(self, node):
        """How often the node has asked others for what they lead: no client sees that, its metrics tell."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ports['HTTP_PORT'] + node - 1}/metrics") as metrics:
            return int(re.search(r'rookery_peer_requests_total\{lane="replication",direction="outbound"\} (\d+)', metrics.read().decode())[1])


def check_topics():
    """Configs of topics, each with the broker config that is its default."""
    cluster = Cluster(BOOTSTRAP)
    is_zstd = cluster.stores(lambda batch: CODECS[batch.compression_type] == "zstd")
    is_packed_in_haste = cluster.stores(lambda batch: batch.size_in_bytes > 66_000, TEXT)
    has_brokers_time = cluster.stores(lambda batch: batch.timestamp_type == 1 and batch.max_timestamp > (time.time() - 600) * 1000, age=HOUR)
    too_old, too_new = (cluster.refuses("InvalidTimestampError", age=age) for age in (HOUR, -HOUR // 2))
    too_large = cluster.refuses("MessageSizeTooLargeError", bytes(3000))
    check("max-message-bytes", cluster.holds, "max.message.bytes", "message.max.bytes", 2000, too_large)
    with closing(kafka.KafkaProducer(**cluster.base, enable_idempotence=False, retries=0, compression_type="gzip")) as gzip:

        def too_large_inside(topic):
            return error_of(lambda: gzip.send(topic, bytes(3000), partition=0).get(20)) == "InvalidRecordError"

        check("max-decompressed-bytes", cluster.holds, *["max.decompressed.message.bytes"] * 2, 2000, too_large_inside)
    check("timestamp-type", cluster.holds, "message.timestamp.type", "log.message.timestamp.type", "LogAppendTime", has_brokers_time)
    check("timestamp-before", cluster.holds, "message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", MINUTE, too_old)
    check("timestamp-after", cluster.holds, "message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", MINUTE, too_new)
    check("compression-type", cluster.holds, "compression.type", "compression.type", "zstd", is_zstd)
    check("gzip-level", cluster.holds, *["compression.gzip.level"] * 2, 1, is_packed_in_haste, {"compression.type": "gzip"})
    check("zstd-level", cluster.holds, *["compression.zstd.level"] * 2, -1000, is_packed_in_haste, {"compression.type": "zstd"})
    check("cleanup-policy", cluster.holds, "cleanup.policy", "log.cleanup.policy", "compact", cluster.refuses("InvalidRecordError"))


def check_bounds():
    """A node that allows little, and forgets soon."""
    cluster = Own(1, {
        "auto.create.topics.enable": "false", "delete.topic.enable": "false", "num.partitions": 3, "max.request.partition.size.limit": 2,
        "fetch.max.bytes": 1024, "max.incremental.fetch.session.cache.slots": 0, "socket.request.max.bytes": 300_000,
        "group.initial.rebalance.delay.ms": 5000, "group.max.size": 1, "group.min.session.timeout.ms": 8000, "group.max.session.timeout.ms": 9000,
        "offset.metadata.max.bytes": 10, "offsets.topic.num.partitions": 4,
        "offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 500,
        "log.retention.hours": 2, "log.retention.check.interval.ms": 200,
    })
    admin, first = cluster.admin, TopicPartition("three", 0)

    def partitions():
        cluster.create("three", partitions=-1)
        expect(len(cluster.partitions("three")) == 3, cluster.partitions("three"))

    def page():
        found = admin.describe_topic_partitions(["three"])
        expect(len(found["topics"][0]["partitions"]) == 2 and found["next_cursor"], found)

    def fetch():
        for _ in range(3):
            cluster.produce("three", bytes(1000))
        answer = cluster.fetch("three", session_epoch=0)
        expect(len(answer.responses[0].partitions[0].records) < 1200, "more than one record of a thousand bytes")
        expect(answer.session_id == 0, "there is room for a session")

    def commit(metadata=""):
        return admin.alter_group_offsets("effects", {first: OffsetAndMetadata(1, metadata, -1)})[first].__name__

    def offsets():
        wait_for(20, "a coordinator", lambda: error_of(commit) == "no error")
        found = [commit("x" * size) for size in (11, 10)]
        expect(found == ["OffsetMetadataTooLargeError", "NoError"], found)
        expect(len(cluster.partitions("__consumer_offsets")) == 4, cluster.partitions("__consumer_offsets"))
        wait_for(90, "the offsets of an empty group expire", lambda: not admin.list_group_offsets("effects")["effects"])

    def join(session, then=lambda: None):
        config = {**cluster.base, "group_id": "members", "session_timeout_ms": session, "heartbeat_interval_ms": 1000}
        with closing(kafka.KafkaConsumer("three", **config)) as consumer:
            wait_for(20, "partitions", lambda: consumer.poll(100) or consumer.assignment())
            then()

    def members():
        for session in 7000, 10_000:
            expect_error("InvalidSessionTimeoutError", join, session)
        took = seconds(join, 8500, lambda: expect_error("GroupMaxSizeReachedError", join, 8500))
        expect(took > 4.5, f"the first member waited for others for {took:.1f} s")

    def producers():
        with closing(kafka.KafkaProducer(**cluster.base)) as producer:
            producer.send("three", b"x", partition=0).get(20)
        expect(admin.describe_producers([first])[first].active_producers, "no producer")
        cluster.alter("producer.id.expiration.ms", 1000)
        wait_for(20, "it is forgotten", lambda: not admin.describe_producers([first])[first].active_producers)

    check("num-partitions", partitions)
    with ThreadPoolExecutor() as threads:
        threads.submit(lambda: check("offsets", offsets))
        threads.submit(lambda: check("members", members))
        check("partitions-of-a-page", page)
        check("fetch", fetch)
        check("no-auto-create", lambda: expect(cluster.topic("nobody-made-it", may_create=True).error_code == 3, "it is there, or about to be"))
        check("no-delete", expect_error, "TopicDeletionDisabledError", admin.delete_topics, ["three"])
        check("request-too-large", expect_error, "KafkaConnectionError", cluster.produce, "three", bytes(400_000))
        check("producer-expires", producers)
        check("retention-hours", cluster.keeps_for, 2 * HOUR)
        check("retention-ms", cluster.holds, "retention.ms", "log.retention.ms", 500, cluster.trims())
        check("retention-bytes", cluster.holds, "retention.bytes", "log.retention.bytes", 10_000, cluster.trims(bytes(6000)))
    cluster.script("stop")


def check_file():
    """A node that is started with the file of a Kafka broker."""
    inside, outside, controllers = (int(os.environ["KAFKA_PORT"]) + n for n in (30, 31, 32))
    folder = SCRATCH / "effects-3/7"
    folder.mkdir(parents=True)
    (folder / "rack").write_text("r7")
    settings = {
        "process.roles": "broker,controller", "broker.id": 7, "log.dir": folder / "data",
        "broker.rack": f"${{dir:{folder}:rack}}", "config.providers": "dir", "inter.broker.listener.name": "INSIDE",
        "config.providers.dir.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        "listeners": f"INSIDE://127.0.0.1:{inside},OUTSIDE://127.0.0.1:{outside},CONTROLLER://127.0.0.1:{controllers}",
        "advertised.listeners": f"OUTSIDE://localhost:{outside}", "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,OUTSIDE:PLAINTEXT",
        "controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": f"localhost:{controllers}",
        "peer.listener": f"127.0.0.1:{inside + 100}", "http.listener": "",
        "connections.max.idle.ms": 10_000, "queued.max.request.bytes": 4 << 20, "socket.request.max.bytes": 4 << 20,
        "log.retention.hours": 2, "log.retention.minutes": 1, "log.retention.check.interval.ms": 200,
    }

    def start(**more):
        file = folder / "server.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in {**settings, **more}.items()))
        with open(folder / "log", "a") as log:
            return subprocess.Popen([os.environ["ROOKERY"], "server", "--config", file], stdout=log, stderr=log)

    def refused():
        for more in {"controller.quorum.bootstrap.servers": "localhost"}, *({"listener.security.protocol.map": f"{name}:SSL"} for name in ("INSIDE", "CONTROLLER")):
            with start(**more) as process:
                expect(process.wait(10), f"it ran with {more}")

    def addresses():
        for port, host in (inside, "127.0.0.1"), (outside, "localhost"):
            with closing(kafka.KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{port}")) as admin:
                [broker] = admin.describe_cluster()["brokers"]
                expect((broker["broker_id"], broker["host"], broker["port"], broker["rack"]) == (7, host, port, "r7"), broker)
                directory = admin.describe_log_dirs()[0]["log_dirs"][0]["log_dir"]
                expect(directory == str(settings["log.dir"]), directory)
        with socket.socket() as client:
            expect(client.connect_ex(("127.0.0.1", controllers)), "the listener of controllers is there for clients")

    def idle():
        with socket.create_connection(("127.0.0.1", inside), 60) as connection:
            took = seconds(connection.recv, 1)
        expect(took > 8, f"closed after {took:.1f} s")

    def queue():
        cluster.create("large", {"max.message.bytes": 3_000_000})
        with socket.create_connection(("127.0.0.1", inside)) as slow:
            slow.sendall((2 << 20).to_bytes(4, "big") + bytes(1000))
            time.sleep(0.5)
            sent = cluster.producer.send("large", bytes(1_500_000))
            time.sleep(1.5)
            expect(not sent.is_done, "there is room for a second large request")
        sent.get(20)

    def lets_in(patience=1500):
        return error_of(lambda: kafka.KafkaAdminClient(**cluster.base, bootstrap_timeout_ms=patience).close()) == "no error"

    def connections():
        for config in "max.connections", "max.connections.per.ip":
            cluster.alter(config, 1, 7)
            wait_for(10, f"no more than {config} = 1", lambda: not lets_in())
            if config == "max.connections.per.ip":
                cluster.alter("max.connections.per.ip.overrides", "127.0.0.1:100", 7)
                wait_for(10, "more from this address", lets_in)
            cluster.alter(config, None, 7)
            wait_for(10, f"more without {config}", lets_in)
        cluster.alter("max.connection.creation.rate", 1, 7)
        took = seconds(lambda: [lets_in(20_000) for _ in range(6)])
        expect(took > 2.5, f"six connections in {took:.1f} s")

    check("refused-settings", refused)
    with start() as process:
        try:
            cluster = Cluster(f"127.0.0.1:{inside}")
            check("server-properties", addresses)
            with ThreadPoolExecutor() as threads:
                threads.submit(lambda: check("idle-connection", idle))
                check("queued-requests", queue)
                check("retention-minutes", cluster.deletes_after, MINUTE)
                check("connections", connections)
        finally:
            process.terminate()


def check_brokers():
    """A controller and three brokers, which hang and die."""
    common = {
        "default.replication.factor": 2, "offsets.topic.replication.factor": 2, "offsets.commit.timeout.ms": 1000,
        "broker.heartbeat.interval.ms": 1000, "broker.session.timeout.ms": 8000, "replica.lag.time.max.ms": 2000,
    }
    controller = {**common, "process.roles": "controller", "auto.leader.rebalance.enable": "false", "leader.imbalance.check.interval.seconds": 1}
    broker = {**common, "process.roles": "broker"}
    cluster = Own(2, controller, [
        {**broker, "broker.rack": "a"},
        {**broker, "broker.rack": "b", "replica.fetch.max.bytes": 10_000, "replica.fetch.wait.max.ms": 20},
        {**broker, "broker.rack": "b", "replica.fetch.response.max.bytes": 10_000},
    ])
    cluster.home = 2  # the others may hang

    def leads(topic):
        return cluster.partitions(topic)[0].leader_id

    def in_sync(topic, nodes):
        return sorted(cluster.partitions(topic)[0].isr_nodes) == nodes

    def nodes():
        found = {dirs["broker"]: dirs["log_dirs"][0]["log_dir"] for dirs in cluster.admin.describe_log_dirs()}
        expect(found == {id: f"{cluster.folder}/{id}/data" for id in (2, 3, 4)}, found)
        voters = cluster.admin.describe_metadata_quorum()["topics"][0]["partitions"][0]["current_voters"]
        expect([voter["replica_id"] for voter in voters] == [1], voters)

    def placement():
        """Two replicas, in both racks, and not where there is a cordon."""
        for topic, cordon, allowed in ("racks", None, [{2, 3}, {2, 4}]), ("cordon", "*", [{2, 4}]):
            cluster.alter("cordoned.log.dirs", cordon, 3)
            cluster.create(topic, partitions=12)
            found = [p.replica_nodes for p in cluster.partitions(topic)]
            expect(all(set(replicas) in allowed and len(replicas) == 2 for replicas in found), found)
        cluster.alter("cordoned.log.dirs", None, 3)

    def throttle():
        cluster.create("slow", {"follower.replication.throttled.replicas": "0:3"}, placed=[[2]])
        cluster.create("fast", placed=[[2]])
        cluster.alter("follower.replication.throttled.rate", 100_000, 3)
        for topic in ["slow", "fast"] * 4:
            cluster.produce(topic, bytes(500_000))
        cluster.admin.alter_partition_reassignments({TopicPartition(topic, 0): [2, 3] for topic in ("slow", "fast")})
        wait_for(10, "the copy without a throttle", lambda: in_sync("fast", [2, 3]))
        time.sleep(2)
        expect(in_sync("slow", [2]), "the other is as fast")
        cluster.alter("follower.replication.throttled.rate", None, 3)
        wait_for(10, "the copy that is throttled no more", lambda: in_sync("slow", [2, 3]))

    def fetches():
        """Small ones make many, and so does little patience."""
        cluster.create("copied", placed=[[2]])
        for sent in [cluster.producer.send("copied", bytes(10_000), partition=0) for _ in range(300)]:
            sent.get(20)
        before = {node: cluster.replica_fetches(node) for node in (3, 4)}
        cluster.admin.alter_partition_reassignments({TopicPartition("copied", 0): [2, 3, 4]})
        wait_for(20, "two copies", lambda: in_sync("copied", [2, 3, 4]))
        after = {node: cluster.replica_fetches(node) for node in (3, 4)}
        expect(all(after[node] - before[node] >= 300 for node in after), f"{before}, {after}")
        time.sleep(2)
        idle = {node: cluster.replica_fetches(node) - after[node] for node in after}
        expect(idle[3] > 40 > idle[4], f"in two idle seconds {idle}")

    check("nodes", nodes)
    check("placement", placement)
    check("throttle", throttle)
    check("replica-fetches", fetches)

    def heartbeats():
        """When three have not come, a broker is taken for dead."""
        with cluster.hanging(4) as began:
            wait_for(20, "another leader", lambda: leads("led-by-4") == 2)
            took = time.monotonic() - began
        expect(took > 1.5, f"it was missed after {took:.1f} s")
        wait_for(20, "it is back", lambda: in_sync("led-by-4", [2, 4]))

    def coordinated():
        """Groups that the node coordinates which never hangs."""
        found = cluster.ask(FindCoordinatorRequest(key_type=0, coordinator_keys=[f"group-{n}" for n in range(20)])).coordinators
        return [group.key for group in found if group.node_id == 2]

    def commit():
        Topic = OffsetCommitRequest.OffsetCommitRequestTopic
        topics = [Topic(name="all", partitions=[Topic.OffsetCommitRequestPartition(partition_index=0, committed_offset=0)])]
        request = OffsetCommitRequest(group_id=coordinated()[0], generation_id_or_member_epoch=-1, member_id="", topics=topics, max_version=8)
        return for_code(cluster.ask(request).topics[0].partitions[0].error_code).__name__

    def sessions():
        """Where most brokers are silent at once, it may be the controller that hears nothing: they are dead when their sessions end."""
        wait_for(20, "a coordinator", coordinated)
        wait_for(20, "a commit", lambda: commit() == "NoError")
        expect(len(cluster.partitions("__consumer_offsets")[0].replica_nodes) == 2, cluster.partitions("__consumer_offsets")[0])
        cluster.produce("all")
        with cluster.hanging(3, 4) as began:
            expect(commit() == "CoordinatorNotAvailableError", "a commit that nobody else has")
            took = time.monotonic() - began
            expect(took < 4, f"it was given up after {took:.1f} s")
            cluster.produce("all")
            expect(in_sync("all", [2]) and leads("led-by-3") == 3, "those that lag are in sync, or dead")
            wait_for(20, "another leader", lambda: leads("led-by-3") == 2)
            took = time.monotonic() - began
        expect(took > 5, f"the sessions ended after {took:.1f} s")
        wait_for(20, "all are back", lambda: in_sync("all", [2, 3, 4]))

    def needs_all(topic):
        cluster.script("down", 4)
        return cluster.refuses("NotEnoughReplicasError")(topic)

    def is_led_by_who_lags(topic):
        if leads(topic) == 3:
            cluster.script("down", 4)
            cluster.script("signal", 3, "KILL")
            cluster.script("up", 4, settings=broker)
        return leads(topic) == 4

    def rebalance():
        """Leadership goes back to the first replica if the controller's settings say so, and as often."""
        topic = "plain-unclean.leader.election.enable"
        cluster.script("up", 3, settings=broker)
        wait_for(20, "it is back", lambda: in_sync(topic, [3, 4]))
        time.sleep(3)
        expect(leads(topic) == 4, "it went back")
        cluster.restart(1, {**controller, "auto.leader.rebalance.enable": "true", "leader.imbalance.check.interval.seconds": 3600})
        time.sleep(7)
        expect(leads(topic) == 4, "it went back within seconds instead of an hour")
        cluster.restart(1, {**controller, "auto.leader.rebalance.enable": "true"})
        wait_for(20, "it goes back", lambda: leads(topic) == 3)

    for topic, replicas in ("led-by-3", [3, 2]), ("led-by-4", [4, 2]), ("all", [2, 3, 4]):
        cluster.create(topic, {"min.insync.replicas": 1}, placed=[replicas])
    check("heartbeats", heartbeats)
    check("sessions", sessions)
    check("min-insync", cluster.holds, *["min.insync.replicas"] * 2, 3, needs_all, {}, [[2, 3, 4]])
    cluster.script("up", 4, settings=broker)
    # With more than one, who left last has all that was acknowledged, and may lead.
    unclean = ["unclean.leader.election.enable"] * 2
    check("unclean", cluster.holds, *unclean, "true", is_led_by_who_lags, {"min.insync.replicas": 1}, [[3, 4]])
    check("rebalance", rebalance)
    cluster.script("stop")


def check_log_dirs():
    """A move between two directories keeps to its throttle."""
    first, second = (str(SCRATCH / f"disk-{n}") for n in (1, 2))
    cluster = Own(4, {"log.dirs": f"{first},{second}", "log.dirs.reserve.bytes": 0})
    rate = "replica.alter.log.dirs.io.max.bytes.per.second"

    def used():
        return [found["log_dir"] for found in cluster.admin.describe_log_dirs()[0]["log_dirs"] if found["topics"]]

    try:
        cluster.create("moved")
        wait_for(20, "the log exists", used)
        for _ in range(3):
            cluster.produce("moved", bytes(500_000))
        target = second if used() == [first] else first
        cluster.alter(rate, 1000, 1)
        cluster.ask(AlterReplicaLogDirsRequest(dirs=[(target, [("moved", [0])])]), 1)
        time.sleep(3)
        expect(used() == [first, second], "the move ignores the throttle")
        cluster.alter(rate, None, 1)
        wait_for(20, "the move ends", lambda: used() == [target])
    finally:
        cluster.script("stop")


def main():
    # Most of it is waiting.
    with ThreadPoolExecutor() as threads:
        threads.submit(check, "bounds", check_bounds)
        threads.submit(check, "brokers", check_brokers)
        threads.submit(check, "file", check_file)
        threads.submit(lambda: check("log-dirs", check_log_dirs))
        check("topics", check_topics)


if __name__ == "__main__":
    main()
