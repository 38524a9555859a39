"""Draws the steps of the soak test, and begins each one without waiting for the previous ones."""

import collections
import random
import time

from harness import Failed

STEPS_AT_ONCE_MAX = 4
# Half of the steps follow the previous step at once. The longer pauses let copies end.
PAUSES_S = ((0, 3), (5, 30))


class Schedule:
    """Draws from a shuffled deck with one step of each kind, so that every run has all kinds."""

    def __init__(self, timeline, kinds, seed):
        self.timeline = timeline
        self.kinds = kinds
        self.seed = seed
        self.begun = collections.Counter()
        self.overlapping = 0
        self.threads = []

    def run(self, seconds):
        """Draws for this time, and until each kind has occurred. Then it waits until all steps have ended."""
        shuffling = random.Random(f"{self.seed} deck")
        pausing = random.Random(f"{self.seed} pauses")
        deadline = time.monotonic() + seconds
        deck = []
        while time.monotonic() < deadline or len(self.begun) < len(self.kinds):
            if time.monotonic() > deadline + self.timeline.patience_s:
                raise Failed(f"these steps cannot begin: {[kind.__name__ for kind in deck]}")
            if len(self.running()) >= STEPS_AT_ONCE_MAX:
                self.timeline.sleep(0.5)
            elif drawn := next(filter(self.begin, deck), None):
                deck.remove(drawn)
                self.timeline.sleep(pausing.uniform(*pausing.choice(PAUSES_S)))
            else:
                # The steps that could not begin stay on top. They may need another step first.
                if time.monotonic() < deadline or not self.running():
                    deck += [kind for kind in shuffling.sample(self.kinds, len(self.kinds)) if kind not in deck]
                self.timeline.sleep(0.5)
        while self.running():
            self.timeline.sleep(0.5)

    def running(self):
        return [thread for thread in self.threads if thread.is_alive()]

    def begin(self, kind):
        """Begins a step, and returns whether that was possible."""
        name = f"{kind.__name__} {self.begun[kind.__name__] + 1}"
        step = kind(random.Random(f"{self.seed} {name}"))
        try:
            next(step)
        except StopIteration:
            return False
        self.begun[kind.__name__] += 1
        self.overlapping += bool(self.running())
        self.threads.append(self.timeline.spawn(name, lambda: next(step, None)))
        return True

    def cancel(self):
        """Ends all steps, so that none starts a node or freezes a disk during the cleanup."""
        self.timeline.ending.set()
        for thread in self.threads:
            thread.join()
