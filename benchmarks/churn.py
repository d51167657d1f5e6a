"""Size of the database file over many days of overwriting, deleting and compacting.

    python benchmarks/churn.py                      Go etcd and corum, 60 days
    python benchmarks/churn.py --days 200           longer
    python benchmarks/churn.py --programs corum     one of the two

A day is a number of writes, not a time: each key is written `--rewrites` times, with values of
another length each time; a tenth of the keys is deleted and comes back. Then all history but the
last writes is compacted. At the end the file is defragmented while another client puts, and its
longest put is shown.
"""

import argparse
import random
import sys
from pathlib import Path

import corum
from corum.client import requests
from pauses import putting

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))
from support import servers

TXN_PUTS = 100
MIB = 1 << 20
LONG_S = 600.0
VALUE_BYTES = (100, 4_000)
FLAGS = ("--quota-backend-bytes=17179869184", "--max-txn-ops=128")


class Churn:
    """The keys of one fresh server, and the rng that choose their values."""

    def __init__(self, client: corum.Client, keys: int, rewrites: int) -> None:
        self.client = client
        self.names = [b"registry/%08d" % number for number in range(keys)]
        self.rewrites = rewrites
        self.rng = random.Random(1)

    def write_all(self) -> int:
        """Write each key once, in a new order; return the last revision."""
        self.rng.shuffle(self.names)
        revision = 0
        for first in range(0, len(self.names), TXN_PUTS):
            puts = [
                requests.put(name, self.rng.randbytes(self.rng.randint(*VALUE_BYTES)))
                for name in self.names[first : first + TXN_PUTS]
            ]
            revision = self.client.txn(success=puts, timeout_s=LONG_S).header.revision
        return revision

    def day(self) -> None:
        """Rewrite all keys, delete a tenth of them, and compact all but the last round."""
        kept_from = 0
        for _ in range(self.rewrites):
            kept_from, last = self.write_all(), kept_from
        for name in self.names[: len(self.names) // 10]:
            self.client.delete(name, timeout_s=LONG_S)
        self.client.compact(last or kept_from, physical=True, timeout_s=LONG_S)

    def sizes(self) -> tuple[float, float]:
        """Size of the file and the part of it that is in use, in MiB."""
        status = self.client.status()
        return status.db_size / MIB, status.db_size_in_use / MIB


def measure(program: servers.Program, folder: Path, options: argparse.Namespace) -> None:
    """Print the sizes after the days 1, 2, 5, 10, 20, 50, …, and after a defragmentation."""
    servers.remove_folder(folder)
    try:
        with (
            servers.running(program, folder, *FLAGS) as server,
            corum.Client(server.endpoint) as client,
        ):
            churn = Churn(client, options.keys, options.rewrites)
            for day in range(1, options.days + 1):
                churn.day()
                if str(day).rstrip("0") in ("1", "2", "5") or day == options.days:
                    say(program.name, f"day {day}", churn)
            with putting(server.endpoint) as longest_ms:
                client.defragment(timeout_s=LONG_S)
            say(program.name, "defragmented", churn)
            print(f"{program.name:10} longest put meanwhile {longest_ms[0]:,.0f} ms", flush=True)
    finally:
        servers.remove_folder(folder)


def say(program: str, when: str, churn: Churn) -> None:
    file_mib, used_mib = churn.sizes()
    print(
        f"{program:10} {when:14} file {file_mib:7,.0f} MiB   in use {used_mib:7,.0f} MiB",
        flush=True,
    )


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--days", type=int, default=60)
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("--rewrites", type=int, default=5, help="of each key, a day")
    parser.add_argument("--programs", default="go-newest,corum")
    folder = servers.REPOSITORY / ".build" / "bench-churn"
    parser.add_argument("--folder", type=Path, default=folder, help="data directories")
    options = parser.parse_args()
    known = {"go-newest": servers.go_newest(), "corum": servers.ours()}
    for name in options.programs.split(","):
        program = known.get(name)
        if program is None:
            print(f"{name}: not here; `make bench` builds Go etcd where Go is installed")
            return 2
        measure(program, options.folder, options)
    return 0


if __name__ == "__main__":
    sys.exit(main())
