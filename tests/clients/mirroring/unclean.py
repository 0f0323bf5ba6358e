"""An unclean election on the source replaces records that the mirror has copied."""

from checks import expect, wait_for

from .clusters import PATIENCE, Kafka, Rookery


def run():
    with Kafka("unclean", 3) as kafka, Rookery("unclean", 3) as rookery:

        def write(value, count):
            expect(not kafka.write("risky", [("key", value)] * count), f"writing the {value} records")

        def await_copy():
            wait_for(PATIENCE, "equal logs", lambda: rookery.read("risky") == kafka.read("risky"))

        config = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
        kafka.create("risky", replica_assignment=[[2, 3]], config=config)
        write("common", 10)
        rookery.mirror("create", "--source", kafka.bootstrap)
        rookery.mirror("status", "--wait")
        kafka.kill(3)
        write("lost", 10)
        await_copy()
        before = rookery.read("risky")

        # The source's log is longer again by the time that the mirror returns.
        rookery.mirror("pause")
        kafka.kill(2)
        kafka.start(3)
        write("new", 10)
        write("new", 10)
        rookery.mirror("resume")
        wait_for(PATIENCE, "the topic stops", lambda: rookery.status("risky")["state"] == "stopped")
        print(rookery.status("risky")["error"])
        expect(rookery.read("risky") == before, "the stopped topic has changed")
        expect("risky" in rookery.mirror("verify", exit_code=1), "verify does not name the topic")

        rookery.mirror("resync", "--yes")
        rookery.mirror("status", "--wait")
        await_copy()
        rookery.await_replication()
        rookery.mirror("verify")
