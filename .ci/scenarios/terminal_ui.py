"""Tests `drey top` as a person would use it, in terminals of two sizes: every view and every key,
on three nodes under load, one of which dies. Checks the text of the screen, not its look.

`--pictures DIR` also saves the screens of the documentation.
"""

import argparse
import itertools
import json
import pathlib
import random
import re
import signal
import socket
import subprocess
import threading
import time

from cluster import PROGRAM, Cluster
from screen import Terminal
from harness import Failed, check, note, run_scenario

SIZES = [(80, 24), (200, 50)]
# Values in every form that drey top can show.
PAIRS = {"config/theme": "dark", "config/limits": json.dumps({"users": 100, "plans": ["free", "team"]}),
         "motd": "Welcome back.\nThe second floor is closed on Friday.", "logo": b"\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR"}
CPU_PERCENT_MAX = 1.0
VISIT_S = 3
# Load before the pictures, so that the charts have some history.
HISTORY_S = 45
COST_S = 8


def drey(cluster, *arguments, given=None):
    """Runs a command, and returns the JSON lines of its output."""
    servers = ",".join(node.address for node in cluster.nodes)
    command = [PROGRAM, "--server", servers, "--output", "json", "--timeout", "20s", *arguments]
    done = subprocess.run(command, input=given, capture_output=True, timeout=60)
    if done.returncode:
        raise Failed(f"drey {arguments}: {done.stderr.decode()}")
    return [json.loads(line) for line in done.stdout.splitlines() if line.startswith(b"{")]


def until_all_serve(cluster):
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        cluster.must_run()
        try:
            members, groups = (drey(cluster, "cluster")[0][part] for part in ("members", "groups"))
        except Failed:
            continue
        if all(member["reachable"] for member in members) and all(group["leader"] for group in groups):
            return
        time.sleep(0.1)
    raise Failed("the cluster does not become ready")


def fill(cluster):
    drey(cluster, "create", "sessions")
    drey(cluster, "create", "shop")
    for key, value in PAIRS.items():
        drey(cluster, "set", "shop", key, "-", given=value if isinstance(value, bytes) else value.encode())
    rows = "\n".join(json.dumps({"key": f"user/{number:05}", "value": f"token-{number * 7919 % 100003}",
                                 "ttl_ms": 3_600_000}) for number in range(1, 1501))
    drey(cluster, "import", "sessions", "-", "--format", "json", given=rows.encode())


class Customer(threading.Thread):
    """A Redis client that reads and writes until the end. It switches between the nodes, so that a
    restarted node gets load again.
    """

    def __init__(self, cluster, number):
        super().__init__(daemon=True)
        self.cluster, self.number, self.is_over = cluster, number, False

    def run(self):
        chance = random.Random(self.number)
        for attempt in itertools.count(self.number):
            host, port = self.cluster.nodes[attempt % len(self.cluster.nodes)].address.split(":")
            try:
                with socket.create_connection((host, int(port)), timeout=5) as connection:
                    connection.sendall(b"SELECT shop\r\n")
                    until = time.monotonic() + VISIT_S
                    while not self.is_over and time.monotonic() < until and connection.recv(4096):
                        time.sleep(0.004)
                        key = f"{chance.choice(['cart', 'order', 'page'])}/{chance.randrange(3000)}"
                        is_write = chance.random() < 0.25
                        connection.sendall((f"SET {key} {chance.random()}" if is_write else f"GET {key}").encode() + b"\r\n")
            except OSError:
                time.sleep(0.2)
            if self.is_over:
                return


def load(cluster, cleanup):
    """Starts clients that read and write until the script ends."""
    customers = [Customer(cluster, number) for number in range(6)]
    for customer in customers:
        customer.start()

    def end():
        for customer in customers:
            customer.is_over = True
        for customer in customers:
            customer.join(timeout=10)

    cleanup.callback(end)


class Top:
    """`drey top` in a terminal, with functions that read its screen."""

    def __init__(self, cluster, size, cleanup, pictures):
        columns, rows = size
        self.pictures = pictures
        self.size = f"{columns}x{rows}"
        self.terminal = Terminal([PROGRAM, "--server", cluster.nodes[0].address, "top"], columns, rows)
        cleanup.callback(self.terminal.close)
        self.press, self.until, self.until_text = self.terminal.press, self.terminal.until, self.terminal.until_text

    def title(self):
        """Returns the title of the view."""
        line = next((line for line in self.terminal.lines() if line.startswith("── ")), "")
        return line.strip("─ ").split(" ─")[0]

    def until_title(self, title):
        self.until(lambda _: self.title().startswith(title), f"goes to {title}, not {self.title()!r}")

    def go(self, view, title):
        self.press(":", view, "enter")
        self.until_title(title)

    def row(self, name):
        """Returns the words of the row that begins with this name."""
        return next((line.split() for line in self.terminal.lines()[4:] if line.split()[:1] == [name]), None)

    def selected(self):
        """Returns the text of the selected row."""
        for row, line in enumerate(self.terminal.screen.display[4:], 4):
            if self.terminal.screen.buffer[row][0].reverse:
                return line.strip()
        return ""

    def save(self, name):
        """Saves the screen for the documentation."""
        if self.pictures:
            self.terminal.read(0.5)
            path = self.pictures / f"top-{name}-{self.size}.svg"
            path.write_text(self.terminal.picture(f"drey top: {name}"))


def number(word):
    """Parses a rate. Returns 0 if it is not known yet."""
    return float(word.replace(",", "")) if word[0].isdigit() else 0


def test_cluster_views(top, is_wide):
    top.until(lambda _: (row := top.row("n2")) and row[1] == "alive" and number(row[4]) > 0, "shows the rates of n2")
    top.until_text("3 of 3 nodes", "all is well")
    top.until(lambda lines: all(number(re.search(r"[\d,.]+", line)[0]) > 0 for line in lines[1:3]), "sums up the rates")
    # The charts need some history.
    top.terminal.read(HISTORY_S if top.pictures else 0)
    top.save("nodes")
    check(is_wide == any("VERSION" in line for line in top.terminal.lines()), "a wide terminal shows more columns")
    top.press("down", "j")
    top.until(lambda _: top.selected().startswith("n3"), "selects the third row")
    top.press("k")
    top.until(lambda _: top.selected().startswith("n2"), "arrows and j and k select a row")
    top.press("enter")
    top.until_title("node n2")
    top.until_text("address", "writes", "memory", "uptime")
    top.save("node")
    top.press("escape")
    top.until_title("nodes")
    top.press("s", "S")
    top.until_text("NODE▼")
    check(top.selected().startswith("n2"), "the selected row stays selected while the table is sorted")
    top.press("s", "s", "s")

    top.go("g", "groups")
    top.until(lambda _: (row := top.row("0")) and row[1] in {"n1", "n2", "n3"}, "shows the leader of group 0")
    top.until_text("nobody")
    top.save("groups")
    top.press("G", "d")
    top.until_title("group ")
    top.until_text("What the members have on disk", "leader")
    top.press("escape", "escape")
    top.until_title("nodes")

    top.go("stats", "statistics")
    top.until_text("write p99", "CPU time", "peak")
    top.save("stats")
    check(True, "nodes, groups and statistics")


def test_data_views(cluster, top):
    top.press(":", "b", "tab")
    top.until_text(":buckets")
    top.press("enter")
    top.until(lambda _: top.row("sessions") and top.row("shop"), "lists the buckets")
    top.save("buckets")
    top.press("g")
    while not top.selected().startswith("sessions"):
        top.press("down")
    top.press("d")
    top.until_title("bucket sessions")
    top.until_text("about 1,500")
    top.press("escape", "enter")
    top.until_title("keys of sessions")
    top.until(lambda _: (row := top.row("user/00001")) and row[-1] == "token-7919", "shows a key with its value")
    top.save("keys")
    top.press("end")
    top.until(lambda lines: any("400+" in line for line in lines), "loads more keys at the end")
    top.press("/", "*r/014?0")
    top.until_text("that match *r/014?0: 10", "user/01490")
    top.press("escape")
    top.press("/", "user/014")
    top.until(lambda _: top.row("user/01400") and not top.row("user/00001"), "shows the keys that begin with a prefix")
    top.press("enter", "page down", "page up", "escape")
    top.until(lambda _: top.row("user/00001"), "removes the filter")

    top.press(":", "keys sh", "tab", "enter")
    top.until_title("keys of shop")
    for key, form, shown in [("config/limits", "JSON", '"users": 100'), ("motd", "text", "The second floor"),
                             ("logo", "hex", "89 50 4e 47 0d 0a 1a 0a")]:
        top.press("/", key, "enter")
        top.until(lambda _, key=key: top.selected().startswith(key), f"finds {key}")
        top.press("enter")
        top.until_text(f"shown as {form}", shown)
        top.save(f"value-{form.lower()}")
        top.press("v")
        top.until(lambda lines, form=form: not any(f"shown as {form}" in line for line in lines), "shows another form")
        top.press("escape", "escape")
        top.until_title("keys of shop")
    check(True, "buckets, keys, and values as text, JSON and hex")
    top.press("/", "config/theme", "enter")
    for theme in ("light", "dark"):
        drey(cluster, "set", "shop", "config/theme", theme)
        top.until(lambda _, theme=theme: (row := top.row("config/theme")) and row[-1] == theme, "shows a change")
    check(True, "a change of a key appears without a key press")
    top.press("escape")


def test_event_views(top):
    top.go("logs", "log")
    top.until_text("became leader")
    top.save("logs")
    top.press("/", "became", "enter")
    top.until(lambda lines: all("became" in line for line in lines[5:-1] if line.strip()), "filters the log")
    top.press("g", "enter")
    top.until_title("a line of the log")
    top.until_text("message", "group", "drey_node")
    top.press("escape", "escape")
    top.go("calls", "calls")
    top.until(lambda lines: any(" SET " in line and " ms" in line for line in lines), "shows calls")
    top.save("calls")
    before = top.terminal.text()
    top.terminal.read(1)
    check(before != top.terminal.text(), "new calls appear")
    top.press("home", "d")
    top.until_title("a call")
    top.until_text("client", "took")
    top.press("?")
    top.until_text("sort by the next column", ":stats")
    top.save("help")
    top.press(":", "nothing", "enter")
    top.until_text("there is no view")
    check(True, "logs, calls and help")


def lose_a_node(cluster, top):
    """Kills the node that drey top uses, and restarts it."""
    top.go("nodes", "nodes")
    seen_by = top.until(lambda lines: re.search(r"seen by (n\d)", lines[0]), "names the node that it asks")[1]
    node = next(node for node in cluster.nodes if node.name == seen_by)
    node.kill()
    node.wait()
    killed = time.monotonic()
    top.until(lambda lines: "2 of 3 nodes" in lines[0] and f"seen by {seen_by}" not in lines[0]
              and (row := top.row(seen_by)) and row[1] == "gone", "goes on with another node")
    check(True, f"drey top switches to another node {time.monotonic() - killed:.1f} s after its node was killed")
    top.save("lost-node")
    node.start(cluster.members)
    top.until(lambda lines: "all is well" in lines[0] and "3 of 3" in lines[0], "shows that the node is back", 30)
    check(True, "drey top shows that the node is back")


def lose_the_node_of_stat(cluster, cleanup):
    """Kills the node whose numbers drey stat prints, and restarts it."""
    node = cluster.nodes[2]
    command = [PROGRAM, "--server", cluster.nodes[0].address, "stat", "--member", node.name]
    stat = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    cleanup.callback(stat.wait)
    cleanup.callback(stat.kill)
    check(any("at_ms" in line for line in stat.stdout), "drey stat prints the numbers of a node")
    node.kill()
    node.wait()
    check(any("n3 does not answer" in line for line in stat.stdout), "drey stat says that the node is silent")
    node.start(cluster.members)
    check(any("at_ms" in line for line in stat.stdout), "drey stat goes on when the node is back")


def test_latency(cluster, cleanup):
    for columns, rows in SIZES:
        command = [PROGRAM, "--server", cluster.nodes[0].address, "latency", "--duration", "1s"]
        terminal = Terminal(command, columns, rows)
        cleanup.callback(terminal.close)
        terminal.process.wait(timeout=30)
        terminal.read(0.2)
        names = [line.split()[0] for line in terminal.lines() if line]
        check(names == ["CALL", "local", "read", "write"] and ("NEEDS" in terminal.text()) == (columns > 80),
              f"drey latency updates its table in place, in {columns} columns")


def measure_cost(cluster, cleanup):
    """Measures the CPU time that drey top costs idle nodes."""
    time.sleep(1)
    begun = cluster.cpu_s()
    time.sleep(COST_S)
    idle = cluster.cpu_s() - begun
    top = Top(cluster, SIZES[0], cleanup, None)
    top.until_text("all is well")
    begun, drawn = cluster.cpu_s(), top.terminal.bytes
    top.terminal.read(COST_S)
    watched, drawn = cluster.cpu_s() - begun, top.terminal.bytes - drawn
    percent = (watched - idle) / COST_S / len(cluster.nodes) * 100
    check(percent < CPU_PERCENT_MAX, f"a node spends {max(percent, 0):.2f} % of a processor on drey top, less than 1 %")
    note(f"a quiet screen takes {drawn / COST_S:.0f} bytes per second")
    return top


def restore(top, cluster, cleanup):
    """Checks that the terminal is restored, however the program ends."""
    top.press("q")
    top.terminal.process.wait(timeout=5)
    top.terminal.read(0.2)
    check(top.terminal.process.returncode == 0 and top.terminal.is_as_before(), "q quits and restores the terminal")
    top = Top(cluster, SIZES[0], cleanup, None)
    top.until_text("all is well")
    top.terminal.resize(100, 30)
    top.until(lambda lines: len(lines) == 30 and "quit" in lines[-1], "fills a terminal that was resized")
    top.terminal.process.send_signal(signal.SIGTERM)
    top.terminal.process.wait(timeout=5)
    top.terminal.read(0.2)
    check(top.terminal.is_as_before(), "SIGTERM quits and restores the terminal")
    refused = subprocess.run([PROGRAM, "--server", cluster.nodes[0].address, "top"], stdin=subprocess.DEVNULL,
                             capture_output=True, timeout=10, text=True)
    check(refused.returncode == 2 and "must be a terminal" in refused.stderr and "drey stat" in refused.stderr,
          "without a terminal, it reports an error")


def script_with(pictures):
    def script(cleanup, directory):
        names = ["n1", "n2", "n3"]
        cluster = Cluster(directory, [directory / name for name in names], ["--min-free-disk", "0", "--groups", "4"])
        cleanup.callback(cluster.kill)
        cluster.start()
        until_all_serve(cluster)
        fill(cluster)
        top = measure_cost(cluster, cleanup)
        restore(top, cluster, cleanup)
        test_latency(cluster, cleanup)
        load(cluster, cleanup)
        for size in SIZES:
            top = Top(cluster, size, cleanup, pictures)
            print(f"-- {top.size}")
            test_cluster_views(top, size == SIZES[1])
            test_data_views(cluster, top)
            test_event_views(top)
            lose_a_node(cluster, top)
            top.press("q")
            top.terminal.process.wait(timeout=5)
        lose_the_node_of_stat(cluster, cleanup)
    return script


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--pictures", type=pathlib.Path)
    arguments = parser.parse_args()
    if arguments.pictures:
        arguments.pictures.mkdir(parents=True, exist_ok=True)
    run_scenario(script_with(arguments.pictures), 400 if arguments.pictures else 240)
