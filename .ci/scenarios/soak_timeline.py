"""The threads of a soak test, and the record of what they did and found."""

import collections
import datetime
import threading
import time
import traceback

from harness import Failed, check, note


class Cancelled(BaseException):
    """Ends a thread that waits when the test ends."""


class Timeline:
    def __init__(self, patience_s):
        self.patience_s = patience_s
        self.begun = time.monotonic()
        self.lines = []
        self.verified = collections.Counter()
        self.ending = threading.Event()
        self.is_repeating = True
        self.lock = threading.Lock()

    def record(self, text, is_violation=False):
        """Prints an event, with the time of day as the nodes' logs have it."""
        clock = datetime.datetime.now(datetime.UTC).strftime("%H:%M:%S.%f")[:-4]
        line = f"{clock} {time.monotonic() - self.begun:6.1f} s  {threading.current_thread().name}: {text}"
        with self.lock:
            self.lines.append(f"{'FAIL' if is_violation else '':6}{line}")
            if is_violation:
                check(False, line)
            else:
                note(line)

    def violation(self, text):
        """Fails the test, which continues."""
        self.record(text, is_violation=True)

    def judge(self, kind, claim, objections):
        """Counts a claim of drey as verified, or reports why it is false."""
        if objections:
            more = f"; and {len(objections) - 4} more" if len(objections) > 4 else ""
            self.violation(f"drey said that {claim}, but {'; '.join(objections[:4])}{more}")
        else:
            self.verified[kind] += 1

    def sleep(self, seconds):
        if self.ending.wait(seconds):
            raise Cancelled

    def until(self, what, condition, pause_s=0.2):
        """Waits until a condition holds, and returns its result. The end of the test cancels the wait."""
        deadline = time.monotonic() + self.patience_s
        while not (found := condition()):
            if time.monotonic() > deadline:
                raise Failed(f"not within {self.patience_s} s: {what}")
            self.sleep(pause_s)
        return found

    def spawn(self, name, work):
        """Starts a thread. An error in it fails and ends the test."""
        def run():
            try:
                work()
            except Cancelled:
                pass
            except Exception as error:
                if not self.ending.is_set():
                    self.violation(str(error) if isinstance(error, Failed) else traceback.format_exc())
                    self.ending.set()

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        return thread

    def repeat(self, name, work, pause_s):
        """Starts a thread that repeats some work for as long as the cluster exists."""
        def loop():
            while self.is_repeating:
                work()
                self.sleep(pause_s)

        return self.spawn(name, loop)

    def end_repetitions(self):
        self.is_repeating = False
