"""Checks that the tables in docs/reference/mqtt.md cover every normative statement, and name tests that exist."""
import re

from ..broker import ROOT
from ..report import check, check_equal
from .client import CASES

# The numbered statements of each standard, by protocol level.
STATEMENTS = {
    4: """1.5.3-1..3 2.2.2-1..2 2.3.1-1..7 3.1.0-1..2 3.1.2-1..24 3.1.3-1..11 3.1.4-1..5 3.2.0-1 3.2.2-1..6 3.3.1-1..12 3.3.2-1..3
          3.3.4-1 3.3.5-1..2 3.6.1-1 3.8.1-1 3.8.3-1..4 3.8.4-1..6 3.9.3-1..2 3.10.1-1 3.10.3-1..2 3.10.4-1..6 3.12.4-1 3.14.1-1
          3.14.4-1..3 4.1.0-1..2 4.3.1-1 4.3.2-1..2 4.3.3-1..2 4.4.0-1 4.5.0-1..2 4.6.0-1..6 4.7.1-1..3 4.7.2-1 4.7.3-1..4
          4.8.0-1..2 6.0.0-1..4 7.0.0-1..2 7.1.1-1 7.1.2-1""",
    5: """1.5.4-1..3 1.5.5-1 1.5.7-1 2.1.3-1 2.2.1-2..6 2.2.2-1 3.1.0-1..2 3.1.2-1..30 3.1.3-1..12 3.1.4-1..6 3.2.0-1..2
          3.2.2-1..22 3.3.1-1..13 3.3.2-1..20 3.3.4-1..10 3.4.2-1..3 3.5.2-1..3 3.6.1-1 3.6.2-1..3 3.7.2-1..3 3.8.1-1 3.8.3-1..5
          3.8.4-1..8 3.9.2-1..2 3.9.3-1..2 3.10.1-1 3.10.3-1..2 3.10.4-1..6 3.11.2-1..2 3.11.3-1..2 3.12.4-1 3.14.0-1 3.14.1-1
          3.14.2-1..4 3.14.4-1..3 3.15.1-1 3.15.2-1..3 4.1.0-1..2 4.2-1 4.3.1-1 4.3.2-1..5 4.3.3-1..13 4.4.0-1..2 4.5.0-1..2
          4.6.0-1..6 4.7.0-1 4.7.1-1..2 4.7.2-1 4.7.3-1..4 4.8.2-1..6 4.9.0-1..3 4.12.0-1..7 4.12.1-1..2 4.13.1-1 4.13.2-1
          6.0.0-1..4""",
}


def expand(text):
    return {f"{section}-{number}" for section, first, last in re.findall(r"([\d.]+)-(\d+)(?:\.\.(\d+))?", text)
            for number in range(int(first), int(last or first) + 1)}


def check_tables():
    tests = {function.__name__ for function in CASES}
    for path in (ROOT / "queues/mqtt/src").rglob("*.rs"):
        tests.update(re.findall(r"#\[test\]\s+(?:pub\S* )?fn (\w+)", path.read_text()))
    page = (ROOT / "docs/reference/mqtt.md").read_text().partition("\n## Conformance")[2]
    rows = [line.split("|")[1:-1] for line in page.splitlines() if line.startswith("|")]
    for subject, _, _, evidence in rows:
        check(evidence.strip(), f"no test or reason for:{subject}")
        check_equal(set(re.findall(r"`(\w+)`", evidence)) - tests, set(), "tests that do not exist")
    for column, (version, statements) in enumerate(STATEMENTS.items(), 1):
        listed = expand(" ".join(row[column] for row in rows))
        check_equal(sorted(listed ^ expand(statements)), [], f"missing or unknown statements of protocol level {version}")
    return " and ".join(str(len(expand(statements))) for statements in STATEMENTS.values()) + " statements"
