"""Promotes a standby region under real programs: see .ci/acceptance/standby."""

import datetime
import http.client
import itertools
import json
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import Failed, check, note, run_scenario
from network import CLIENTS
from polling import poll
from service import generate_stubs, grpc
from standby_programs import Kubernetes, Sidekiq, Vault
from standby_regions import WITHIN_S, Regions

PAUSE_S_MAX = 5
LATENCY_RATIO_MAX = 1.1
WRITES_PER_S = 100
ALTERNATIONS = 7
FENCED = 5
# A leader learns the time of its timestamps from its voters, and a write is acknowledged after it got one. Each takes
# round trips.
TIMESTAMP_ERROR_S = 0.5
CALL_ERRORS = (Failed, OSError, http.client.HTTPException, grpc.RpcError)


class Recorder:
    """Writes one new item after the other, and records when each was acknowledged."""

    def __init__(self, cleanup: ExitStack, name: str, write: Callable[[str], object], items: Callable[[], set[str]],
                 pause_s: float) -> None:
        self.name, self.write, self.items, self.pause_s = name, write, items, pause_s
        self.acknowledged: dict[str, float] = {}
        self.stopping = threading.Event()
        cleanup.callback(self.stopping.set)
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        for number in itertools.count():
            if self.stopping.wait(self.pause_s):
                return
            item = f"{self.name.lower()}-{number}"
            try:
                self.write(item)
            except CALL_ERRORS:
                continue
            self.acknowledged[item] = time.time()

    def between(self, start: float, end: float) -> set[str]:
        return {item for item, at in self.acknowledged.copy().items() if start <= at < end}

    def await_write(self) -> None:
        now = time.time()
        poll(f"{self.name} writes", lambda: len(self.between(now, time.time())) > 1, WITHIN_S)

    def longest_pause_s(self, start: float) -> float:
        times = [start, *(at for at in self.acknowledged.copy().values() if at > start)]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def await_items(self, expected: set[str]) -> None:
        poll(f"{self.name} has its {len(expected)} items", lambda: expected <= self.items(), 60, 0.5, CALL_ERRORS)


class Drill:
    def __init__(self, cleanup: ExitStack, directory: Path, regions: Regions) -> None:
        self.regions = regions
        # The writes of this span of time may have been lost.
        self.loss = (0.0, 0.0)
        # Each moment of the backup has the time of the test's clock.
        self.moments: list[tuple[str, float]] = []
        regions.drey("a", "backup", "to", str(directory / "backup"), "--interval", "1s")
        regions.drey("a", "create", "recorded")
        self.writers = [self.start_writer(cleanup, region) for region in "ab"]
        programs = [kind(cleanup, directory, regions) for kind in (Kubernetes, Vault, Sidekiq)]
        self.programs = [Recorder(cleanup, type(one).__name__, one.write, one.items, 0.2) for one in programs]

    def start_writer(self, cleanup: ExitStack, region: str) -> Recorder:
        service, reader = (self.regions.credentials.service(self.regions.addresses(one)[1]) for one in (region, "b"))
        return Recorder(cleanup, f"writer-{region}", lambda name: service.put("recorded", name.encode(), b"v", 10),
                        lambda: {key.decode() for key in reader.entries("recorded")}, 0.01)

    def kept(self, recorder: Recorder, until: float) -> set[str]:
        return recorder.between(0, until) - recorder.between(*self.loss)

    def check_items(self, what: str, recorders: list[Recorder]) -> None:
        for recorder in recorders:
            recorder.await_write()
            recorder.await_items(self.kept(recorder, time.time()))
        check(True, f"{what}: {', '.join(recorder.name for recorder in recorders)} write, and have their items")

    def note_moment(self, what: str) -> None:
        now = time.time()
        poll("the backup is up to date", lambda: self.backed_up_until() > now + 1, WITHIN_S, 0.5)
        self.moments.append((what, now))

    def backed_up_until(self) -> float:
        status = json.loads(self.regions.try_drey("b", "backup", "status").stdout or "{}")
        return (status.get("latest_ms") or 0) / 1000

    def promote(self, region: str) -> None:
        self.note_moment(f"before the planned promotion of {region}")
        begun = time.time()
        voters = self.regions.drey(region, "promote", region)["voters"]
        took_s = time.time() - begun
        check(sorted(voters) == [f"{region}{number}" for number in (1, 2, 3)], f"{region} votes after {took_s:.1f} s")
        self.check_items(f"after the planned promotion of {region}", self.writers + self.programs)
        pause_s = max(writer.longest_pause_s(begun) for writer in self.writers)
        check(pause_s < PAUSE_S_MAX, f"writes have paused for at most {pause_s:.2f} s")
        self.note_moment(f"after the planned promotion of {region}")

    def force(self) -> None:
        """Region a goes on without its standby, and then its clients lose it, too."""
        self.regions.cut("b")
        time.sleep(3)
        self.regions.cut("b", CLIENTS)
        lost_at = time.time() + 0.5

        def promoted() -> str:
            return self.regions.try_drey("b", "promote", "b", "--force", "--yes").stdout

        result = json.loads(poll("the forced promotion", promoted, WITHIN_S, 0.5))
        self.loss = (result["complete_until_ms"] / 1000, lost_at)
        check(len(result["voters"]) == 3, f"b votes {time.time() - lost_at:.0f} s after its clients have lost a")
        in_a, in_b = self.writers
        self.check_items("after the forced promotion", [in_b, *self.programs])
        lost = in_a.between(0, lost_at) - in_a.items()
        check(bool(lost) and lost <= in_a.between(*self.loss), f"all {len(lost)} lost writes follow the stated time")
        note(f"the first of them follows it by {min(map(in_a.acknowledged.__getitem__, lost)) - self.loss[0]:.2f} s")
        self.note_moment("after the forced promotion")

    def rejoin(self) -> None:
        self.regions.cut(CLIENTS)
        healed_at = time.time()
        codes = [node.process.wait(WITHIN_S) for node in self.regions.nodes["a"]]
        check(codes == [FENCED] * 3, f"region a is fenced {time.time() - healed_at:.1f} s after the link has returned")
        self.regions.network.heal()
        self.regions.drey("b", "recover", "--data-dir", "a2", "--save", "lost.drey")
        self.regions.drey("b", "backup", "restore", "lost.drey", "recorded=former")
        saved = self.keys("former")
        check(self.writers[0].between(*self.loss) <= saved, "a fenced node's files have the lost writes")
        self.regions.start_standby("a", "--rejoin")
        self.check_items("after region a has rejoined", self.writers + self.programs)

    def keys(self, bucket: str) -> set[str]:
        service = self.regions.credentials.service(self.regions.addresses("b")[0])
        return {key.decode() for key in service.entries(bucket)}

    def check_backup(self) -> None:
        for number, (what, at) in enumerate(self.moments):
            moment = datetime.datetime.fromtimestamp(at, datetime.UTC).isoformat(timespec="milliseconds")
            self.regions.drey("a", "backup", "restore", "backup", "--at", moment, f"recorded=restored{number}")
            restored = self.keys(f"restored{number}")
            times = [(item in restored, written) for writer in self.writers
                     for item, written in writer.acknowledged.copy().items()
                     if not self.loss[0] <= written < self.loss[1]]
            first_missing_s = min(written for is_restored, written in times if not is_restored) - at
            last_restored_s = max(written for is_restored, written in times if is_restored) - at
            check(first_missing_s > -TIMESTAMP_ERROR_S and last_restored_s < TIMESTAMP_ERROR_S,
                  f"the backup restores the moment {what}: "
                  f"up to {last_restored_s:+.2f} s, and not {first_missing_s:+.2f} s")


def measure_latency(regions: Regions) -> None:
    """The standby stops and starts in turns. It has caught up before each measurement."""
    regions.start_standby("b")
    regions.drey("a", "transfer", "a1")
    service = regions.credentials.service(regions.addresses("a")[0])

    def median_ms() -> float:
        seconds, begun = [], time.monotonic()
        for number in range(4 * WRITES_PER_S):
            time.sleep(max(0.0, begun + number / WRITES_PER_S - time.monotonic()))
            sent = time.monotonic()
            service.put("default", b"%d" % number, b"v" * 256, 10)
            seconds.append(time.monotonic() - sent)
        return 1000 * statistics.median(seconds[WRITES_PER_S:])

    pairs = []
    for _ in range(ALTERNATIONS):
        with_standby = median_ms()
        for node in regions.nodes["b"]:
            node.process.send_signal(signal.SIGTERM)
            node.wait()
        pairs.append((with_standby, median_ms()))
        regions.start_standby("b")
    ratios = sorted(one / other for one, other in pairs)
    with_standby, without = (statistics.median(column) for column in zip(*pairs, strict=True))
    note(f"{with_standby:.2f} ms with a standby, and {without:.2f} ms without")
    note(f"the ratios range from {ratios[0]:.2f} to {ratios[-1]:.2f}")
    ratio = statistics.median(ratios)
    check(ratio <= LATENCY_RATIO_MAX, f"with a standby, the median write takes {ratio:.2f} times as long")


def script(cleanup: ExitStack, directory: Path) -> None:
    regions = Regions(cleanup, directory)
    generate_stubs(directory)
    if sys.argv[1:] == ["latency"]:
        memory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        cleanup.callback(regions.kill, "b")
        regions.keep_out_of_the_way("b", memory)
        measure_latency(regions)
        return
    regions.start_standby("b")
    drill = Drill(cleanup, directory, regions)
    drill.check_items("with a standby", drill.writers + drill.programs)
    drill.promote("b")
    drill.promote("a")
    drill.force()
    drill.rejoin()
    drill.promote("a")
    drill.check_backup()


if __name__ == "__main__":
    run_scenario(script, seconds_max=1_200)
