"""Decides which steps start next. It runs nothing itself."""
from collections.abc import Iterable

from table import Step


class Schedule:
    """Invariant: a step starts after the selected steps in its `needs` and `after`, and never beside another with its lock.

    At most `jobs` steps run at normal priority, and `idle_jobs` at idle priority. A step that is `alone` is the only one at its priority.
    """

    def __init__(self, steps: Iterable[Step], jobs: int, idle_jobs: int) -> None:
        steps = list(steps)
        # The longest chains of steps go first, so that the run does not end with one of them on its own.
        self.waiting = sorted(steps, key=lambda step: -chain_seconds(step, steps))
        self.running: list[Step] = []
        self.failed: set[str] = set()
        self.jobs = jobs
        self.idle_jobs = idle_jobs

    @property
    def is_done(self) -> bool:
        return not (self.waiting or self.running)

    def has_slot(self, step: Step) -> bool:
        others = [other for other in self.running if other.idle == step.idle]
        if step.alone or any(other.alone for other in others):
            return not others
        return len(others) < (self.idle_jobs if step.idle else self.jobs)

    def start_next(self) -> Step | None:
        unfinished = {step.name for step in self.waiting + self.running}
        locks = {step.lock for step in self.running if step.lock}
        for step in self.waiting:
            if self.has_slot(step) and step.lock not in locks and unfinished.isdisjoint(step.needs + step.after):
                self.waiting.remove(step)
                self.running.append(step)
                return step
        return None

    def finish(self, step: Step, has_passed: bool) -> list[Step]:
        """Returns the steps that cannot run because of this result."""
        self.running.remove(step)
        if not has_passed:
            self.failed.add(step.name)
        blocked = []
        while found := next((it for it in self.waiting if self.failed.intersection(it.needs)), None):
            self.waiting.remove(found)
            self.failed.add(found.name)
            blocked.append(found)
        return blocked


def chain_seconds(step: Step, steps: list[Step]) -> int:
    """The time of a step and of the longest chain of steps that wait for it."""
    later = [chain_seconds(other, steps) for other in steps if step.name in other.needs + other.after]
    return step.seconds + max(later, default=0)
