#!/usr/bin/env python3
"""Fails if top-level modules of a crate import each other in a circle, if code goes round the simulator's seams, if
it builds an HTTP client outside the module for that, or if it drops the error of a read (see `dropped_reads.py`).

Reads product code only: no comments, tests or `#[cfg(test)]` items. Arguments narrow it to some crates' folders, and
`--lines` prints how many lines of product code each has.
"""

import doctest
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import dropped_reads

ROOT = Path(__file__).resolve().parent.parent
NOT_PRODUCT = {"compat-tests", "compat-tests/checker", "compat-tests/servers", "compat-tests/wire", "gateway/sim"}
NOISE = re.compile(r"""//[^\n]*|\br(\#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.DOTALL)
TEST_ONLY = re.compile(r"#\[cfg\((test|all\(test, [^)]*\))\)\]")
MODULE = re.compile(r"\bmod (\w+);")
# What product code may not use, what it uses instead, and the places that implement that or that the simulator does not run.
SEAMS = [
    (r"\btokio::(?:task::)?spawn(?:_blocking)?\b|\bJoinSet\b", "a task of `waybill_tasks`", ("tasks/",)),
    (
        r"\bblocking_(?:send|recv|lock)\b|\bHandle::current\b|\bruntime::Builder\b",
        "`waybill_tasks::block_on` or `Runtime`",
        ("tasks/", "connector/src/store/object/", "connector/src/serve/fuzzing.rs", "gateway/folders/"),
    ),
    (r"\bthread::(?:spawn|scope|Builder)\b|\bCondvar\b", "a blocking job", ("ledger/storage/src/vital.rs",)),
    (r"\btokio::net::(?:\{[^}]*)?\bTcp(?:Listener|Stream)\b", "a socket of `waybill_transport`", ("transport/",)),
]
# What builds an HTTP client, and the one module that may.
HTTP_CLIENT = re.compile(r"\breqwest\b|\bReqwestConnector\b|\bclient::legacy\b|\bclient::conn::(?!http1::SendRequest;)")
HTTP_CLIENTS = "transport/src/http/client/"
# These build a client of their own unless they are given one.
BUCKET_BUILDER = re.compile(r"\b(?:AmazonS3|GoogleCloudStorage|MicrosoftAzure|Http)Builder::\w+\((?![^;]*with_http_connector)")

# For each module, the modules that it names, and one file that does.
Imports = dict[str, dict[str, Path]]


def product_code(file: Path) -> str:
    """The file without comments, the contents of literals, and items for tests."""
    code = NOISE.sub(lambda noise: "" if noise[0].startswith("//") else '""', file.read_text())
    while marked := TEST_ONLY.search(code):
        depth, end = 0, marked.end()
        while True:
            character, end = code[end], end + 1
            depth += (character in "{[(") - (character in "}])")
            if depth < 0 or (depth == 0 and character in ";,}"):
                break
        code = code[: marked.start()] + code[end - (depth < 0) :]
    return code


def files(file: Path, path: tuple[str, ...]) -> Iterator[tuple[Path, tuple[str, ...], str]]:
    """This file and those of its modules, each with its module path and its code."""
    code = product_code(file)
    yield file, path, code
    folder = file.parent if file.stem in ("lib", "main", "mod") else file.with_suffix("")
    for name in MODULE.findall(code):
        for child in (folder / f"{name}.rs", folder / name / "mod.rs"):
            if child.exists():
                yield from files(child, (*path, name))


def heads(code: str, prefix: str) -> Iterator[str]:
    """The names that follow `prefix`, also within `prefix{a::b, c}`."""
    for found in re.finditer(rf"(?<![\w:]){prefix}(?!super\b)(\w+|\{{)", code):
        if found[1] != "{":
            yield found[1]
            continue
        depth, previous = 1, "{"
        for token in re.finditer(r"\w+|\S", code[found.end() :]):
            depth += (token[0] == "{") - (token[0] == "}")
            if depth == 0:
                break
            if depth == 1 and previous in "{," and token[0].isidentifier():
                yield token[0]
            previous = token[0]


def imports(crate: list[tuple[Path, tuple[str, ...], str]]) -> Imports:
    """What the crate's top-level modules import. A name that the root re-exports counts for the module that has it."""
    homes = {path[0]: path[0] for _, path, _ in crate if path}
    for module, names in re.findall(r"\buse (?:crate::|self::)?(\w+)::([^;]+);", crate[0][2]):
        if module in homes:
            homes = dict.fromkeys(re.findall(r"\w+", names), module) | homes
    graph: Imports = {}
    for file, path, code in crate[1:]:
        for name in (*heads(code, "crate::"), *heads(code, "super::" * len(path))):
            if homes.get(name, path[0]) != path[0]:
                graph.setdefault(path[0], {}).setdefault(homes[name], file)
    return graph


def shortest_circle(graph: Imports, start: str) -> list[str]:
    """The modules from `start` back to it; empty if there is no such way."""
    ways, seen = [[start]], set[str]()
    for way in ways:
        for module in sorted(graph.get(way[-1], {}).keys() - seen):
            if module == start:
                return way
            seen.add(module)
            ways.append([*way, module])
    return []


def faults(folder: str, crate: list[tuple[Path, tuple[str, ...], str]]) -> Iterator[str]:
    """What is wrong with a crate."""
    graph = imports(crate)
    circles = {frozenset(circle): circle for module in sorted(graph) if (circle := shortest_circle(graph, module))}
    for circle in circles.values():
        steps = zip(circle, [*circle[1:], circle[0]])
        yield f"{folder}: a circle: " + ", ".join(f"{a} uses {b} ({graph[a][b].relative_to(ROOT)})" for a, b in steps)
    for file, _, code in crate:
        path = file.relative_to(ROOT).as_posix()
        for pattern, remedy, exempt in SEAMS:
            if not path.startswith(exempt) and (found := re.search(pattern, code)):
                yield f"{path}: the simulator cannot run `{found[0]}`; use {remedy}"
        if not path.startswith(HTTP_CLIENTS) and (found := HTTP_CLIENT.search(code) or BUCKET_BUILDER.search(code)):
            yield f"{path}: `{found[0]}` builds an HTTP client; take one from `waybill_transport::http::client`"


def main() -> int:
    """Checks the crates that the arguments name, or all."""
    members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
    named = [argument.rstrip("/") for argument in sys.argv[1:] if argument != "--lines"]
    roots = {
        folder: [file for root in ("lib.rs", "main.rs") if (file := ROOT / folder / "src" / root).exists()]
        for folder in sorted({*(set(members) - NOT_PRODUCT), *named})
    }
    crates = {root: list(files(root, ())) for folder in roots for root in roots[folder]}
    reads = dropped_reads.Reads([code for crate in crates.values() for _, _, code in crate])
    found = [".ci/dropped_reads.py fails its own examples"] if doctest.testmod(dropped_reads).failed else []
    for folder in named or roots:
        for root in roots[folder]:
            found.extend(faults(folder, crates[root]))
            for file, _, code in crates[root]:
                found.extend(reads.faults(file.relative_to(ROOT).as_posix(), code))
            if "--lines" in sys.argv:
                lines = sum(bool(line.strip()) for _, _, code in crates[root] for line in code.splitlines())
                print(f"{lines:7} {root.relative_to(ROOT)}")
    print(*found, sep="\n", end="\n" if found else "", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
