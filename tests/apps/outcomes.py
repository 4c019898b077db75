"""What has become of the jobs of one cell of the table, and which outcomes fail the run."""

import math
from collections import Counter
from dataclasses import dataclass, field

JOBS = ("lost", "doubled", "stuck")
ALL = (*JOBS, "errors")


@dataclass(frozen=True)
class Column:
    title: str
    way: str
    kills: bool
    # The counts that must be 0.
    judged: tuple
    # A stock Sentinel takes many seconds for each event.
    most_events: float = math.inf

    @property
    def has_module(self):
        return self.way not in ("stock", "plain")


COLUMNS = {
    "node-hand-over": Column("a node that survives: hand-over", "node", False, ALL),
    "node-kill": Column("a node that survives: `kill -9`", "node", True, ALL),
    "gateway-hand-over": Column("a gateway: hand-over", "gateway", False, ALL),
    "gateway-kill": Column("a gateway: `kill -9`", "gateway", True, ALL),
    "sentinel-hand-over": Column("Sentinel URL: hand-over", "sentinel", False, JOBS),
    "stock-hand-over": Column("stock Sentinel: `FAILOVER`", "stock", False, (), most_events=1),
    "stock-kill": Column("`kill -9`", "stock", True, (), most_events=5),
    "plain-server": Column("a plain server: no fault", "plain", False, ALL, most_events=3),
}


@dataclass
class Outcome:
    events: int = 0
    jobs: int = 0
    # Accepted, never run, and in no key.
    lost: list = field(default_factory=list)
    doubled: list = field(default_factory=list)
    # Still in a key when the workers have fallen idle. Such a job is run late, again, or never.
    stuck: list = field(default_factory=list)
    errors: list = field(default_factory=list)
    longest_call_s: float = 0
    # Why the cell has ended before its last event.
    broken_off: str = ""

    def text(self):
        counts = [len(getattr(self, name)) for name in ALL]
        text = " / ".join(map(str, counts)) if any(counts) else "0"
        return f"{text}, broken off after {self.events}" if self.broken_off else text

    def failures(self, column, longest_call_s):
        if not column.judged:
            return []
        failures = [f"{len(found)} {name}, first {found[0]}" for name in column.judged if (found := getattr(self, name))]
        if self.longest_call_s > longest_call_s:
            failures.append(f"a call has taken {self.longest_call_s:.1f} s, more than {longest_call_s} s")
        if self.broken_off or not self.jobs:
            failures.append(self.broken_off or "no job was accepted")
        return failures


class Ledger:
    """The lines that applications.py describes."""

    def __init__(self):
        self.accepted, self.runs, self.errors = set(), Counter(), []
        self.answers = self.newest_run = self.longest_call_s = 0

    def note(self, line):
        match line.split(maxsplit=1):
            case ["accepted", job]:
                self.accepted.add(job.strip())
                self.answers += 1
            case ["refused", text]:
                self.errors.append(text.strip())
                self.answers += 1
            case ["ran", job]:
                self.runs[job.strip()] += 1
                self.newest_run = max(self.newest_run, int(job.strip().removeprefix("job-")))
            case ["waited", seconds]:
                self.longest_call_s = max(self.longest_call_s, float(seconds))
            case _:
                self.errors.append(line.removeprefix("error ").strip())

    def outcome(self, held):
        """`held` are the jobs that some key names."""
        return Outcome(
            jobs=len(self.accepted),
            lost=sorted(self.accepted - self.runs.keys() - held),
            doubled=sorted(job for job, runs in self.runs.items() if runs > 1),
            stuck=sorted(held),
            errors=list(self.errors),
            longest_call_s=self.longest_call_s,
        )


def table(outcomes, events):
    """The Markdown of `outcomes[row][column]`. `events` has the number of events of each column."""
    lines = [["", *(f"{COLUMNS[name].title} ({count})" for name, count in events.items())]]
    lines += [[row, *(cells[name].text() if name in cells else "" for name in events)] for row, cells in outcomes.items()]
    head, *rows = ("|" + "".join(f" {text} |" if text else " |" for text in line) for line in lines)
    return "\n".join([head, "|---" * len(lines[0]) + "|", *rows])
