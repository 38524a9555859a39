"""All that the comparison of collections tolerates: what Redis leaves undefined, and what drey does
otherwise on purpose.
"""

import re
from typing import Any

from valkey_requests import Command

Reply = tuple[str, Any]
# The name of an event, and its key.
Event = tuple[bytes, bytes]

UNDEFINED = ("?", b"")
WHOLE = [b"COUNT", b"10000"]
UNDEFINED_FIELDS = {b"radix-tree-keys", b"radix-tree-nodes"}
TIME_FIELDS = {b"idle", b"inactive", b"seen-time", b"active-time"}
# drey derives the events of plain values from their changes, and not from the commands.
PLAIN_EVENTS = {b"setbit": b"set", b"setrange": b"set", b"append": b"set", b"incrby": b"set", b"expired": b"del",
                b"pfadd": b"set"}
LEFT_OUT = [
    # drey reads a timeout as a float of 64 bits.
    rb"^B[LRZ].* 1E-400",
    # Valkey skips spaces before an id or a cursor.
    rb"^(X|.SCAN).*  0",
    # This index overflows in Valkey, which then finds an element.
    rb"^L(SET|INDEX) \S+ -?922337203685477580",
    # With a negative offset, Valkey's reply depends on how it stores the sorted set. That of drey is empty.
    rb"^Z.*RANGE.* LIMIT -",
    # Valkey's arithmetic overflows, so it saturates at the wrong end.
    rb"^BITFIELD .*SAT .*SET I\d+ \S+ -9223372036854775808",
]


def is_left_out(command: Command) -> bool:
    """Returns whether a command is not sent at all."""
    return any(re.search(pattern, b" ".join(command).upper(), re.DOTALL) for pattern in LEFT_OUT)


def canonical_scores(reply: Reply) -> Reply:
    """drey has no negative zero, and always prints the fewest digits that are exact."""
    kind, content = reply
    if isinstance(content, list):
        return kind, [canonical_scores(item) for item in content]
    if kind in "$," and re.fullmatch(rb"-0|-?[\d.]{16,24}(e.\d+)?", content):
        return kind, repr(float(content) + 0.0).removesuffix(".0").encode()
    return reply


def saturated(reply: Reply) -> Reply:
    """As a script's reply, 2^63 is the largest integer in drey. In Valkey, that depends on the processor."""
    kind, content = reply
    if kind == "*":
        return kind, [saturated(item) for item in content]
    return kind, b"%d" % (2**63 - 1) if content == b"%d" % -(2**63) else content


def unordered(reply: Reply, width: int) -> Reply:
    kind, items = reply
    return (kind, sorted(items[at : at + width] for at in range(0, len(items), width))) if kind == "*" else reply


def shape(reply: Reply) -> Reply:
    kind, content = reply
    return kind, [shape(item) for item in content] if isinstance(content, list) else b""


def any_time(reply: Reply) -> Reply:
    """Keeps negative numbers, which mean that there is no time."""
    return UNDEFINED if reply[0] == ":" and int(reply[1]) >= 0 else reply


def deliveries(reply: Reply) -> Reply:
    return reply[0], [(kind, [*row[:-2], any_time(row[-2]), row[-1]]) for kind, row in reply[1]]


def description(reply: Reply, is_ordered: bool) -> Reply:
    """Removes the times and the sizes of the radix tree from a reply to XINFO."""
    kind, items = reply
    if kind == "*" and all(item[0] in "*%" for item in items):
        return kind, [description(item, is_ordered) for item in items]
    pairs = items if kind == "%" else zip(items[::2], items[1::2], strict=True)
    fields = {name[1]: value for name, value in pairs}
    for name, value in fields.items():
        if name in UNDEFINED_FIELDS | TIME_FIELDS:
            fields[name] = any_time(value)
        elif value[0] == "*" and name == b"pending":
            fields[name] = deliveries(value)
        elif value[0] == "*" and name in (b"groups", b"consumers"):
            fields[name] = description(value, is_ordered)
    return kind, list(fields.items()) if is_ordered else sorted(fields.items())


def normalized(command: Command, reply: Reply, in_script: bool) -> Reply:
    kind, content = reply
    # drey names the command that a script has called with the wrong arguments.
    if in_script and kind == "-" and re.match(rb"(?i)ERR (wrong number of arg|unknown (sub)?command)", content):
        return kind, content[:11].lower()
    # drey has the text of Redis 7.2.
    if kind == "-" and re.fullmatch(rb"ERR member \S+ does not exist", content):
        return kind, b"ERR could not decode requested zset member"
    # Choices are random, and may be the member "-1". `check_choices` tests them.
    if command[0].upper() in (b"SPOP", b"SRANDMEMBER", b"HRANDFIELD", b"ZRANDMEMBER") and kind not in "-+":
        return shape(reply)
    if kind in "-_" or content == b"-1" or reply == ("+", b"QUEUED"):
        return reply
    match [word.upper() for word in command]:
        # The steps of a scan are undefined. `compare_scans` compares their sum.
        case [b"SSCAN" | b"HSCAN" | b"ZSCAN", _, cursor, *options] if cursor != b"0" or options[-2:] != WHOLE:
            return kind, [item[0] for item in content]
        # Hashes, sets, keys and the maps of Lua have no order.
        case [b"HKEYS" | b"HVALS" | b"SMEMBERS" | b"SUNION" | b"SINTER" | b"SDIFF", *_]:
            return unordered(reply, 1)
        case [b"LCS", *_] if in_script:
            return unordered(reply, 2)
        case [b"HGETALL", *_]:
            return unordered(reply, 2)
        case [b"SCAN" | b"SSCAN" | b"HSCAN" | b"ZSCAN" as name, *_]:
            kind, items = unordered(content[1], 1 if name.startswith(b"S") else 2)
            # Valkey prints 17 digits here, if the sorted set is large.
            return kind, [content[0], [(one, float(score[1])) for one, score in items] if name == b"ZSCAN" else items]
        case [b"XREAD" | b"XREADGROUP", *_] if in_script and content[0][0] == "$":
            return unordered(reply, 2)
        case [name, *_] if name.startswith((b"Z", b"BZ")):
            return canonical_scores(reply)
        case [b"HINCRBY" | b"BITFIELD" | b"BITFIELD_RO", *_] if in_script:
            return saturated(reply)
        # A rough trim depends on how entries are stored.
        case [b"XTRIM", _, _, b"~", *_]:
            return shape(reply)
        # drey has its own help.
        case [b"XINFO" | b"XGROUP", b"HELP"]:
            return kind, b""
        # The clocks differ.
        case [b"XADD", *rest] if b"*" in rest:
            return kind, re.sub(rb"^\d{13}-", b"now-", content)
        case [b"TTL", _]:
            return any_time(reply)
        case [b"HTTL" | b"HPTTL" | b"HEXPIRETIME" | b"HPEXPIRETIME", *_]:
            return kind, [any_time(item) for item in content]
        case [b"XPENDING", _, _, _, *_]:
            return deliveries(reply)
        case [b"XINFO", *_]:
            return description(reply, not in_script)
    return reply


def events_agree(command: Command, of_valkey: list[Event], of_drey: list[Event], has_shrunk: bool) -> bool:
    expected = [(PLAIN_EVENTS.get(name, name), key) for name, key in of_valkey]
    match command:
        # A rename also sends `del`. That of a string sends only `del` and `set`, in the order of the keys.
        case [b"RENAME" | b"RENAMENX", source, target] if expected:
            deleted = (b"del", source)
            return of_drey == [expected[0], deleted, expected[1]] or sorted(of_drey) == [deleted, (b"set", target)]
        # The copy of a string sends `set`, and that of a collection with a time to live also `expire`.
        case [b"COPY", _, target, *_] if expected:
            return of_drey in (expected, [(b"set", target)], [*expected, (b"expire", target)])
        # Plain changes of several keys come in the order of the keys.
        case [b"DEL" | b"MSETNX", *_]:
            return set(expected) == set(of_drey)
        # A trim that removes nothing sends nothing.
        case [b"LTRIM", *_] if not has_shrunk:
            return not of_drey
    return expected == of_drey
