#!/usr/bin/env python3
"""Prints the notices and licence texts of the libraries that are linked into the binary.

The texts come from console/vendor and the sources that cargo has fetched. A crate without one takes
that of a crate with the same repository and licence. Otherwise it is an error, unless the crate
offers Apache-2.0, whose text names no copyright holder.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
APACHE = (ROOT / "LICENSE").read_text()
NOTICE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# C and C++ code inside crates. RocksDB and Zstandard also offer the GPL; Rookery does not use it.
BUNDLED = {
    "librocksdb-sys": {
        "RocksDB, Copyright (c) Facebook, Inc. and its affiliates": "rocksdb/LICENSE.Apache",
        "LevelDB, part of RocksDB": "rocksdb/LICENSE.leveldb",
        "xxHash, part of RocksDB": "rocksdb/util/xxhash.h",
    },
    "zstd-sys": {"Zstandard": "zstd/LICENSE"},
}


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, text=True)


def read_notice(path: Path) -> str:
    """Returns a licence file, or the first block comment with a copyright notice in a C header."""
    text = path.read_text(encoding="utf-8", errors="replace")
    if path.suffix == ".h":
        return next(found[0] for found in re.finditer(r"/\*.*?\*/", text, re.DOTALL) if "Copyright" in found[0])
    return text


def crate_notices(manifest: str) -> list[str]:
    files = [path for path in sorted(Path(manifest).parent.iterdir()) if NOTICE_FILE.match(path.name)]
    return [read_notice(file) for path in files for file in (sorted(path.iterdir()) if path.is_dir() else [path])]


def console_notices() -> Iterator[tuple[str, str]]:
    """Reads the table of vendored libraries, which scripts/check-licences keeps complete."""
    vendor = ROOT / "console/vendor"
    for line in (vendor / "README.md").read_text().splitlines():
        if line.startswith("| `"):
            directory, packages, licence = (cell.strip() for cell in line.replace("`", "").split("|")[1:4])
            for path in sorted((vendor / directory).glob("LICENSE*")):
                yield f"{packages}, from npm ({licence})", read_notice(path)


def notices() -> Iterator[tuple[str, str]]:
    """Yields each library's title with each of its texts."""
    yield "The Rust standard library (MIT OR Apache-2.0)", APACHE
    yield from console_notices()
    tree = cargo("tree", "--package=rookery", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo("metadata", "--format-version=1"))["packages"]
    for crate in crates:
        name, version, licence = crate["name"], crate["version"], crate["license"]
        if not crate["source"] or (name, f"v{version}") not in linked:
            continue
        source = Path(crate["manifest_path"]).parent
        texts = crate_notices(crate["manifest_path"])
        for other in crates:
            if crate["repository"] and (other["repository"], other["license"]) == (crate["repository"], licence):
                texts = texts or crate_notices(other["manifest_path"])
        if not texts and "Apache-2.0" not in re.split(" OR |/", licence or ""):
            sys.exit(f"notices: {name} {version} has no licence file")
        for text in texts or [APACHE]:
            yield f"{name} {version} ({licence})", text
        for title, path in BUNDLED.get(name, {}).items():
            yield f"{title} (in {name} {version})", read_notice(source / path)


def main() -> None:
    titles = defaultdict(list)
    for title, text in notices():
        titles[text.strip("\n")].append(title)
    print("Rookery contains the following libraries, unmodified.")
    print("The source code of each crate is at https://crates.io/crates/NAME/VERSION.")
    for text, libraries in titles.items():
        print("", "=" * 80, *libraries, "-" * 80, text, sep="\n")


if __name__ == "__main__":
    main()
