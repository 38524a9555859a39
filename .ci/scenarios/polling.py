"""Waits for a condition."""

import contextlib
import time
from collections.abc import Callable
from typing import TypeVar

from harness import Failed

Found = TypeVar("Found")


def poll(what: str, condition: Callable[[], Found], within_s: float, pause_s: float = 0.1,
         errors: tuple[type[Exception], ...] = ()) -> Found:
    """Returns the first true result of `condition`. One of `errors` counts as a false result."""
    deadline = time.monotonic() + within_s
    while True:
        with contextlib.suppress(*errors):
            if found := condition():
                return found
        if time.monotonic() > deadline:
            raise Failed(f"not within {within_s} s: {what}")
        time.sleep(pause_s)
