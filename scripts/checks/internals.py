#!/usr/bin/env python3
"""Compares what the module uses of a server's internals between two source trees. It builds nothing.

    scripts/checks/internals.py OLD NEW

The names are those in the table of src/redis/sys/internals/mod.rs. It prints how the declaration of each differs, and exits
with 1 if one does. It sees prototypes and fields, and not what a function does.
"""

import argparse
import difflib
import re
import sys
from pathlib import Path

LIST = Path(__file__).resolve().parents[2] / "src/redis/sys/internals/mod.rs"
# Valkey's names, with those of Redis.
RENAMED = {"ValkeyModule": "RedisModule", "serverCommand": "redisCommand", "serverObject": "redisObject", "serverDb": "redisDb"}
STRING_OR_COMMENT = re.compile(r""""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])+'|/\*.*?\*/|//[^\n]*""", re.DOTALL)
FUNCTION = re.compile(r"^(?:\w[\w \t*]*[ *])(\w+)\(([^;{}]*)\)\s*\{", re.MULTILINE)
STRUCTURE = re.compile(r"^(?:typedef )?struct (?:__attribute__ ?\(\(\w+\)\) )?(\w*)\s*\{(.*?)^\} ?(\w*)", re.MULTILINE | re.DOTALL)
VARIABLE = re.compile(r"^(?!typedef|extern)(\w[\w \t*]*[ *])(\w+)\s*[=;]", re.MULTILINE)


def used_names() -> list[str]:
    """Returns the names in the columns of symbols and layouts. Those of OpenSSL are in no tree, and so never differ."""
    table = next(part for part in LIST.read_text().split("//!\n") if part.startswith("//! | file |"))
    cells = (row.split("|", 2)[2] for row in table.splitlines())
    return sorted({name for cell in cells for name in re.findall(r"`(\w+)`", cell)})


def tidy(code: str) -> str:
    return re.sub(r" ?\* ?", " *", " ".join(code.split())).replace("* *", "**")


def declarations(tree: Path) -> dict[str, list[str]]:
    """Returns the lines of each structure, function and variable that the tree defines, without comments."""
    found: dict[str, list[str]] = {}
    for path in sorted(tree.glob("src/*.[ch]")):
        code = STRING_OR_COMMENT.sub(" ", path.read_text(errors="replace"))
        for theirs, ours in RENAMED.items():
            code = code.replace(theirs, ours)
        for tag, body, alias in STRUCTURE.findall(code):
            fields = [tidy(field) for field in re.split(r";|^(#.*)$", body, flags=re.MULTILINE) if field and field.strip()]
            for name in {tag, alias} - {""}:
                found.setdefault(f"struct {name}", fields)
        for function in FUNCTION.finditer(code):
            found.setdefault(function[1], []).append(tidy(function[0].removesuffix("{")))
        for kind, name in VARIABLE.findall(code):
            if kind.strip() != "struct":
                found.setdefault(name, []).append(tidy(kind + name))
    # The server's tools define some of the same names.
    return {name: lines if name.startswith("struct ") else sorted(set(lines)) for name, lines in found.items()}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the source tree of a supported server")
    parser.add_argument("new", type=Path, help="the source tree of the server to be checked")
    arguments = parser.parse_args()
    for tree in (arguments.old, arguments.new):
        if not (tree / "src/server.h").is_file():
            parser.error(f"{tree} is no source tree of Redis or Valkey: it has no src/server.h")
    old, new = declarations(arguments.old), declarations(arguments.new)
    names = [name for used in used_names() for name in (used, f"struct {used}") if name in old or name in new]
    changed = [name for name in names if old.get(name) != new.get(name)]
    for name in changed:
        print(f"{name}{'' if name in new else ' is gone'}{'' if name in old else ' is new'}:")
        lines = list(difflib.unified_diff(old.get(name, []), new.get(name, []), lineterm="", n=1))
        print("\n".join(f"    {line}" for line in lines[2:]))
    print(f"{len(changed)} of {len(names)} declarations differ")
    return 1 if changed else 0


if __name__ == "__main__":
    sys.exit(main())
