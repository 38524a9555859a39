#!/usr/bin/env python3
"""Draws the chart of the README from the tables of docs/performance.md.

usage: bench/scripts/headline_chart.py > docs/pictures/headline.svg
"""

import pathlib
from collections.abc import Iterator

PAGE = pathlib.Path(__file__).parents[2] / "docs/performance.md"
# The first cell of each table, and of its rows in the chart.
ROWS = {
    "one node, 250,000 keys of 4 KiB": ["overwrites, 64 clients", "gets, 64 clients"],
    "three nodes, 100,000 keys of 256 B": ["puts, 64 clients", "puts, 1,000 clients", "ranges of 100 keys, 16 clients"],
}
TITLE = "Operations a second through etcd's API, in the steady state"
WIDTH = 730
BARS_X = 250
BAR_WIDTH_MAX = 340
STYLE = """
svg { --ink: #1f2328; --etcd: #8c959f; --drey: #0969da; font: 14px system-ui, sans-serif; fill: var(--ink); }
@media (prefers-color-scheme: dark) { svg { --ink: #e6edf3; --etcd: #6e7681; --drey: #58a6ff; } }
.head { font-weight: 600; }
.etcd { fill: var(--etcd); }
.drey { fill: var(--drey); }
"""


def rates(page: str, table: str, row: str) -> tuple[int, int]:
    """Returns the rates of etcd and drey."""
    rest = page[page.index(f"| {table} |") :]
    etcd, drey = rest[rest.index(f"| {row} |") :].replace(",", "").split("|")[2:4]
    return int(etcd), int(drey)


def shapes(page: str) -> Iterator[str]:
    highest = max(max(rates(page, table, row)) for table, rows in ROWS.items() for row in rows)
    y = 20
    yield f'<text class="head" x="0" y="{y}" font-size="16">{TITLE}</text>'
    for table, rows in ROWS.items():
        y += 34
        yield f'<text class="head" x="0" y="{y}">{table[0].upper()}{table[1:]}</text>'
        for row in rows:
            y += 10
            yield f'<text x="0" y="{y + 22}">{row}</text>'
            for system, rate in zip(("etcd", "drey"), rates(page, table, row), strict=True):
                width = round(BAR_WIDTH_MAX * rate / highest)
                yield f'<rect class="{system}" x="{BARS_X}" y="{y}" width="{width}" height="16"/>'
                yield f'<text x="{BARS_X + width + 6}" y="{y + 13}">{system} {rate:,}</text>'
                y += 18


def main() -> None:
    height = 30 + sum(34 + 46 * len(rows) for rows in ROWS.values())
    print(f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">')
    print(f"<title>{TITLE}</title>\n<style>{STYLE}</style>")
    print(*shapes(PAGE.read_text()), "</svg>", sep="\n")


if __name__ == "__main__":
    main()
