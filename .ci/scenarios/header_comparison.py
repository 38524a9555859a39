"""Compares the headers of a peer's response over HTTP/1 with those of drey's, letter by letter."""

from collections.abc import Collection
from email.message import Message

# Each server decides for itself whether it sends a body in chunks.
FRAMING = {"Content-Length", "Transfer-Encoding"}


def header_faults(expected: Message, actual: Message, optional: Collection[str], values: Collection[str]) -> list[str]:
    """Returns what a client could notice. drey may leave out the `optional` headers, and may send further ones if it
    spells them as Go does. The headers in `values` must also have the same value.
    """
    names = set(actual.keys())
    faults = [f"{name} is missing" for name in sorted(set(expected.keys()) - names - FRAMING - set(optional))]
    faults += [f"{name} is not spelled {name.title()}" for name in sorted(names) if name != name.title()]
    return faults + [f"{name} is {actual[name]} instead of {expected[name]}"
                     for name in values if name in expected and expected[name] != actual[name]]
