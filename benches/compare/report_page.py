"""Joins the benchmarks' tables and charts into one HTML page. Each row that compares subjects gets a bar in each cell."""
import base64
import html
import itertools
import pathlib
import re
from collections.abc import Iterator

STYLE = """body { font: 15px/1.4 sans-serif; max-width: 75em; margin: 2em auto; padding: 0 1em }
table { border-collapse: collapse } th, td { border-bottom: 1px solid #ddd; padding: .3em .8em; text-align: left }
td div { height: .6em; background: #1b9e77 } img { max-width: 100% }"""


def leading_number(cell: str) -> float:
    found = re.match(r"\d[\d,]*(\.\d+)?(e[+-]\d+)?", cell)
    return float(found[0].replace(",", "")) if found else 0


def table(lines: list[str]) -> Iterator[str]:
    head, _, *rows = ([cell.strip() for cell in line.strip().strip("|").split("|")] for line in lines)
    is_subject = [head[0].lower() == "measure" and index > 0 and not re.search("÷|ratio|target|met$", title, re.IGNORECASE)
                  for index, title in enumerate(head)]
    yield "<table><tr>" + "".join(f"<th>{html.escape(title)}" for title in head)
    for row in rows:
        values = [leading_number(cell) if counts else 0 for cell, counts in zip(row, is_subject, strict=False)]
        yield "<tr>"
        for cell, value in zip(row, values, strict=False):
            bar = f'<div style="width: {8 * value / max(values):.2f}em"></div>' if value and sum(map(bool, values)) > 1 else ""
            yield f"<td>{html.escape(cell)}{bar}"
    yield "</table>"


def section(path: pathlib.Path) -> Iterator[str]:
    yield f"<h2>{html.escape(path.name)}</h2>"
    if path.suffix == ".svg":
        yield f'<img alt="{html.escape(path.stem)}" src="data:image/svg+xml;base64,{base64.b64encode(path.read_bytes()).decode()}">'
        return
    for is_table, group in itertools.groupby(path.read_text().splitlines(), lambda line: line.startswith("|")):
        lines = [line for line in group if line and not line.startswith("![")]
        yield from table(lines) if is_table and len(lines) > 1 else (f"<p>{html.escape(line)}" for line in lines)


def write(results: pathlib.Path, failed: list[str]) -> pathlib.Path:
    parts = [f'<!doctype html><meta charset="utf-8"><title>Millrace benchmarks</title><style>{STYLE}</style><h1>Millrace benchmarks</h1>']
    if failed:
        parts.append(f"<p><b>These benchmarks failed, so their results are incomplete or from an earlier run: {', '.join(failed)}.</b>")
    for path in sorted([*results.glob("*.md"), *results.glob("*.svg")]):
        parts += section(path)
    page = results / "report.html"
    page.write_text("\n".join(parts))
    return page
