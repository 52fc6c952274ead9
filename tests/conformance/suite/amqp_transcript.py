"""Reads and writes the files of scripted AMQP sessions. fixtures/amqp-sessions/README.md describes the format."""
import dataclasses
import re

QUOTED = r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*\""""
LINE_WIDTH = 130
KINDS = {"classic": "durable", "quorum": "durable x-queue-type=quorum", "exclusive": "exclusive"}


def split(text, separator):
    """Splits at a character, except inside quotes."""
    return [part.strip() for part in re.findall(f"(?:{QUOTED}|[^{separator}])+", text)]


@dataclasses.dataclass
class Step:
    request: str
    # By queue kind: RabbitMQ's replies, and Millrace's where they differ on purpose.
    recorded: dict
    intended: dict = dataclasses.field(default_factory=dict)
    # The `!` and `=` lines as they were written.
    differences: list = dataclasses.field(default_factory=list)

    def lines(self):
        yield f"> {self.request}"
        groups = {}
        for kind, replies in self.recorded.items():
            groups.setdefault(tuple(replies), []).append(kind)
        for replies, kinds in groups.items():
            lines, prefix = [], f"< [{' '.join(kinds)}]" if len(groups) > 1 else "<"
            for reply in replies:
                if lines and len(lines[-1]) + len(reply) < LINE_WIDTH:
                    lines[-1] += f"; {reply}"
                else:
                    lines.append(f"{prefix} {reply}")
            yield from lines
        yield from self.differences


@dataclasses.dataclass
class Session:
    title: str
    kinds: list
    steps: list = dataclasses.field(default_factory=list)

    def text(self):
        kinds = f"[{' '.join(self.kinds)}] " if self.kinds != [""] else ""
        return "\n".join([f"# {kinds}{self.title}", *(line for step in self.steps for line in step.lines()), ""])

    def add(self, mark, kinds, text):
        if mark == ">":
            self.steps.append(Step(text, {kind: [] for kind in self.kinds}))
            return
        step = self.steps[-1]
        for kind in kinds or (step.intended if mark == "=" else self.kinds):
            if mark == "!":
                step.intended[kind] = []
            else:
                (step.recorded if mark == "<" else step.intended)[kind] += split(text, ";")


def read(path):
    sessions = []
    for line in filter(None, path.read_text().splitlines()):
        if not (found := re.fullmatch(r"([#><!=]) (?:\[([a-z ]+)\] )?(.+)", line)):
            raise ValueError(f"{path}: cannot parse {line!r}")
        mark, kinds, text = found.groups("")
        if mark == "#":
            sessions.append(Session(text, kinds.split() or [""]))
            continue
        sessions[-1].add(mark, kinds.split(), text)
        if mark in "!=":
            sessions[-1].steps[-1].differences.append(line)
    return sessions


def write(path, sessions):
    path.write_text("\n".join(session.text() for session in sessions))
