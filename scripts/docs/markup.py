"""Writes Markdown that GitHub and MkDocs render alike."""

import html
import re
import textwrap
from collections import Counter
from collections.abc import Iterable, Sequence

WIDTH = 120
# A code span or rustdoc link, a page of the manual, or a flag.
TOKEN = re.compile(
    r"\[`(?P<item>[^`]+)`\](?:\([^)]*\))?|`(?P<code>[^`]+)`|\bdocs/(?P<page>[\w/-]+\.md)"
    r"|(?<![\w-])(?P<flag>--[a-z][a-z-]*(?: json\b)?)"
)


def code(text: str) -> str:
    # In a table, GitHub needs a backslash before a bar in a code span, and MkDocs would print it.
    return f"<code>{escape(text)}</code>" if "|" in text or "`" in text else f"`{text}`"


def escape(text: str) -> str:
    text = re.sub(r"[\\`*\[\]]|(?<![^\W_])_|_(?![^\W_])", r"\\\g<0>", html.escape(text, quote=False))
    return text.replace("|", "&#124;").replace("~", "&#126;").replace("$", "&#36;")


def inline(text: str) -> str:
    """Converts plain text with code spans to one line of a page in docs/reference."""
    text = " ".join(text.split())
    result, position = "", 0
    for token in TOKEN.finditer(text):
        result += escape(text[position : token.start()])
        if page := token["page"]:
            result += f"[{page}](../{page})"
        else:
            result += code(token["item"] or token["code"] or token["flag"])
        position = token.end()
    return result + escape(text[position:])


def sentences(parts: Iterable[str]) -> str:
    """Joins the parts that are not empty, and ends each with a full stop."""
    return " ".join(part if part.endswith((".", ":")) else f"{part}." for part in parts if part)


def paragraph(markdown: str) -> str:
    """Wraps a line, but not inside code or a link, nor before what would begin a list or a heading."""
    joined = re.sub(r"`[^`]+`|\[[^\]]*\]\(| (?=[-+#=]|\d+[.)])", lambda kept: kept[0].replace(" ", "\0"), markdown)
    return textwrap.fill(joined, WIDTH, break_long_words=False, break_on_hyphens=False).replace("\0", " ")


def fenced(language: str, lines: Iterable[str]) -> str:
    return "\n".join([f"```{language}", *lines, "```"])


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Leaves out the columns that are empty in every row. Without rows, the result is empty."""
    if not rows:
        return ""
    columns = [index for index in range(len(header)) if any(row[index] for row in rows)]
    head, *body = ("| " + " | ".join(row[index] for index in columns) + " |" for row in [header, *rows])
    return "\n".join([head, "|" + "---|" * len(columns), *body])


def anchor(heading: str) -> str:
    return re.sub(r"[^\w-]", "", heading.lower().replace(" ", "-"))


def link(text: str, heading: str) -> str:
    return f"[{text}](#{anchor(heading)})"


def page(blocks: Iterable[str]) -> str:
    """Joins the blocks that are not empty. Fails if two headings have the same anchor."""
    kept = [block for block in blocks if block]
    anchors = Counter(anchor(block.lstrip("# ")) for block in kept if block.startswith("#"))
    if repeated := [name for name, count in anchors.items() if count > 1]:
        raise ValueError(f"several headings have the anchor {', '.join(repeated)}")
    return "\n\n".join(kept) + "\n"
