"""Finds code that takes a failed read of a ledger, a store or a node's file for an empty one. `rooms.py` runs it.

A *read* is a call of a function that returns one of the errors of reads. Those functions are collected from the source,
so a new one is covered at once. The caller must pass the error on, look at it, or go on with `Hint::or_log`.

There are no types here. If a name also belongs to a function that is no read, only calls on the usual receivers count.
A `match` with a catch-all arm goes unnoticed.
"""

import re
from collections.abc import Iterator

READ_RESULT = re.compile(r"Result<.*\b(?:Read|Store|Source|Table|Audit|Step|Clean|File)Error\b", re.DOTALL)
FUNCTION = re.compile(r"\bfn (\w+)[^;{]*?\)\s*(?:->((?:[^;{\[]|\[[^\]]*\])*))?[;{]")
CALL = re.compile(r"(?<!fn )\b(\w+)(?:::<[^()]*>)?\(")
# The standard library and our dependencies have functions with these names too.
COMMON = {"get", "take", "next", "remove", "find", "fill", "split", "first", "last", "open", "read", "write", "parse"}
RECEIVER = re.compile(
    r"\b(?:reader|global|archive|stage|view|connector|storage|store|notes|keyring|log|topic|progress(?:\(\))?\s*\.\w+)"
    r"(?:\([^()]*\))?\s*\.$|\b(?:own_batches|audit|Wants)::$"
)
# These have a twin of the same name on the same kind of receiver that cannot fail, but for the receivers here.
ONLY_ON = {"latest_certificate": "global", "erasures": "global"}
# These return the error of files, but look only at memory.
IN_MEMORY = {"end", "partition"}
FILE_READ = re.compile(r"\b(?:fs::(?:read|read_to_string|read_dir)|files::(?:load|read_if_present))$")
# Where those read a node's own files. Commands also read users' files and the system's, which may well be unreadable.
NODE_CODE = (
    "ledger/src/",
    "ledger/receipts/",
    "ledger/storage/",
    "consensus/",
    "connector/",
    *(f"gateway/{crate}/" for crate in ("node", "auth", "observe", "broker", "kafka")),
)
# What leaves a result a result.
ADAPTER = re.compile(r"\s*\.await\b|\s*\.(?:map|map_err|and_then|as_ref|transpose)\(")
DROPS_AFTER = re.compile(
    r"\s*\.(?:ok\(\)|is_ok_and\(|unwrap_or(?:_default)?\(|map_or\(|(?:unwrap|map)_or_else\(\|_\w*\|"
    r"|(?:into_)?iter\(\)\s*\.flatten\(\)|(?:map_while|filter_map)\(Result::ok\))|\s*(?:[!=]=|,) Ok\("
)
DROPS_BEFORE = re.compile(r"\blet (?:Some\()?Ok\([^=]*= [^;{}|&]*$")
BINDING = re.compile(r"\blet (?:mut )?(\w+) =[^;{}|]*$")
# A walk over a partition yields results, and these adapters would end it silently at a page that cannot be read.
DROPS_PAGES = re.compile(
    r"\b(?:retained_|sent_)?pages\b(?:\((?:[^()]|\([^()]*\))*\))?"
    r"(?:\s*\.(?:page_size|growing|ending_within|by_ref)\([^()]*\))*"
    r"\s*\.(?:flatten\(\)|(?:map_while|filter_map|flat_map)\(Result::ok\))"
)
# Code that only tests run, and crates without any I/O.
NOT_CHECKED = re.compile(r"fuzzing|misbehave|fixture|^consensus/pbft/|^gateway/protocol/")


class Reads:
    """The reads that some source files define.

    >>> reads = Reads(["fn entries(&self) -> Result<Vec<Entry>, ReadError> {}"])
    >>> def count(code): return len(list(reads.dropped(code, has_own_files=True)))
    >>> count("reader.entries(0).unwrap_or_default()"), count("let Ok(all) = reader.entries(0) else { return };")
    (1, 1)
    >>> count("let all = reader.entries(0).await; all.ok()"), count("matches!(reader.entries(0), Ok(_))")
    (1, 1)
    >>> count("fs::read(path).ok()"), count('reader.entries(0)?.first().map_or(0, f); reader.entries(1).or_log("")')
    (1, 0)
    >>> count("reader.pages(0..end()).page_size(9).flatten()"), count("reader.pages(..).next_page().ok()")
    (1, 1)
    """

    def __init__(self, sources: list[str]) -> None:
        # `Pages` is generic in its error, so the signature of this read names none.
        self.names = {"next_page"}
        self.ambiguous = set(COMMON)
        for code in sources:
            for name, result in FUNCTION.findall(code):
                (self.names if READ_RESULT.search(result) else self.ambiguous).add(name)

    def faults(self, path: str, code: str) -> Iterator[str]:
        """What is wrong with one file."""
        if NOT_CHECKED.search(path):
            return
        for line in self.dropped(code, has_own_files=path.startswith(NODE_CODE)):
            yield f"{path}: `{line}` drops the error of a read; pass it on, or use `Hint::or_log`"

    def dropped(self, code: str, has_own_files: bool) -> Iterator[str]:
        """The lines with a read whose error is dropped."""
        yield from (" ".join(walk[0].split()) for walk in DROPS_PAGES.finditer(code))
        for call in CALL.finditer(code):
            before = code[max(0, call.start() - 200) : call.start()]
            if not (self.is_read(call[1], before) or has_own_files and FILE_READ.search(before + call[1])):
                continue
            end = closing(code, call.end())
            while adapter := ADAPTER.match(code, end):
                end = closing(code, adapter.end()) if adapter[0].endswith("(") else adapter.end()
            is_tested = DROPS_BEFORE.search(before) and code[end] not in "?."
            if DROPS_AFTER.match(code, end) or is_tested or is_dropped_later(before, code, end):
                yield code[code.rfind("\n", 0, call.start()) + 1 :].partition("\n")[0].strip()

    def is_read(self, name: str, before: str) -> bool:
        """Whether a call of `name` that follows `before` is a read."""
        receiver = RECEIVER.search(before)
        if name in ONLY_ON:
            return bool(receiver and receiver[0].startswith(ONLY_ON[name]))
        return name in self.names and name not in IN_MEMORY and (name not in self.ambiguous or bool(receiver))


def is_dropped_later(before: str, code: str, end: int) -> bool:
    """Whether the result that ends at `end` is given a name, and the next use of that name drops the error."""
    binding = BINDING.search(before)
    if not binding or code[end] != ";":
        return False
    use = re.compile(rf"(?<![\w.]){binding[1]}\b").search(code, end)
    # A result that is compared is usually returned afterwards.
    return bool(use and (dropped := DROPS_AFTER.match(code, use.end())) and "Ok(" not in dropped[0])


def closing(code: str, start: int) -> int:
    """The position after the bracket that closes the one before `start`."""
    depth = 1
    while depth:
        depth += (code[start] in "([{") - (code[start] in ")]}")
        start += 1
    return start
