"""Rewrites patches for code that has moved or changed: `tests/mutants/run.sh --refit`.

Code is compared as tokens, so comments, line breaks and file names do not matter. Each hunk is placed where most of its
tokens are found again. If the lines that it changes are still the same, the patch is *moved*. Otherwise its edits are
carried over token by token, and it is *guessed*: read it, and run it.
"""

import re
import sys
from collections import Counter, defaultdict
from difflib import SequenceMatcher, unified_diff
from pathlib import Path

TOKEN = re.compile(r"//.*|\w+|\S")
# Places are searched by runs of this many tokens.
RUN = 4
# The share of a hunk's tokens that a place must have.
MIN_LIKENESS = 0.6


class Misfit(Exception):
    pass


class Code:
    """A text and its tokens, without comments."""

    def __init__(self, text):
        found = [match for match in TOKEN.finditer(text) if not match[0].startswith("//")]
        self.text = text
        self.tokens = [match[0] for match in found]
        # Token i, with the space and the comments before it, is text[bounds[i]:bounds[i + 1]].
        self.bounds = [0] + [match.end() for match in found]

    def spaced_tokens(self):
        return [self.text[start:end] for start, end in zip(self.bounds, self.bounds[1:])]

    def runs(self):
        return enumerate(zip(*(self.tokens[skip:] for skip in range(RUN))))


def matcher(one, other):
    return SequenceMatcher(None, one, other, autojunk=False)


class Sources:
    def __init__(self):
        folders = ("src", "crates", "raftlog-tool/src")
        paths = sorted(path for folder in folders for path in Path(folder).rglob("*.rs"))
        self.files = {str(path): Code(path.read_text()) for path in paths}
        self.places = defaultdict(list)
        for path, code in self.files.items():
            for at, run in code.runs():
                self.places[run].append((path, at))

    def find(self, old):
        """Returns the file that is most like `old`, and the position there of each token that was found again."""
        votes = Counter()
        for offset, run in old.runs():
            for path, at in self.places[run]:
                votes[path, at - offset] += 1 / len(self.places[run])
        best = votes.most_common(2)
        if not best or len(best) == 2 and best[0][1] == best[1][1]:
            raise Misfit("its code is in no place, or in several")
        (path, start), length = best[0][0], len(old.tokens)
        first = max(0, start - length // 2)
        blocks = matcher(old.tokens, self.files[path].tokens[first : start + length * 3 // 2]).get_matching_blocks()
        positions = {block.a + i: first + block.b + i for block in blocks for i in range(block.size)}
        if len(positions) < MIN_LIKENESS * length:
            raise Misfit(f"its code has changed too much; the nearest is in {path}")
        return path, positions


def hunks(diff):
    """Yields the lines of each hunk."""
    for hunk in re.split(r"^@@.*\n", re.sub(r"^(diff|index|---|\+\+\+) .*\n", "", diff, flags=re.MULTILINE), flags=re.MULTILINE)[1:]:
        yield hunk.splitlines(keepends=True)


def side(lines, signs):
    return Code("\n" + "".join(line[1:] for line in lines if line[0] in signs))


def edits(old, new, code, positions):
    """Yields the edits from `old` to `new` as (start, end, replacement) in the text of `code`."""
    for kind, first, end, new_first, new_end in matcher(old.spaced_tokens(), new.spaced_tokens()).get_opcodes():
        if kind == "equal":
            continue
        before = positions[first - 1] + 1 if first - 1 in positions else None
        start = positions.get(first, before)
        stop = start if first == end else positions[end - 1] + 1 if end - 1 in positions else positions.get(end)
        if start is None or stop is None:
            raise Misfit("the code that it changes is gone")
        yield code.bounds[start], code.bounds[stop], new.text[new.bounds[new_first] : new.bounds[new_end]]


def is_unchanged(lines, positions):
    """Whether the tokens that a hunk replaces, and one on each side, still stand in a row."""
    changed = [at for at, line in enumerate(lines) if line[0] in "+-"]
    first, end, length = (len(side(lines[:at], " -").tokens) for at in (changed[0], changed[-1] + 1, None))
    found = [positions.get(at) for at in range(max(0, first - 1), min(length, end + 1))]
    return None not in found and found[-1] - found[0] == len(found) - 1


def refit(patch, sources):
    header, diff = re.split(r"^(?=diff --git |--- )", patch.read_text(), maxsplit=1, flags=re.MULTILINE)
    by_file, is_exact = defaultdict(list), True
    for lines in hunks(diff):
        old, new = side(lines, " -"), side(lines, " +")
        path, positions = sources.find(old)
        by_file[path] += edits(old, new, sources.files[path], positions)
        is_exact &= is_unchanged(lines, positions)
    output = [header]
    for path, changes in by_file.items():
        text = mutated = sources.files[path].text
        for start, end, replacement in sorted(changes, reverse=True):
            mutated = mutated[:start] + replacement + mutated[end:]
        output += unified_diff(text.splitlines(True), mutated.splitlines(True), f"a/{path}", f"b/{path}")
    patch.write_text("".join(output))
    return f"{'moved' if is_exact else 'GUESSED, read and run it'}: {', '.join(by_file)}"


def main():
    sources, status = Sources(), 0
    for patch in map(Path, sys.argv[1:]):
        try:
            print(f"{patch.stem}: {refit(patch, sources)}")
        except Misfit as misfit:
            print(f"{patch.stem}: FAILED, edit the patch: {misfit}")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
