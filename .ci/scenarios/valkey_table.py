"""The part of valkey_comparison.py for the table of commands, and for values that move between the stores."""

from harness import check
from resp import Connection
from valkey_collections import strings

# Redis declares the keys of the first four for each subcommand. The other two never wait in drey.
DIFFERENT = {b"xgroup", b"xinfo", b"object", b"memory", b"wait", b"waitaof"}
ROUTING_FLAGS = {b"write", b"movablekeys", b"blocking"}
# The comment makes Valkey compress it in a dump.
LIBRARY = f"""#!lua name=library
-- {"again and " * 40}
redis.register_function{{function_name = 'run', description = 'calls', flags = {{FLAGS}},
  callback = function(keys, args) return {{#keys, redis.call(args[1], unpack(keys))}} end}}"""
WRITER, READER = (LIBRARY.replace("FLAGS", flags) for flags in ("", "'allow-stale', 'no-writes'"))
CALLS = [[name, *rest.split()] for name in ("FCALL", "FCALL_RO")
         for rest in ("run 1 called INCR", "RUN 1 called GET", "run 0 NONSENSE", "run 3 a", "none 0")]
ON_FUNCTIONS = [
    ["FUNCTION", "LOAD", WRITER], ["FUNCTION", "LOAD", WRITER], *CALLS, ["FUNCTION", "LIST"], ["FUNCTION", "STATS"],
    ["FUNCTION", "LOAD", WRITER.replace("library", "other")], ["FUNCTION", "LOAD", "#!lua name=a\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua\n"], ["FUNCTION", "LOAD", WRITER.replace("lua", "go")], ["FUNCTION", "KILL"],
    ["FUNCTION", "DELETE", "library"], ["FUNCTION", "DELETE", "library"], ["FUNCTION", "LOAD", "REPLACE", READER],
    *CALLS, ["FUNCTION", "LIST", "LIBRARYNAME", "L*", "WITHCODE"], ["FUNCTION", "LIST", "LIBRARYNAME", "x"],
    ["FUNCTION", "LIST", "x"], ["FUNCTION", "FLUSH", "x"], ["FUNCTION", "RESTORE", "junk"], ["FLUSHALL"], *CALLS,
]


def routing(info: tuple[str, list]) -> tuple:
    _, arity, flags, *positions = info[1][:6]
    return arity, set(strings(flags)) & ROUTING_FLAGS, positions


def compare_table(valkey: Connection, drey: Connection) -> None:
    """Each command of Redis 7.2 is known, and clients can route it as they would for Redis."""
    theirs, ours = ({info[1][0][1]: info for info in one.call("COMMAND")[1]} for one in (valkey, drey))
    unknown = []
    for name in sorted(theirs.keys() - ours.keys()):
        words = strings(valkey.call("COMMAND", "DOCS", name))
        if words[words.index(b"since") + 1] < b"7.3" and b"drey does not support" not in drey.call(name)[1]:
            unknown.append(name)
    check(not unknown, f"each command of Redis 7.2 works, or is refused with advice {unknown or ''}")
    different = {name: (routing(theirs[name]), routing(ours[name])) for name in theirs.keys() & ours.keys() - DIFFERENT
                 if routing(theirs[name]) != routing(ours[name])}
    check(not different, f"COMMAND has the arities, keys and flags of Valkey {different or ''}")


def compare_sketches(valkey: Connection, drey: Connection) -> None:
    """A HyperLogLog of either store counts on in the other, when it is sparse and when it is dense."""
    counts = []
    for step in range(40):
        elements = range(step * step * 20, (step + 1) ** 2 * 20)
        source, target = (valkey, drey) if step % 2 else (drey, valkey)
        source.call("PFADD", "moved", *elements)
        target.call("SET", "moved", source.call("GET", "moved")[1])
        valkey.call("PFADD", "stayed", *elements)
        counts.append((valkey.call("PFCOUNT", "stayed"), target.call("PFCOUNT", "moved")))
    check(all(stayed == moved for stayed, moved in counts), "a HyperLogLog that moves back and forth keeps its count")


def compare_functions(valkey: Connection, drey: Connection) -> None:
    """Libraries get the same replies, and the dump of either store is restored by the other."""
    def kinds_of_errors(reply: tuple[str, object]) -> tuple[str, object]:
        return reply[0], b"" if reply[0] == "-" else reply[1]

    both = [[kinds_of_errors(one.call(*command)) for command in ON_FUNCTIONS] for one in (valkey, drey)]
    different = [row for row in zip(ON_FUNCTIONS, *both, strict=True) if row[1] != row[2]]
    check(not different, f"functions have the replies of Valkey {different or ''}")
    for source, target in (valkey, drey), (drey, valkey):
        target.call("FUNCTION", "FLUSH")
        restored = target.call("FUNCTION", "RESTORE", source.call("FUNCTION", "DUMP")[1])
        listed = [one.call("FUNCTION", "LIST", "WITHCODE") for one in (source, target)]
        check(restored == ("+", b"OK") and listed[0] == listed[1], "a dump of functions moves between the stores")
