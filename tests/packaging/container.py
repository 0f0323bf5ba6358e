"""Runs the image without a container engine.

A container gets a read-only root, a network namespace on a common bridge, and the image's user and
environment. Its entry point is PID 1. A common /etc/hosts stands in for DNS.
"""

import functools
import itertools
import json
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import TIMEOUT_SECONDS, VERSION, Command, PackageTest, artefact, run, scratch, succeeds

NUMBERS = itertools.count(2)


class Image:
    def __init__(self) -> None:
        archive, work = artefact(f"rookery-{VERSION}-image.tar"), scratch()
        self.tags = json.loads(run("tar", "-xOf", archive, "manifest.json"))[0]["RepoTags"]
        self.config = json.loads(run("skopeo", "inspect", "--config", "--raw", f"docker-archive:{archive}"))["config"]
        self.root = work / "root"
        run("skopeo", "copy", f"docker-archive:{archive}", f"oci:{work}/oci:image")
        run("umoci", "raw", "unpack", "--image", f"{work}/oci:image", self.root)
        self.hosts = {"localhost": "127.0.0.1"}
        (self.root / "proc").mkdir(exist_ok=True)

    def volume(self, path: str) -> Path:
        """Returns a new volume. As in Docker, it starts as a copy of the image's directory."""
        volume = scratch() / "volume"
        run("cp", "-a", f"{self.root}{path}", volume)
        return volume

    def register(self, names: Sequence[str], address: str) -> None:
        self.hosts.update(dict.fromkeys(names, address))
        new = self.root / "etc/hosts.new"
        new.write_text("".join(f"{address} {name}\n" for name, address in self.hosts.items()))
        new.replace(self.root / "etc/hosts")


@functools.cache
def image() -> Image:
    return Image()


def host_client() -> Command:
    """The binary outside any container, where it cannot resolve the containers' names."""
    return [image().root / "usr/bin/rookery"]


def security_files(*hosts: str) -> Path:
    """Returns a new directory with the files of `rookery security init`."""
    directory = scratch()
    run(*host_client(), "security", "init", directory, *(f"--host={host}" for host in hosts))
    return directory


class Container:
    """A running container. Each gets a new address, as it may under an engine."""

    def __init__(
        self,
        test: PackageTest,
        names: Sequence[str],
        volumes: Mapping[str, Path],
        environment: Mapping[str, str],
        arguments: Sequence[str] = (),
        user: str = "",
    ) -> None:
        number, config, root = next(NUMBERS), image().config, scratch()
        self.test, self.address = test, f"10.99.0.{number}"
        network = f"container{number}"
        run("ip", "netns", "add", network)
        run("ip", "link", "add", network, "up", "master", "containers", "type", "veth", "peer", "eth0", "netns", network)
        setup = f"address add {self.address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run("ip", "-netns", network, "-batch", "-", stdin=setup)
        image().register(names, self.address)

        run("mount", "--bind", "--read-only", image().root, root)
        run("mount", "-t", "proc", "proc", root / "proc")
        for path, volume in volumes.items():
            Path(f"{image().root}{path}").mkdir(parents=True, exist_ok=True)
            run("mount", "--bind", volume, f"{root}{path}")

        variables = [*config["Env"], *(f"{name}={value}" for name, value in environment.items())]
        chroot = ["chroot", f"--userspec={user or config['User']}", str(root)]
        # The prefix of a command that runs inside the container.
        self.exec = ["ip", "netns", "exec", network, "env", "-i", *variables, *chroot]
        self.rookery = [*self.exec, *config["Entrypoint"]]
        self.process = test.spawn("unshare", "--pid", "--fork", *self.rookery, *(arguments or config["Cmd"]))
        test.addCleanup(self.send, signal.SIGKILL)

    def publish(self, host_port: int, port: int) -> None:
        self.test.spawn("socat", f"TCP-LISTEN:{host_port},bind=127.0.0.1,reuseaddr,fork", f"TCP:{self.address}:{port}")

    def wait_healthy(self, check: Sequence[str]) -> None:
        self.test.assertEqual(check[0], "CMD", "the image has no shell")
        self.test.until("the health check passes", lambda: succeeds(*self.exec, *check[1:]))

    def send(self, number: signal.Signals) -> None:
        if self.process.poll() is None:
            os.kill(int(run("pgrep", "--parent", str(self.process.pid))), number)

    def stop(self) -> None:
        self.send(signal.SIGTERM)
        self.test.assertEqual(self.process.wait(TIMEOUT_SECONDS), 0)
