#!/usr/bin/env python3
"""Writes the manual's references of all commands and HTTP routes from a rookery binary."""

import argparse
import json
import os
import re
import subprocess
import sys
import urllib.request
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True  # nothing is left in the source tree

import commands_page
import routes_page

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 60
# Other variables could appear in the help, colour it, or configure the node.
INHERITED_VARIABLES = ("PATH", "TMPDIR", "LD_LIBRARY_PATH", "LLVM_PROFILE_FILE")


def start(binary: Path, *arguments: str) -> subprocess.Popen[str]:
    """Starts the binary under the name `rookery`, without a terminal and too wide to wrap its help."""
    environment = {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}
    return subprocess.Popen(
        ["rookery", *arguments],
        executable=binary,
        env=environment | {"COLUMNS": "10000"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        encoding="utf-8",
    )


def read_help(binary: Path, words: tuple[str, ...]) -> str:
    process = start(binary, *words, "--help")
    text, errors = process.communicate()
    if process.returncode != 0:
        raise ValueError(f"`rookery {' '.join(words)} --help` failed: {errors.strip()}")
    return text


def read_openapi(binary: Path) -> routes_page.Json:
    """Fetches the document from an ephemeral node, which gives up by itself if it cannot get ready."""
    node = start(binary, "server", "--ephemeral")
    try:
        assert node.stdout
        if addresses := node.stdout.readline():
            without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            url = json.loads(addresses)["http"] + "/openapi.json"
            with without_proxy.open(url, timeout=TIMEOUT_SECONDS) as response:
                return dict(json.load(response))
    finally:
        node.terminate()
        try:
            _, errors = node.communicate(timeout=TIMEOUT_SECONDS)
        finally:
            node.kill()
    raise ValueError(f"the node did not start: {errors.strip()}")


def check_schema_names() -> None:
    """Two types with one name would silently share one schema in the OpenAPI document."""
    files: dict[str, Path] = {}
    derive = re.compile(r"#\[derive\([^)]*ToSchema[^)]*\)\]\n(?:#\[.*\n)*(?:pub\S* )?(?:struct|enum) (\w+)")
    for path in sorted(ROOT.glob("src/**/*.rs")):
        for name in derive.findall(path.read_text(encoding="utf-8")):
            if files.setdefault(name, path) != path:
                raise ValueError(f"{files[name]} and {path} both define the schema {name}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, metavar="BINARY", help="the path of the rookery binary")
    parser.add_argument("--check", action="store_true", help="write nothing, and exit with 1 if a page differs")
    arguments = parser.parse_args()
    check_schema_names()
    binary = arguments.binary.resolve()
    pages = {
        "docs/reference/commands.md": commands_page.render(partial(read_help, binary)),
        "docs/reference/routes.md": routes_page.render(read_openapi(binary)),
    }
    status = 0
    for name, text in pages.items():
        path, content = ROOT / name, text.encode()
        if path.exists() and path.read_bytes() == content:
            continue
        if arguments.check:
            print(f"{name} is out of date: `make fix` writes it", file=sys.stderr)
            status = 1
        else:
            path.write_bytes(content)
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, ValueError, subprocess.TimeoutExpired) as error:
        sys.exit(f"reference: {error}")
