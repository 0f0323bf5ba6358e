"""A MkDocs hook that takes the site's navigation from the manual's index, so there is one list."""

import re
from pathlib import Path
from typing import Any

INDEX = "README.md"


def on_config(config: Any) -> None:
    _, *sections = Path(config.docs_dir, INDEX).read_text().split("\n## ")
    config.nav = [{"Overview": INDEX}]
    for section in sections:
        config.nav.append({section.splitlines()[0]: re.findall(r"\]\(([^)#]+\.md)\)", section)})
