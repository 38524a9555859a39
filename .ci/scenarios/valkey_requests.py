"""Generates valid and invalid commands on collections, from the grammar in valkey_requests.txt."""

import dataclasses
import pathlib
import random
import re
import urllib.parse

Command = list[bytes]

BLOCKING = re.compile(rb"B[LRZ].*|XREAD.*")
SCRIPTS = [b"return redis.pcall(unpack(ARGV))", b"redis.setresp(3) return redis.pcall(unpack(ARGV))"]


def read_rules() -> dict[str, list[str]]:
    text = re.sub(r"(?m)^#.*", "", pathlib.Path(__file__).with_suffix(".txt").read_text()).replace("\n  ", " | ")
    return {name: body.split(" | ") for name, body in re.findall(r"(?m)^(\S+) = (.*)", text)}


RULES = read_rules()


def parse(text: str) -> list[Command]:
    commands = [part.split() for part in text.split(";") if part.strip()]
    return [[urllib.parse.unquote_to_bytes(word.replace("''", "")) for word in words] for words in commands]


@dataclasses.dataclass
class Batch:
    """Commands that are sent at once."""

    commands: list[Command]
    script: bytes | None = None
    is_transaction: bool = False

    def requests(self) -> list[Command]:
        requests = [[b"EVAL", self.script, b"0", *one] if self.script else one for one in self.commands]
        return [[b"MULTI"], *requests, [b"EXEC"]] if self.is_transaction else requests


class Grammar(random.Random):
    is_large = False
    last_ms = 0

    def alternatives(self, rule: str) -> list[str]:
        return RULES.get(f"large-{rule}", RULES[rule]) if self.is_large else RULES[rule]

    def expand(self, text: str) -> str:
        while "[" in text:
            text = re.sub(r"\[([^][]*)]", lambda found: self.choice(["", found[1]]), text)
        return re.sub(r"{(.*?)}", lambda found: self.choose(found[1]), text)

    def choose(self, rule: str) -> str:
        if rule == "next":
            self.last_ms += 1
            return str(self.last_ms)
        if ".." in rule:
            return str(self.randint(*map(int, rule.split(".."))))
        rule, _, most = rule.partition("*")
        count = self.randint(1, int(most or 1))
        return " ".join(self.expand(self.choice(self.alternatives(rule))) for _ in range(count))

    def fill(self, is_large: bool) -> list[Batch]:
        """Returns the commands that fill an empty database."""
        self.is_large, self.last_ms = is_large, 0
        return [Batch(parse(self.expand(text))) for text in self.alternatives("fill") * (7 if is_large else 3)]

    def spoil(self, command: Command) -> Command:
        """Drops, adds or replaces arguments."""
        at, (mistake,) = self.randint(1, len(command)), parse(self.choose("mistake"))
        before, rest = command[:at], command[at:]
        # An empty argument must not move to the place of a key, which cannot be empty in drey.
        rest = [word or b"x" for word in rest]
        return before + self.choice([[], rest[1:], rest + mistake, rest + rest[-2:], *[mistake + rest[1:]] * 4])

    def batch(self) -> Batch:
        batch = Batch([], self.choice([*SCRIPTS, *[None] * 5]), self.random() < 0.3)
        for _ in range(self.choice([1, 4, 8, 16])):
            text = self.choose("command")
            commands = parse(text)
            # A mistake in a timeout could let a command wait for ever.
            may_wait = BLOCKING.fullmatch(commands[0][0]) and not (batch.script or batch.is_transaction)
            if ";" not in text and not may_wait and self.random() < 0.3:
                commands = [self.spoil(commands[0])]
            if self.random() < 0.1:
                commands = [[name, *map(bytes.lower, arguments)] for name, *arguments in commands]
            batch.commands += commands
        return batch
