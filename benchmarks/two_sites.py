"""Measure two machines with a witness, whose bucket is 30 ms away, and a far tiebreaker.

    python benchmarks/two_sites.py [PART ...]

The machines are namespaces on this one, beside MinIO, so they share its cores and disk. Needs root.
All parts take about ten minutes. A median is followed by its range.
"""

import argparse
import itertools
import os
import random
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import measure
import production_loads
import sections
from corum import Client
from corum.client.errors import ClientError
from home_loads import SETTLE_S
from loads import Load
from support.minio import Request
from support.servers import REPOSITORY
from support.two_sites import BUCKET, PAIR, STORE, TwoSites, other, two_sites
from support.waiting import beside, until

THREE = ("m3", "m4", "m5")
WITH_TIEBREAKER = ("m6", "m7", "m8")
COMPARED = {"two and a witness": PAIR, "three machines": THREE}
TIEBREAKER_ROUND_TRIP_S = 0.08
JOURNAL = "/witness/"
PROBE_PERIOD_S, PROBE_TIMEOUT_S = 0.02, 5.0
CALM_S = 2.0
"""Time for the witness to rest after a machine has returned."""
OBSERVED_S = 4.0
DAY_S = 86_400
LOADS = (
    Load("kube", "60 callers", "-load kube -for 3s"),
    Load("kube-lone", "one caller", "-load kube -workers 1 -for 3s"),
)


def report(what: str, runs: Sequence[float], digits: int = 2) -> None:
    print(f"  {what}: {sections.spread(runs, digits)}", flush=True)


def await_write(client: Client) -> None:
    put = partial(client.put, "/probe", "", timeout_s=1)
    until(put, timeout_s=600, tolerating=(ClientError,))


def longest_pause_s(client: Client, fault: Callable[[], None]) -> float:
    """Return the longest time between two answers to puts, which do not wait for each other."""
    await_write(client)
    answers_s = [time.monotonic()]

    def put() -> None:
        with suppress(ClientError):
            client.put("/probe", "", timeout_s=PROBE_TIMEOUT_S)
            answers_s.append(time.monotonic())

    def has_ended() -> bool:
        pool.submit(put)
        return answers_s[-1] > answers_s[0] + OBSERVED_S

    with ThreadPoolExecutor(int(PROBE_TIMEOUT_S / PROBE_PERIOD_S)) as pool:
        injecting = beside(fault)
        until(has_ended, every_s=PROBE_PERIOD_S)
        injecting.result()
        return max(later - earlier for earlier, later in itertools.pairwise(sorted(answers_s)))


def duration_s(call: Callable[..., object], *arguments: object) -> float:
    start_s = time.monotonic()
    call(*arguments)
    return time.monotonic() - start_s


def report_requests(what: str, requests: Counter[Request], seconds: float) -> None:
    verbs = Counter(request.verb for request in requests.elements() if JOURNAL in request.name)
    daily = ", ".join(f"{count * DAY_S / seconds:,.0f} {verb}" for verb, count in verbs.items())
    print(f"  the witness's requests a day, {what}, from {seconds:.0f} s: {daily}", flush=True)


class Parts:
    def __init__(self, sites: TwoSites, options: argparse.Namespace) -> None:
        self._sites, self._options, self._rounds = sites, options, range(options.rounds)

    def _run_only(self, *clusters: Sequence[str]) -> None:
        """Switch all other machines off, and start these. A cluster is set up at its first use."""
        sites = self._sites
        sites.power_off(*sites.machines.keys() - set(itertools.chain(*clusters)))
        for names in clusters:
            if names[0] not in sites.machines:
                self._set_up(names)
            for name in set(names) - sites.members.keys():
                sites.start(name)
            sites.settle(*names)
        if PAIR in clusters:
            sites.await_agents()
        time.sleep(CALM_S)

    def _set_up(self, names: Sequence[str]) -> None:
        sites = self._sites
        if names == PAIR:
            sites.set_up()
            return
        first, second, third = names
        sites.init(first, f"--backup {STORE}-{first}")
        sites.start(first)
        sites.add(second, by=first)
        sites.add(third, "--tiebreaker" if names == WITH_TIEBREAKER else "", by=first)

    def failover(self) -> None:
        sites = self._sites
        for role in ("follower", "leader"):
            runs = []
            for _ in self._rounds:
                self._run_only(PAIR)
                lost = sites.leader() if role == "leader" else other(sites.leader())
                with sites.client(other(lost)) as client:
                    runs.append(longest_pause_s(client, partial(sites.power_off, lost)))
            report(f"seconds without a write when the {role} loses power", runs)

    def bucket(self) -> None:
        sites, runs = self._sites, []
        self._run_only(PAIR)

        def lose_bucket() -> None:
            for name in PAIR:
                sites.cut(name, BUCKET)

        with sites.client(sites.leader()) as client:
            for _ in self._rounds:
                runs.append(longest_pause_s(client, lose_bucket))
                for name in PAIR:
                    sites.mend(name, BUCKET)
        report(f"seconds without a write, of one each {PROBE_PERIOD_S} s", runs, 3)

    def alone(self) -> None:
        sites = self._sites
        self._run_only(PAIR)
        sites.power_off("m2")
        with sites.client("m1") as client:
            await_write(client)
            for what, call in (
                ("idle", partial(time.sleep, 1)),
                ("put after put", partial(client.put, "/probe", "")),
                ("get after get", partial(client.get, "/probe")),
            ):
                before, calls_s = sites.bucket.requests(), []
                while sum(calls_s) < 2 * len(self._rounds):
                    calls_s.append(duration_s(call))
                report_requests(what, sites.bucket.requests() - before, sum(calls_s))
                if what != "idle":
                    report(f"ms, {what}", [1e3 * call_s for call_s in calls_s], 0)

    def _pids(self, names: Sequence[str]) -> dict[str, int]:
        return {self._sites.url(name): self._sites.member_pid(name) for name in names}

    def rest(self) -> None:
        """Both clusters are idle side by side. A round is one period of their chores."""
        sites, seconds = self._sites, production_loads.IDLE_S * len(self._rounds)
        self._run_only(THREE, PAIR)
        time.sleep(SETTLE_S)
        before, idle = sites.bucket.requests(), Load("idle", "idle", kind="idle")
        runs: dict[str, list[measure.Figures]] = {title: [] for title in COMPARED}
        for _ in self._rounds:
            running = [
                beside(production_loads.measure_members, self._pids(names), Path(), idle, False)
                for names in COMPARED.values()
            ]
            for title, future in zip(COMPARED, running, strict=True):
                runs[title].append(future.result())
        for title, figures in runs.items():
            report(f"{title}, ms of CPU a second", [run["cpu_us"] / 1e3 for run in figures], 1)
            report(f"{title}, MiB on a machine", [run["rss_mib"] for run in figures], 0)
        report_requests("at rest", sites.bucket.requests() - before, seconds)

    def cpu(self) -> None:
        """The clusters take turns. All processes of their machines count."""
        self._run_only(THREE, PAIR)
        logins = {names: self._login(names[0]) for names in COMPARED.values()}
        for load in LOADS:
            runs: dict[str, list[measure.Figures]] = {title: [] for title in COMPARED}
            for _, (title, names) in itertools.product(self._rounds, COMPARED.items()):
                self._sites.make_leader(names[0], names)
                pids = self._pids(names)
                runs[title].append(
                    production_loads.measure_members(pids, logins[names], load, False)
                )
            for title, figures in runs.items():
                for key, unit in (("cpu_us", "µs of CPU an update"), ("rate", "updates a second")):
                    report(f"{load.title}, {title}, {unit}", [run[key] for run in figures], 0)

    def _login(self, name: str) -> Path:
        files = self._sites.admit(f"load-{name}", "--admin", by=name)
        for old, new in (("ca.crt", "ca"), ("client.crt", "cert"), ("client.key", "key")):
            shutil.copy(files / old, files / f"{new}.pem")
        return files

    def tiebreaker(self) -> None:
        sites, (*near, far), runs = self._sites, WITH_TIEBREAKER, []
        self._run_only(WITH_TIEBREAKER)
        with sites.far(far, TIEBREAKER_ROUND_TRIP_S):
            for _ in self._rounds:
                time.sleep(random.uniform(CALM_S, 2 * CALM_S))
                sites.make_leader(far, WITH_TIEBREAKER)
                runs.append(duration_s(sites.leader, near))
        report("seconds until a near machine leads again", runs)

    def outage(self) -> None:
        """Fill the journal without the relay's delay. Then the other machine returns alone."""
        sites, options = self._sites, self._options
        self._run_only(PAIR)
        sites.power_off("m2")
        round_trip_s, sites.bucket.round_trip_s = sites.bucket.round_trip_s, 0
        size_bytes = options.megabytes * 10**6 // options.puts
        with sites.client("m1") as client:
            await_write(client)
            for number in range(1, options.puts + 1):
                last = client.put(f"/outage/{number % 100}", os.urandom(size_bytes)).header.revision
                if number % max(options.puts // 4, 1) == 0:
                    self._report_journal(f"after {number:,} puts", "m1")
        sites.bucket.round_trip_s = round_trip_s
        sites.power_off("m1")
        for name, how in (("m2", "from the bucket alone"), ("m1", "beside it")):
            sites.start(name)
            with sites.client(name) as client:
                seconds = duration_s(await_write, client)
                assert client.get(f"/outage/{options.puts % 100}").mod_revision == last
            time.sleep(CALM_S)
            self._report_journal(f"{name} returned {how} in {seconds:.1f} s", "m2")

    def _report_journal(self, when: str, name: str) -> None:
        sizes = [size for path, size in self._sites.objects().items() if JOURNAL in path]
        [agent] = self._sites.agent_pids(name)
        memory = f"{measure.rss_mib(agent):.0f} MiB, at most {measure.peak_mib(agent):.0f}"
        journal = f"{len(sizes):,} objects of {sum(sizes) / 1e6:.0f} MB"
        print(f"  {when}: {journal}; the agent of {name} takes {memory}", flush=True)


PARTS = ("failover", "bucket", "alone", "rest", "cpu", "outage", "tiebreaker")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; default: all")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--puts", type=int, default=2_000, help="of the outage; each is a record")
    parser.add_argument("--megabytes", type=int, default=100, help="of the outage")
    options = parser.parse_args()
    if not set(options.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    with (
        tempfile.TemporaryDirectory(dir=REPOSITORY / ".build") as name,
        two_sites(Path(name)) as sites,
    ):
        parts = Parts(sites, options)
        for part in options.parts or PARTS:
            print(part, flush=True)
            getattr(parts, part)()


if __name__ == "__main__":
    main()
