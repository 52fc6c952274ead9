"""Reads the code blocks, links and anchors of Markdown pages."""
import dataclasses
import os
import pathlib
import re
import textwrap
import urllib.parse

from .broker import ROOT

FENCE = re.compile(r"^( *)```(\w*)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
NOT_SOURCE = {".git", "target", "node_modules", "bench-results"}


@dataclasses.dataclass
class Block:
    line: int
    language: str
    text: str
    # The `text` block that follows it in the same section.
    output: str | None = None


def blocks(page):
    source, found, end = (ROOT / page).read_text(), [], 0
    for fence in FENCE.finditer(source):
        language, text = fence[2], textwrap.dedent(fence[3])
        is_same_section = found and "\n#" not in source[end:fence.start()]
        if language == "text" and is_same_section and found[-1].output is None:
            found[-1].output = text
        else:
            found.append(Block(source.count("\n", 0, fence.start()) + 1, language, text))
        end = fence.end()
    if "```" in FENCE.sub("", source):
        raise ValueError(f"{page} has a code fence that is malformed or not closed")
    return found


def pages():
    for folder, folders, names in os.walk(ROOT):
        folders[:] = sorted(set(folders) - NOT_SOURCE)
        yield from (pathlib.Path(folder, name) for name in sorted(names) if name.endswith(".md"))


def anchors(path):
    """As GitHub derives them from the headings."""
    prose = FENCE.sub("", path.read_text())
    found = set(re.findall(r'<a id="([^"]+)"', prose))
    for heading in re.findall(r"^#+ (.*)", prose, re.MULTILINE):
        name = re.sub(r"[^\w\- ]", "", re.sub(r"\]\([^)]*\)", "", heading).lower()).replace(" ", "-")
        anchor, repeats = name, 0
        while anchor in found:
            repeats += 1
            anchor = f"{name}-{repeats}"
        found.add(anchor)
    return found


def broken_links(path):
    """The relative links whose file or anchor does not exist."""
    prose = re.sub(r"`[^`\n]*`", "", FENCE.sub("", path.read_text()))
    for link in re.findall(r"\]\(([^)\s]+)\)", prose):
        url = urllib.parse.urlsplit(link)
        if url.scheme:
            continue
        target = path.parent / urllib.parse.unquote(url.path) if url.path else path
        if not target.exists() or (url.fragment and target.suffix == ".md" and url.fragment not in anchors(target)):
            yield link
