"""Evicts the data files of nodes from the page cache twice a second, until standard input ends.

The argument is a JSON list of {pid, directory, logDirectory}. Logs are spared, because their ends
stay cached however large the data is. After the first pass, it prints "all", or "unmapped" if it
may not evict the pages that the nodes have mapped. Node.js offers neither of the system calls.
"""

import ctypes
import errno
import json
import os
import select
import sys
import time

INTERVAL_SECONDS = 0.5
SYS_PROCESS_MADVISE = 440
MADV_PAGEOUT = 21
# One call handles less than 2 GiB.
RANGE_BYTES_MAX = 1 << 30

libc = ctypes.CDLL(None, use_errno=True)


def is_data(path, node):
    directory, log = node["directory"] + "/", node["logDirectory"] + "/"
    return path.startswith(directory) and not path.startswith(log)


def mapped_ranges(node):
    with open(f"/proc/{node['pid']}/maps") as maps:
        mappings = [line.split(maxsplit=5) for line in maps]
    for fields in mappings:
        if is_data(fields[-1], node):
            start, end = (int(address, 16) for address in fields[0].split("-"))
            for offset in range(start, end, RANGE_BYTES_MAX):
                yield offset, min(RANGE_BYTES_MAX, end - offset)


def evict_mapped(node):
    """Returns False if that is not permitted or not supported."""
    for start, length in mapped_ranges(node):
        vector = (ctypes.c_size_t * 2)(start, length)
        call = (SYS_PROCESS_MADVISE, node["pidfd"], ctypes.addressof(vector), 1, MADV_PAGEOUT, 0)
        failed = libc.syscall(*map(ctypes.c_long, call)) < 0
        # ENOMEM means that the node has closed the file meanwhile.
        if failed and ctypes.get_errno() != errno.ENOMEM:
            return False
    return True


def evict_unmapped(node):
    for parent, _, names in os.walk(node["directory"]):
        for path in (os.path.join(parent, name) for name in names):
            if not is_data(path, node) or not os.path.isfile(path):
                continue
            try:
                file = os.open(path, os.O_RDONLY)
            except FileNotFoundError:
                continue  # A compaction has removed it.
            os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
            os.close(file)


def evict(nodes):
    results = [evict_mapped(node) for node in nodes]
    for node in nodes:
        evict_unmapped(node)
    return all(results)


def seconds_to_next_pass():
    return INTERVAL_SECONDS - time.monotonic() % INTERVAL_SECONDS


def main():
    nodes = json.loads(sys.argv[1])
    for node in nodes:
        node["pidfd"] = os.pidfd_open(node["pid"])
        for name in ("directory", "logDirectory"):
            node[name] = os.path.realpath(node[name])
    print("all" if evict(nodes) else "unmapped", flush=True)
    while not select.select([sys.stdin], [], [], seconds_to_next_pass())[0]:
        evict(nodes)


main()
