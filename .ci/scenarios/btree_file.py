"""Removes a key from the file of the engine `btree`, as a defect of the engine or of a disk could.
The file remains valid, so only a comparison with other replicas can detect it.
"""

import itertools
import struct

from xxhash import xxh3_128_intdigest

PAGE_BYTES = 4096
LEAF = 1
# The two commit slots in the first page. Each ends with its checksum.
SLOTS = [(64, 176), (192, 304)]


def remove_key(file, key):
    """Removes the entries whose key ends with `key` from all leaf pages. Returns their number."""
    content = bytearray(file.read_bytes())
    removed = 0
    for start in range(0, len(content), PAGE_BYTES):
        page = content[start:start + PAGE_BYTES]
        entries = parse(page) if page[0] == LEAF and key in page else []
        kept = [entry for entry in entries if not entry[0].endswith(key)]
        if kept and len(kept) < len(entries):
            content[start:start + PAGE_BYTES] = encode(kept)
            lengths = [4 + sum(8 + len(key) + len(value) for key, value in both) for both in (entries, kept)]
            replace_checksum(content, checksum(page[:lengths[0]]), checksum(encode(kept)[:lengths[1]]))
            removed += len(entries) - len(kept)
    file.write_bytes(content)
    return removed


def checksum(data: bytes) -> bytes:
    return xxh3_128_intdigest(bytes(data)).to_bytes(16, "little")


def replace_checksum(content: bytearray, old: bytes, new: bytes) -> None:
    """Replaces the checksum of a page in all pages that refer to it, and so on up to the header."""
    while (at := content.find(old)) >= 0:
        start = at - at % PAGE_BYTES
        before = bytes(content[start:start + PAGE_BYTES])
        # A checksum covers only the used part of a page. An outdated page has none.
        ends = range(at - start + len(old), PAGE_BYTES + 1) if start else []
        used = next((end for end in ends if checksum(before[:end]) in content), None)
        content[at:at + len(old)] = new
        if used:
            replace_checksum(content, checksum(before[:used]), checksum(content[start:start + used]))
        for first, end in SLOTS:
            if first <= at < end:
                content[end:end + len(new)] = checksum(content[first:end])


def parse(page):
    """Returns the keys and values of a leaf page, or nothing if it continues on the next page. The
    layout is: the type, a reserved byte, the number of entries, the end of each key, the end of each
    value, the keys, and the values.
    """
    (count,) = struct.unpack_from("<H", page, 2)
    ends = struct.unpack_from(f"<{2 * count}I", page, 4)
    if not ends or ends[-1] > len(page):
        return []
    parts = [bytes(page[start:end]) for start, end in itertools.pairwise([4 + 8 * count, *ends])]
    return list(zip(parts[:count], parts[count:]))


def encode(entries):
    parts = [key for key, _ in entries] + [value for _, value in entries]
    ends = itertools.accumulate(map(len, parts), initial=4 + 8 * len(entries))
    header = struct.pack(f"<BBH{len(parts)}I", LEAF, 0, len(entries), *list(ends)[1:])
    return (header + b"".join(parts)).ljust(PAGE_BYTES, b"\0")
