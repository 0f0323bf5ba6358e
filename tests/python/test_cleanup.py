"""No process or file remains, however pytest ends."""

import os
import signal
import subprocess
import sys

import pytest
import rookery
from support import SECONDS, leftovers, processes, wait_until

# The fork keeps every descriptor of pytest open until the outer test closes standard input.
VICTIM = """
import os, signal, time

# A shell's background jobs ignore SIGINT.
signal.signal(signal.SIGINT, signal.default_int_handler)

def test_victim(rookery_broker, rookery_cluster):
    rookery_cluster.nodes[0].pause()
    if os.fork() == 0:
        os.setsid()
        os.write(1, b"\\nready %d\\n" % os.getpid())
        os.read(0, 1)
        os._exit(0)
    time.sleep(600)
"""


@pytest.mark.parametrize(
    "send, number",
    [(os.kill, signal.SIGKILL), (os.killpg, signal.SIGKILL), (os.killpg, signal.SIGINT)],
    ids=["kill", "kill-group", "ctrl-c"],
)
def test_ending_pytest_ends_the_nodes_despite_a_pause_and_a_fork(send, number, scratch, tmp_path):
    (tmp_path / "test_victim.py").write_text(VICTIM)
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", "-s"],
        cwd=tmp_path,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as victim:
        try:
            fork = next(int(line.split()[1]) for line in victim.stdout if line.startswith("ready "))
            assert sum("rookery server" in command for command in processes(scratch).values()) == 4
            send(victim.pid, number)
            victim.wait(SECONDS)
            wait_until(lambda: processes(scratch).keys() == {fork})
            assert list(scratch.iterdir()) == []
        finally:
            victim.kill()
    wait_until(lambda: not leftovers(scratch))


def test_a_fork_that_leaves_the_with_block_does_not_end_the_broker():
    program = """
import os, sys, rookery
with rookery.Broker() as broker:
    if os.fork() == 0:
        sys.exit()
    os.wait()
    broker.log()
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=SECONDS)


def test_a_broker_that_is_never_closed_ends_with_its_program(scratch):
    subprocess.run([sys.executable, "-c", "import rookery; rookery.Broker()"], check=True, timeout=SECONDS)
    wait_until(lambda: not leftovers(scratch))


def test_the_next_start_deletes_only_the_directory_of_a_killed_supervisor(scratch):
    foreign = scratch / "rookery-test-foreign"
    foreign.mkdir()
    with rookery.Broker() as orphan:
        [abandoned] = set(scratch.iterdir()) - {foreign}
        [supervisor] = [pid for pid, command in processes(scratch).items() if "_supervisor_main" in command]
        with rookery.Broker():
            [in_use] = set(scratch.iterdir()) - {foreign, abandoned}
            os.kill(supervisor, signal.SIGKILL)
            wait_until(lambda: not processes(abandoned))
            with pytest.raises(rookery.RookeryError, match="supervisor .* is lost"):
                orphan.log()
            with rookery.Broker():
                assert (abandoned.exists(), in_use.exists(), foreign.exists()) == (False, True, True)
    foreign.rmdir()
