"""Moves all types and encodings between drey and real servers, as RDB files and with DUMP and RESTORE.

The arguments are the programs of these servers.
"""

import gzip
import random
import subprocess
import sys

from harness import check, run_scenario
from moves import Drey, Redis, content, differing

LIBRARY = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)"
NUMBERS = [0, 12, 13, 127, -1, -4_096, 4_095, 32_767, -32_768, 8_388_607, -8_388_608, 2**31, -(2**63)]
# The sizes at which the containers of Redis change their forms.
TEXTS = ["x" * size for size in (0, 63, 64, 125, 126, 253, 254, 4_095, 4_096, 16_378, 70_000)]
HOUR_MS = 3_600_000


def commands():
    chosen = random.Random(1)
    mixed = [*NUMBERS, *TEXTS, b"\xff\0\r\n"]
    yield from (("SET", f"string {number}", value) for number, value in enumerate(mixed))
    yield "SET", "random", chosen.randbytes(100_000), "PX", HOUR_MS
    yield "SETBIT", "bits", 8 * 17 * 2**20, 1
    yield "PFADD", "visitors", *range(500)
    for name, values in (("small", NUMBERS), ("mixed", mixed), ("large", range(30_000))):
        yield "RPUSH", f"list {name}", *values
        yield "SADD", f"set {name}", *values
        yield "HSET", f"hash {name}", *(word for value in values for word in (value, value))
        yield "ZADD", f"zset {name}", *(word for value in values for word in (chosen.random(), value))
    yield "SADD", "set words", "a", "b"
    yield "SADD", "set short", 1, -2
    yield "ZADD", "zset small", "inf", "top", "-inf", "bottom", 3, "three"
    yield "PEXPIRE", "list large", HOUR_MS
    for number in range(1, 400):
        yield "XADD", "stream", f"{number // 3 + 1}-{number}", f"field {number // 150}", mixed[number % len(mixed)]
    yield "XDEL", "stream", "1-2", "2-4"
    for group in ("one", "two"):
        yield "XGROUP", "CREATE", "stream", group, 0
    for consumer in ("b", "a"):
        yield "XREADGROUP", "GROUP", "one", consumer, "COUNT", 3, "STREAMS", "stream", ">"
    yield "XGROUP", "CREATE", "empty stream", "one", 0, "MKSTREAM"


def dump_all(source, target):
    keys = [key for key in source.ask("KEYS", "*") if key != b"bits"]
    restores = [
        ("RESTORE", key, max(0, int(source.ask("PTTL", key))), source.ask("DUMP", key), "REPLACE") for key in keys
    ]
    return {reply for reply in target.ask_all(restores) if reply != b"OK"}


def refuse_bad_files(drey, file):
    whole = file.read_bytes()
    flipped = whole[:-9] + bytes([whole[-9] ^ 1]) + whole[-8:]
    for data, words in (
        (whole[:-3], "cut off"),
        (whole[: len(whole) // 2], "cut off"),
        (flipped, "cannot read"),
        (whole[:-1] + bytes([whole[-1] ^ 1]), "checksum"),
        (b"REDIS0099" + whole[9:], "version 99"),
        (whole + b"*1\r\n", "append-only"),
    ):
        file.with_name("bad").write_bytes(data)
        done = drey.run("import", file.with_name("bad"))
        check(done.returncode == 2 and words in done.stderr and not drey.ask("KEYS", "*"), f"{words}: nothing changes")


def move(cleanup, directory, program):
    def start_from(file):
        server = Redis(cleanup, directory, "--save", "", "--sanitize-dump-payload", "yes", program=program)
        server.file.write_bytes(file.read_bytes() if file else b"")
        if not file:
            server.file.unlink()
        return server.start()

    source, drey = start_from(None), Drey(cleanup, directory)
    source.ask_all(list(commands()))
    source.ask("SET", "other", "database", database=3)
    has_functions = source.ask("FUNCTION", "LOAD", LIBRARY) == b"lib"
    expected = content(source)
    source.ask("SAVE")
    refuse_bad_files(drey, source.file)
    packed = source.file.with_name("packed")
    packed.write_bytes(gzip.compress(source.file.read_bytes(), 1))
    summary = drey.must("import", packed)
    check(not differing(expected, content(drey)), f"{program}: its file arrives: {summary['recognized']}")
    check(drey.ask("GET", "other", database=3) == b"database", "with its other database")
    for name in (source.file, f"redis://{source.address}"):
        check(drey.must("compare", name)["keys"] == len(expected) + 1, f"drey compare agrees with {name}")

    exported = directory / "back.rdb"
    drey.must("export", exported, *([] if has_functions else ["--format", "rdb-redis6"]))
    back = start_from(exported)
    check(not differing(expected, content(back)) and back.ask("DBSIZE", database=3) == b"1", "it starts from an export")
    check(
        back.ask("XADD", "stream", "*", "a", "b").count(b"-") == 1
        and back.ask("XACK", "stream", "one", "1-1") == b"1"
        and back.ask("XREVRANGE", "stream", "+", "-")[1:] == source.ask("XREVRANGE", "stream", "+", "-"),
        "and goes on with its stream",
    )
    if has_functions:
        check(drey.ask("FCALL", "answer", 0) == back.ask("FCALL", "answer", 0) == b"42", "functions move both ways")

    if has_functions:
        client = program.replace("-server", "-cli")
        subprocess.run([client, "-u", f"redis://{drey.address}", "--rdb", exported], check=True, capture_output=True)
        dumped = start_from(exported)
        check(content(dumped) == expected and dumped.ask("FCALL", "answer", 0) == b"42", "its client's --rdb works")
    if "valkey" in program:
        drey.ask("FUNCTION", "FLUSH")
        # Valkey does not load the form that Redis 6 has for values of these sizes.
        entries = drey.ask("XRANGE", "stream", "-", "+")
        drey.ask("XDEL", "stream", *(entry for entry, words in entries if {16_378, 2_097_146} & {*map(len, words)}))
        drey.ask("XGROUP", "CREATE", "stream", "last", "$")
        drey.must("export", "default", exported, "--format", "rdb-redis6")
        drey.must("import", exported)
        questions = [("XINFO", "GROUPS", key) for key in ("stream", "empty stream")]
        groups = [store.ask_all(questions) for store in (drey, start_from(exported))]
        check(groups[0] == groups[1], "the groups of a file without counters are those that Valkey loads")

    del expected[b"bits"]
    for giver, taker in ((source, drey), (drey, back)):
        taker.ask("FLUSHDB")
        errors = dump_all(giver, taker)
        lacking = differing(expected, content(taker))
        # Redis 6 does not know the streams of Redis 7.2.
        unknown = [] if has_functions or taker is drey else [b"empty stream", b"stream"]
        check(lacking == unknown, f"DUMP and RESTORE, to {type(taker).__name__}: {errors or ''} {lacking or ''}")
    if source.ask("HPEXPIRE", "hash small", HOUR_MS, "FIELDS", 1, 12) == [b"1"]:
        move_expiring_fields(source, drey, start_from, exported)
    if source.ask("ARSET", "array", 0, "a", 1, 1.5, "x" * 100) == b"4":
        source.ask("ARINSERT", "array", "b")
        source.ask("XNACK", "stream", "one", "FAIL", "IDS", 1, "1-1")
        source.ask("XADD", "stream", "IDMP", "producer", "first", "*", "a", "b")
        source.ask("SAVE")
        done = drey.run("import", source.file)
        check(done.returncode == 5 and "`array`: it has the type array" in done.stderr, "an array is named as a loss")
        source.ask("DEL", "array")
        check(drey.run("compare", f"redis://{source.address}").returncode == 0, "the streams of Redis 8.8 arrive")


def move_expiring_fields(source, drey, start_from, exported):
    def times(store):
        return [[round(int(ms), -6) for ms in store.ask("HPTTL", key, "FIELDS", 2, 12, 13)] for key in hashes]

    hashes = ("hash small", "hash large")
    source.ask("HPEXPIRE", "hash large", 2 * HOUR_MS, "FIELDS", 2, 13, 29_999)
    source.ask("SAVE")
    drey.must("import", source.file)
    is_valkey = "valkey" in source.command[0]
    drey.must("export", exported, *([] if is_valkey else ["--format", "rdb-redis7.4"]))
    check(times(source) == times(drey) == times(start_from(exported)), "fields keep their times, both ways")
    check(drey.run("compare", f"redis://{source.address}").returncode == 0, "drey compare agrees")
    drey.ask_all(
        [
            ("HPERSIST", "hash small", "FIELDS", 1, 12),
            ("LPOP", "list large"),
            ("DEL", "set words"),
            ("SET", "new", 1),
            ("PERSIST", "random"),
            ("SET", "set short", 1),
            ("XACK", "stream", "one", "2-3"),
        ]
    )
    done = drey.run("compare", f"redis://{source.address}", "--output", "text")
    named = {line.split("`")[1] for line in done.stdout.splitlines() if line.startswith("default: ")}
    changed = {"hash small", "list large", "set words", "new", "random", "set short", "stream"}
    check(done.returncode == 3 and named == changed, f"and names each kind of difference: {named ^ changed or ''}")
    drey.ask("DEL", "new")


def script(cleanup, directory):
    for program in sys.argv[1:]:
        move(cleanup, directory, program)


if __name__ == "__main__":
    run_scenario(script, seconds_max=900)
