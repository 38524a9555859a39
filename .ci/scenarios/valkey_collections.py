"""The part of valkey_comparison.py for collections: replies, contents, events and blocked clients."""

import collections
import os.path

from harness import check, note
from resp import Connection
from script_failover import wait_until
from valkey_requests import RULES, Batch, Command, Grammar, parse
from valkey_tolerances import Event, Reply, events_agree, is_left_out, normalized

KEYS = [*RULES["key"], "lex"]
READS = {
    "string": "GET {}",
    "hash": "HGETALL {}",
    "list": "LRANGE {} 0 -1",
    "set": "SMEMBERS {}",
    "zset": "ZRANGE {} 0 -1 WITHSCORES",
    "stream": "XINFO STREAM {} FULL COUNT 0",
}
CATEGORIES = ["hash", "list", "set", "sortedset", "stream", "bitmap", "geo", "hyperloglog"]
GROUP = "XGROUP CREATE x1 g $ MKSTREAM"
GROUP_READ = "XREADGROUP GROUP g ann BLOCK 0 STREAMS x1 >"
# Each case has a preparation, a command for each client that waits, and the transaction that wakes them.
BLOCKED = [
    ("", "BLPOP l1 l2 0 ; BRPOP l2 0 ; BLMPOP 0 1 l2 LEFT COUNT 2", "RPUSH l2 a b c d e"),
    ("", "BLMOVE l1 l2 LEFT RIGHT 0 ; BRPOPLPUSH l2 other 0", "RPUSH l1 a"),
    ("SET l2 text", "BRPOPLPUSH l1 l2 0 ; BLPOP l1 0", "RPUSH l1 a"),
    ("", "BLPOP l1 0", "RPUSH l1 a ; DEL l1 ; RPUSH l1 b"),
    ("RPUSH l2 2 1", "BLPOP l1 0 ; BLPOP other 0", "SORT l2 STORE other ; RENAME l2 l1"),
    ("", "BZPOPMIN z1 0 ; BZPOPMAX z2 z1 0 ; BZMPOP 0 1 z1 MIN COUNT 5", "ZADD z1 1 a 2 b 3 c 4.5 d"),
    ("ZADD z2 1 a", "BZPOPMIN z1 0 ; BZPOPMAX other 0", "ZUNIONSTORE z1 1 z2 ; COPY z2 other"),
    ("XADD x1 1 a b", "XREAD BLOCK 0 STREAMS x1 $ ; XREAD BLOCK 0 STREAMS x2 x1 0 2", "XADD x1 2 c d ; XADD x1 3 e f"),
    (GROUP, f"XREADGROUP GROUP g bob COUNT 1 BLOCK 0 STREAMS x1 > ; {GROUP_READ}", "XADD x1 1 a b ; XADD x1 2 c d"),
    (GROUP, GROUP_READ, "XGROUP DESTROY x1 g"),
    (GROUP, GROUP_READ, "DEL x1"),
    (GROUP, GROUP_READ, "SET x1 text"),
]


def strings(reply: Reply) -> list[bytes]:
    """Returns the strings of a reply, without its nesting."""
    return [one for item in reply[1] for one in strings(item)] if isinstance(reply[1], list) else [reply[1]]


class Comparison:
    def __init__(self, addresses: list[str], version: int, grammar: Grammar) -> None:
        """The first address is that of Valkey."""
        self.addresses, self.version, self.grammar = addresses, version, grammar
        self.valkey, *self.nodes = map(self.connect, addresses)
        self.differences: dict[bytes, list[str]] = collections.defaultdict(list)
        # Counts the replies by their command, and by whether they are errors.
        self.outcomes: collections.Counter[tuple[bytes, bool]] = collections.Counter()

    def connect(self, address: str) -> Connection:
        connection = Connection(address)
        connection.call("HELLO", self.version)
        return connection

    def expect(self, command: Command, of_valkey: object, of_drey: object, context: str) -> bool:
        if of_valkey != of_drey:
            one, other = repr(of_valkey), repr(of_drey)
            at = max(len(os.path.commonprefix([one, other])) - 70, 0)
            self.differences[command[0]].append(
                f"{b' '.join(command)!r:.200} {context:.600}\n  Valkey: {one[at:]:.170}\n  drey:   {other[at:]:.170}"
            )
        return of_valkey == of_drey

    def send(self, batch: Batch, context: str = "") -> bool:
        """Returns whether the replies agree. Notes only the first difference, which may cause the others."""
        batch.commands = [command for command in batch.commands if not is_left_out(command)]
        both = [server.pipeline(batch.requests()) for server in (self.valkey, self.grammar.choice(self.nodes))]
        commands = batch.commands
        if batch.is_transaction:
            has_run = all(replies[-1][0] == "*" for replies in both)
            both = [replies[-1][1] if has_run else replies[1:] for replies in both]
            commands = commands if has_run else [*commands, [b"EXEC"]]
        context += " in a script" * bool(batch.script) + " in MULTI" * batch.is_transaction
        for command, *replies in zip(commands, *both, strict=True):
            self.outcomes[command[0], replies[1][0] == "-"] += replies[1] != ("+", b"QUEUED")
            if not self.expect(command, *(normalized(command, one, bool(batch.script)) for one in replies), context):
                return False
        return True

    def compare_contents(self, commands: list[Command]) -> bool:
        """Compares the keys of these commands."""
        keys = [key for key in KEYS if any(key.encode() in command for command in commands)]
        kinds = self.valkey.pipeline([["TYPE", key] for key in keys])
        for key, (_, kind) in zip(keys, kinds, strict=True):
            history = b" ; ".join(b" ".join(command) for command in commands if key.encode() in command)
            read = READS.get(kind.decode(), "EXISTS {}").format(key)
            if not self.send(Batch(parse(f"{read} ; TTL {key}")), f"after {history!r}"):
                return False
        return True

    def fill(self, is_large: bool) -> None:
        for batch in [Batch([[b"FLUSHDB"]]), *self.grammar.fill(is_large)]:
            self.send(batch)

    def compare_replies(self, batches: int, is_large: bool) -> None:
        """Begins with new contents, and ends at the first difference."""
        self.fill(is_large)
        self.check_choices()
        self.compare_scans()
        unchecked: list[Command] = []
        for left in reversed(range(batches)):
            batch = self.grammar.batch()
            unchecked += batch.commands
            agrees = self.send(batch)
            if agrees and (not is_large or left % 20 == 0):
                agrees, unchecked = self.compare_contents(unchecked), []
            if not agrees:
                return
        self.send(Batch(parse(" ; ".join(f"SCAN 0 COUNT 1000 TYPE {kind}" for kind in READS))))

    def compare_scans(self) -> None:
        """Follows the cursors to their end."""
        for command in parse("HSCAN h1 ; SSCAN s1 ; ZSCAN lex"):
            both, width = [], 1 if command[0] == b"SSCAN" else 2
            for server in (self.valkey, self.grammar.choice(self.nodes)):
                cursor, found = None, set()
                while cursor != b"0":
                    cursor, *items = strings(server.call(*command, cursor or 0, "COUNT", 90, "MATCH", "*1*"))
                    found.update(tuple(items[at : at + width]) for at in range(0, len(items), width))
                both.append(sorted(found))
            self.expect(command, *both, "to its end")

    def check_choices(self) -> None:
        """Checks that drey chooses different members that exist, and that SPOP removes just those."""
        choices = parse("HRANDFIELD h1 3 ; ZRANDMEMBER lex 3 ; SRANDMEMBER s1 3 ; SPOP s1 3")
        for command, read in zip(choices, parse("HKEYS h1 ; ZRANGE lex 0 -1 ; SMEMBERS s1 ; SMEMBERS s1"), strict=True):
            chosen = strings(self.nodes[0].call(*command))
            self.expect(command, sorted(set(chosen) & set(strings(self.valkey.call(*read)))), sorted(chosen), "")
        self.valkey.call("SREM", "s1", *chosen)
        self.compare_contents(choices[-1:])

    def compare_events(self, rounds: int) -> None:
        subscribers = [self.connect(address) for address in self.addresses[:2]]
        self.valkey.call("CONFIG", "SET", "notify-keyspace-events", "EA")
        for _ in range(rounds):
            self.fill(is_large=False)
            for subscriber in subscribers:
                subscriber.call("PSUBSCRIBE", "__keyevent@0__:*")
            for command in parse(" ; ".join(self.grammar.choose("command") for _ in range(100))):
                length = self.valkey.call("LLEN", command[1])
                agrees = self.send(Batch([command]))
                self.send(Batch([[b"INCR", b"mark"]]))
                both = [events_until_mark(subscriber) for subscriber in subscribers]
                if not agrees:
                    break
                if not events_agree(command, *both, has_shrunk=self.valkey.call("LLEN", command[1]) != length):
                    self.expect(command, *both, "has other events")
            for subscriber in subscribers:
                subscriber.call("PUNSUBSCRIBE")

    def block(self, address: str, commands: list[Command]) -> list[Connection]:
        """Lets a client wait with each command, one after the other."""
        observer, clients = self.connect(address), []
        for command in commands:
            clients.append(self.connect(address))
            clients[-1].socket.sendall(b" ".join(command) + b"\r\n")
            wait_until(
                lambda: b"blocked_clients:%d\r" % len(clients) in observer.call("INFO", "clients")[1], "a client waits"
            )
        return clients

    def compare_blocked(self) -> None:
        for preparation, waiting, waking in BLOCKED:
            self.send(Batch(parse(f"FLUSHDB ; {preparation}")))
            addresses = self.addresses[0], self.grammar.choice(self.addresses[1:])
            both = [self.block(address, parse(waiting)) for address in addresses]
            self.send(Batch(parse(waking), is_transaction=True))
            for command, *clients in zip(parse(waiting), *both, strict=True):
                self.expect(command, *(client.reply() for client in clients), f"woken by {waking}")
            self.compare_contents(parse(f"{waiting} ; {waking}"))

    def check_coverage(self) -> None:
        """Valkey tells which commands are about collections, and since when they exist."""
        names = {name.split(b"|")[0] for one in CATEGORIES for name in strings(self.valkey.call("ACL", "CAT", one))}
        known, manual = set(strings(self.nodes[0].call("COMMAND", "LIST"))), Connection(self.addresses[0])
        docs = {name: strings(manual.call("COMMAND", "DOCS", name)) for name in names - known}
        missing = [name for name, words in docs.items()
                   if words[words.index(b"since") + 1] < b"7.3" and name not in (b"pfdebug", b"pfselftest")]
        check(not missing, f"drey has all commands of Redis 7.2 for collections {missing or ''}")
        wanted = [(name.upper(), is_error) for name in sorted(names & known) for is_error in (False, True)]
        lacking = [one for one in wanted if not self.outcomes[one]]
        check(not lacking, f"each of {len(names & known)} commands had a success and an error {lacking or ''}")

    def report(self) -> None:
        for found in self.differences.values():
            for difference in sorted(found, key=len)[:3]:
                note(difference)
        count = sum(map(len, self.differences.values()))
        check(not count, f"RESP{self.version}, collections: {count} of {self.outcomes.total()} replies differ")


def events_until_mark(subscriber: Connection) -> list[Event]:
    events = []
    while (message := strings(subscriber.reply()))[-1] != b"mark":
        events.append((message[-2].split(b":")[1], message[-1]))
    return events


def compare_collections(addresses: list[str], seed: int) -> None:
    grammar = Grammar(seed)
    for version in (2, 3):
        comparison = Comparison(addresses, version, grammar)
        try:
            for _ in range(50):
                comparison.compare_replies(20, is_large=False)
            comparison.compare_replies(100, is_large=True)
            comparison.compare_events(rounds=8)
            comparison.check_coverage()
            comparison.compare_blocked()
        finally:
            comparison.report()
