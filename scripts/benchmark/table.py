#!/usr/bin/env python3
"""table.py TITLE UNIT PICTURE: passes on what it reads, and draws of the Markdown table in it the columns that end in ", UNIT" against the first."""

import os
import sys

sys.dont_write_bytecode = True  # nothing is left in the source tree
import pictures  # noqa: E402

title, unit, picture = sys.argv[1:]
table = []
for line in sys.stdin:
    print(line, end="", flush=True)
    if line.startswith("| "):
        table.append([cell.strip() for cell in line.strip().strip("|").split("|")])
if len(table) < 2:
    sys.exit("nothing was measured")
(names, *rows), end = table, f", {unit}"
curves = [(name.removesuffix(end), [(float(row[0]), float(row[n])) for row in rows if float(row[n]) > 0]) for n, name in enumerate(names) if name.endswith(end)]
os.makedirs(os.path.dirname(picture), exist_ok=True)
with open(picture, "w") as f:
    f.write(pictures.orders(title, names[0], unit, curves))
print(f"picture: {picture}")
