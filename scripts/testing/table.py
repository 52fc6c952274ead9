"""Reads and checks scripts/steps.toml, and selects steps from it."""
import dataclasses
import itertools
import os
import pathlib
import re
import tomllib
from collections.abc import Iterable, Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
CONFORMANCE = "tests/conformance"


class TableError(Exception):
    """The table is inconsistent, or does not have what was asked for."""


@dataclasses.dataclass(frozen=True)
class Step:
    """The head of scripts/steps.toml explains the fields."""

    name: str
    area: str
    run: list[str]
    needs: list[str] = dataclasses.field(default_factory=list)
    after: list[str] = dataclasses.field(default_factory=list)
    covers: list[str] = dataclasses.field(default_factory=list)
    lock: str = ""
    long: bool = False
    idle: bool = False
    alone: bool = False
    seconds: int = 0

    @property
    def limit_s(self) -> int:
        """The time after which the step is stuck rather than slow. An idle step may wait long for a core."""
        if self.long:
            return 14400
        return 4500 if self.idle else max(900, 5 * self.seconds)


@dataclasses.dataclass(frozen=True)
class Table:
    steps: dict[str, Step]
    groups: dict[str, list[str]]
    units: dict[str, list[str]]

    @classmethod
    def parse(cls, text: str) -> Table:
        document = tomllib.loads(text)
        groups = document.pop("groups", {})
        units = document.pop("units", {})
        steps: dict[str, Step] = {}
        for area, declared in document.items():
            for name, fields in declared.items():
                if name in steps or name in groups:
                    raise TableError(f"step {name} is declared twice")
                commands = fields.pop("run")
                steps[name] = Step(name, area, [commands] if isinstance(commands, str) else commands, **fields)
        named = [name for step in steps.values() for name in step.needs + step.after]
        if unknown := set(named).union(*groups.values()) - set(steps):
            raise TableError(f"step {min(unknown)} is named but not declared")
        return cls(steps, groups, units)

    @classmethod
    def read(cls) -> Table:
        return cls.parse((ROOT / "scripts/steps.toml").read_text())

    @property
    def areas(self) -> list[str]:
        return list(dict.fromkeys(step.area for step in self.steps.values()))

    def members(self, names: list[str]) -> set[str]:
        """The steps that these names of steps and groups stand for."""
        return {member for name in names for member in self.groups.get(name, [name])}

    def split(self, words: list[str]) -> tuple[list[str], list[str]]:
        """Splits a command line into names and arguments. Only a single name can have arguments."""
        known = {*self.steps, *self.groups}
        unknown = [word for word in words if word not in known]
        if not unknown:
            return words, []
        # After an option, a step's name may be that option's value.
        plain = itertools.takewhile(lambda word: not word.startswith("-"), words[1:])
        if words[0] not in known or known.intersection(plain):
            raise TableError(f"no step `{unknown[0]}`; there are: {' '.join(sorted(known))}")
        return words[:1], words[1:]

    def select(self, names: list[str], areas: list[str], full: bool) -> list[Step]:
        """The named steps and those of the areas, or else all. Long steps come only by name or with `full`."""
        chosen = self.members(names)
        for step in self.steps.values():
            is_wanted = step.area in areas or not (names or areas)
            if is_wanted and (full or not step.long):
                chosen.add(step.name)
        return [step for step in self.steps.values() if step.name in chosen]

    def with_needs(self, steps: list[Step]) -> list[Step]:
        chosen = {step.name for step in steps}
        pending = list(steps)
        while pending:
            for name in set(pending.pop().needs) - chosen:
                chosen.add(name)
                pending.append(self.steps[name])
        return [step for step in self.steps.values() if step.name in chosen]

    def uncovered(self, scripts: Iterable[str]) -> list[str]:
        """Those of the scripts that no step runs."""
        words = {word for step in self.steps.values() for line in step.run + step.covers for word in re.findall(r"[\w./-]+", line)}
        return sorted(set(scripts) - words)

    def area_of_test(self, package: str, test: str) -> str:
        """The area of a Rust test: that of the longest entry in [units] that is a prefix of its path."""
        path = f"{package}::{test}::"
        matches = [(len(entry), area) for area, entries in self.units.items() for entry in entries if path.startswith(f"{entry}::")]
        if not matches:
            raise TableError(f"{package} belongs to no area: add it to [units] in scripts/steps.toml")
        return max(matches)[1]


def conformance_scripts() -> Iterator[str]:
    top = ROOT / CONFORMANCE
    for path in (*top.glob("*"), *top.glob("*/*")):
        if path.is_file() and os.access(path, os.X_OK) and path.parent.name not in ("suite", "drivers", "fixtures"):
            yield str(path.relative_to(ROOT))
