"""Reads commands and files from the manual's pages, so that tests follow what a reader sees."""

import re
from typing import NamedTuple

from harness import ROOT


class Block(NamedTuple):
    """A fenced block and the text between it and the block or heading before it."""

    before: str
    language: str
    body: str

    @property
    def path(self):
        """The file that the text before it names."""
        return re.findall(r"`(/etc/\S+)`", self.before)[-1]


def blocks(page, heading, **replacements):
    """The blocks of one section, with each key of `replacements` replaced by its value."""
    text = (ROOT / page).read_text()
    for old, new in replacements.items():
        text = text.replace(old, new)
    found, section = [], text.split(f"# {heading}\n", 1)[1]
    while match := re.match(r"(.*?)^```(\w+)\n(.*?)^```\n", section, re.S | re.M):
        if re.search(r"^#+ ", match[1], re.M):
            break
        found.append(Block(*match.groups()))
        section = section[match.end():]
    assert found, f"{page} has no block under {heading}"
    return found
