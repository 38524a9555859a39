"""Runs the commands of a page in a terminal, and compares their output with the page.

    python tutorials.py DREY PAGE

A single shell in an empty directory runs the blocks of `sh` and `python` in order. A block of
`text` after one of them is the expected output; numbers may differ. Commands that start a node run
in the background, as in a separate terminal. A block can follow one of two comments, which the
rendered page does not show:

    <!-- first: COMMAND -->       runs a command that the text describes, such as stopping a node
    <!-- not typed: REASON -->    skips a block that this machine cannot run
"""

import os
import pathlib
import pty
import re
import signal
import subprocess
import sys
import tempfile

# Commands that build or download something are not tested, so a minute suffices.
WITHIN_S = 60

BLOCK = re.compile(
    r"(?:^<!-- (?P<note>first|not typed): (?P<text>.*?) -->\n)?"
    r"^```(?P<language>sh|python)\n(?P<code>.*?)^```\n"
    r"(?:\n```text\n(?P<output>.*?)^```\n)?",
    re.M | re.S,
)

# In this shell, `drey start` returns when the node serves. The comments of the pages use the other
# functions.
PRELUDE = """
trap 'echo "FAILED: $BASH_COMMAND"' ERR
set -o pipefail
shopt -s expand_aliases
export PYTHONPATH=$PWD CURL_HOME=$PWD
drey() {
  # In the background, `$!` must be the program itself.
  [[ " $* " != *' --follow '* || $BASHPID == "$$" ]] || exec drey "$@"
  if [ "${1:-}" != start ]; then command drey "$@"; return; fi
  local name=n1 log=$nodes/log-$RANDOM
  [[ " $* " =~ \\ --name\\ ([^ ]+) ]] && name=${BASH_REMATCH[1]}
  # Each machine on the page has a separate disk.
  [[ "$*" == *'--listen 10.'* && "$*" != *--data-dir* ]] && set -- "$@" --data-dir "disk-$name"
  # An earlier node with this name may still be stopping, and holds its port until then.
  [ ! -e "$nodes/$name" ] || tail --pid "$(pid_of "$name")" --sleep-interval 0.05 -f /dev/null
  command drey "$@" >"$log" 2>&1 </dev/null &
  echo $! >"$nodes/$name"
  disown
  until grep -q 'ready on' "$log"; do
    kill -0 "$(pid_of "$name")" 2>/dev/null || { cat "$log"; return 1; }
    sleep 0.05
  done
}
# A new member serves before it votes. A reader types too slowly to notice.
wait_for_votes() {
  until drey cluster --output json | jq -e 'all(.members[]; .role == "voter")' >/dev/null; do
    sleep 0.05
  done
}
pid_of() { cat "$nodes/$1"; }
stop_nodes() {
  for name in "$nodes"/n*; do
    [ ! -e "$name" ] || while kill "$(<"$name")" 2>/dev/null; do sleep 0.05; done
  done
  rm -f "$nodes"/*
}
"""


class Reader:
    """The reader of the page: a shell in a terminal."""

    def __init__(self, drey, directory):
        (directory / "bin").mkdir()
        (directory / "bin/drey").symlink_to(drey)
        (directory / "nodes").mkdir()
        (directory / "work").mkdir()
        # Some commands read files of the directory `server`.
        (directory / "work/server").symlink_to(pathlib.Path("server").resolve())
        (directory / "work/.curlrc").write_text("silent\nshow-error\nfail-with-body\nmax-time=10\n")
        path = f"{directory}/bin:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = os.environ | {"PATH": path, "nodes": str(directory / "nodes"), "TERM": "dumb"}
        screen, terminal = pty.openpty()
        # Prevents wrapped table lines.
        subprocess.run(["stty", "cols", "200", "-onlcr", "-echo"], stdin=terminal, check=True)
        self.shell = subprocess.Popen(
            ["bash", "--noprofile", "--norc"], cwd=directory / "work", env=environment, text=True,
            stdin=subprocess.PIPE, stdout=terminal, stderr=terminal, start_new_session=True,
        )
        os.close(terminal)
        self.screen = os.fdopen(screen, encoding="utf-8", errors="replace")
        self.type(PRELUDE)

    def type(self, code):
        """Runs some lines, and returns their output."""
        # With /dev/null as input, no command can read the lines that follow it.
        self.shell.stdin.write(f"eval \"$(cat <<'END OF BLOCK'\n{code}\nEND OF BLOCK\n)\" </dev/null\necho; echo 'END OF BLOCK'\n")
        self.shell.stdin.flush()
        signal.alarm(WITHIN_S)
        printed = ""
        while not printed.endswith("END OF BLOCK\n"):
            printed += self.screen.readline()
        signal.alarm(0)
        return printed.removesuffix("\nEND OF BLOCK\n")

    def leave(self):
        self.type("stop_nodes")
        self.shell.stdin.close()
        self.shell.wait()


def alike(text):
    """Returns the lines of a text without numbers and spacing, which differ between runs."""
    return [re.sub(r"\d+", "0", " ".join(line.split())) for line in text.strip().splitlines()]


def main(drey, page):
    def give_up(*_):
        sys.exit(f"FAILED: {page}: a command does not end")

    signal.signal(signal.SIGALRM, give_up)
    text, typed = pathlib.Path(page).read_text(), 0
    with tempfile.TemporaryDirectory() as directory:
        reader = Reader(drey, pathlib.Path(directory))
        try:
            for block in BLOCK.finditer(text):
                place = f"{page}:{text[:block.start('code')].count(chr(10)) + 1}"
                if block["note"] == "not typed":
                    continue
                code = block["code"] if block["language"] == "sh" else f"python3 - <<'END'\n{block['code']}END"
                # A job of `drey start &` ends when its node serves.
                code = re.sub(r"(?m)^(?=.*# a few seconds later$)", "wait; ", code)
                first = reader.type(block["text"]) if block["note"] else ""
                printed = reader.type(code)
                if "FAILED: " in first + printed:
                    sys.exit(f"FAILED: {place}\n{first}{printed}")
                if block["output"] and alike(block["output"]) != alike(printed):
                    sys.exit(f"FAILED: {place} differs from the page:\n{printed}")
                typed += 1
        finally:
            reader.leave()
    if not typed:
        sys.exit(f"FAILED: {page} has no commands")
    print(f"ok    {typed} blocks of {page}")


if __name__ == "__main__":
    main(*sys.argv[1:])
