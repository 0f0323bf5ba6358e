"""Short checks of many client releases. Started by ../run as `python -m releases RUNTIME FOLDER`.

Java has its own checks, in java/. Every other library has one program, which uses only calls that
all its releases have. `PROGRAM NAME transactions|plain` takes these steps and exits:

1. It creates the topic NAME with one partition and three replicas, and writes `first`.
2. It writes `aborted` in a transaction that it aborts, and `last` in one that it commits. With
   `plain`, it only writes `last`.
3. It reads the topic in the group NAME, with `read_committed` if it has that, and prints each value.
4. After `last`, it commits its offset.
"""

import subprocess
import sys
from pathlib import Path

from checks import check, expect
from exactly_once import cluster
from exactly_once.program import PATIENCE

from .catalog import JAVA, Library, releases
from .manual import check_listed

HERE = Path(__file__).resolve().parent
JVM = ["java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]


def program(library: Library, folder: Path) -> list[str | Path]:
    python = folder.parent / "python/bin/python"
    return {
        "spring": [*JVM, "-cp", f"{folder}/classes:{folder}/libs/*", "releases.Application"],
        "python": ["env", f"PYTHONPATH={folder}", python, HERE / "python_program.py", library.name],
        "go": [folder / "program"],
        "node": ["env", f"NODE_PATH={folder}/node_modules", "node", HERE / "kafkajs_program.js"],
    }[library.runtime]


def check_release(library: Library, version: str, root: Path) -> None:
    name = library.label(version)
    transactions = version not in library.without_transactions
    command = [*program(library, root / name), name, "transactions" if transactions else "plain"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    expect(result.returncode == 0, f"exit status {result.returncode}: {result.stderr[-500:]}")
    expect(result.stdout.split() == ["first", "last"], f"it read {result.stdout.split()}")

    rows = cluster.read(name, isolation="read_uncommitted")
    written = ["first", "aborted", "last"] if transactions else ["first", "last"]
    expect([row.value for row in rows] == written, f"the log holds {rows}")
    committed = cluster.committed_offset(name, name)
    expect(committed == rows[-1].offset + 1, f"it committed offset {committed} after {rows[-1]}")


def main(runtime: str, root: Path) -> None:
    if runtime == "java":
        check("listed-in-manual", check_listed)
        options = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{root}/classes:{root}/libs/*"]
        # Loading the classes of every release would otherwise cause many full collections.
        options += ["-Xms512M", "-XX:MetaspaceSize=512M"]
        sys.exit(subprocess.call([*JVM, *options, "Releases", root, *JAVA]))
    for library, version in releases(runtime):
        check(library.label(version), check_release, library, version, root)


main(sys.argv[1], Path(sys.argv[2]))
