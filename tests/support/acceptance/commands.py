"""Members and commands that run in the background."""

import http.client
import os
import re
import signal
import subprocess
import threading
import time
import urllib.parse

from support.acceptance import grpcmini
from support.acceptance.expect import Fail
from support.acceptance.web import request
from support.waiting import WAIT_S


def wait_until(what, fn, timeout=WAIT_S, every=0.1):
    """Poll fn until it returns something true (an exception counts as not yet)."""
    end, last = time.monotonic() + timeout, None
    while True:
        try:
            got = fn()
            if got:
                return got
            last = got
        except (
            OSError,
            http.client.HTTPException,
            Fail,
            ValueError,
            KeyError,
            IndexError,
            grpcmini.Timeout,
            grpcmini.RPCError,
        ) as e:
            last = e
        if time.monotonic() > end:
            raise Fail(f"not within {timeout:g} s: {what} (last: {last})")
        time.sleep(every)


class Result:
    def __init__(self, out, err, rc):
        self.out, self.err, self.rc = out, err, rc

    @property
    def all(self):
        return self.out + self.err

    def __repr__(self):
        return f"rc={self.rc} out={self.out[-800:]!r} err={self.err[-800:]!r}"


class Proc:
    """A command left running in the background; its output is collected by line."""

    def __init__(self, argv, env, cwd, stdin=None):
        self.p = subprocess.Popen(
            argv,
            env=env,
            cwd=cwd,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self.out, self.err = "", ""
        self.threads = [
            threading.Thread(target=self._read, args=(n,), daemon=True) for n in ("out", "err")
        ]
        for th in self.threads:
            th.start()
        if stdin is not None:
            self.p.stdin.write(stdin.encode())
            self.p.stdin.flush()

    def _read(self, name):
        stream = self.p.stdout if name == "out" else self.p.stderr
        for line in iter(stream.readline, b""):
            setattr(self, name, getattr(self, name) + line.decode("utf-8", "replace"))

    def wait_lines(self, n, timeout=WAIT_S):
        """Wait until n non-blank lines came, give a little time for more, return them all."""
        lines = lambda: [x for x in self.out.split("\n")[:-1] if x.strip()]  # noqa: E731
        try:
            wait_until(
                f"{n} lines from {self.p.args[-3:]}", lambda: len(lines()) >= n, timeout, 0.05
            )
        except Fail as e:
            raise Fail(f"{e}; so far out={self.out!r} err={self.err[-500:]!r}") from None
        time.sleep(0.3)
        return self.out

    def wait_exit(self, timeout=WAIT_S):
        try:
            self.p.wait(timeout)
        except subprocess.TimeoutExpired:
            raise Fail(
                f"still running after {timeout:g} s: {self.p.args} out={self.out!r} err={self.err[-800:]!r}"
            ) from None
        for th in self.threads:
            th.join(2)
        return Result(self.out, self.err, self.p.returncode)

    def stop(self, sig=signal.SIGTERM):
        if self.p.poll() is None:
            self.p.send_signal(sig)
            try:
                self.p.wait(3)
            except subprocess.TimeoutExpired:
                self.p.kill()
                self.p.wait()

    def close(self):
        self.stop(signal.SIGKILL)
        for thread in self.threads:
            thread.join(WAIT_S)
        for pipe in (self.p.stdin, self.p.stdout, self.p.stderr):
            pipe.close()


class Etcd:
    """One etcd process: start(), stop(), kill(), pause(), resume(), log()."""

    def __init__(self, t, name, argv, client_url, peer_url, data_dir, env=None, cwd=None):
        self.t, self.name, self.argv, self.env, self.cwd = t, name, argv, env or {}, cwd or t.dir
        self.client_url, self.peer_url, self.data_dir = client_url, peer_url, data_dir
        self.logfile = os.path.join(
            t.dir, "log-%d-%s.txt" % (len(t.servers), re.sub(r"\W", "_", name))
        )
        self.p = None
        t.servers.append(self)

    @property
    def endpoint(self):
        return urllib.parse.urlsplit(self.client_url).netloc

    @property
    def port(self):
        return urllib.parse.urlsplit(self.client_url).port

    def start(self, ready=True, extra=(), timeout=WAIT_S):
        env = dict(self.t.env, **self.env)
        with open(self.logfile, "ab") as log:
            self.p = subprocess.Popen(
                [self.t.bin("etcd"), *self.argv, *list(extra)],
                env=env,
                cwd=self.cwd,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        if ready:
            self.ready(timeout)
        return self

    def ready(self, timeout=WAIT_S):
        """Serving and with a decided cluster version (so there is a leader)."""

        def check():
            if self.p.poll() is not None:
                return "dead"
            v = request("GET", self.client_url + "/version", timeout=2).json
            return re.match(r"\d", v.get("etcdcluster", ""))

        if wait_until(f"etcd {self.name} ready", check, timeout, 0.05) == "dead":
            raise Fail(f"etcd {self.name} exited with {self.p.returncode}: {self.log()[-1500:]}")
        return self

    def alive(self):
        return self.p is not None and self.p.poll() is None

    def stop(self, sig=signal.SIGTERM, wait=WAIT_S):
        if self.alive():
            self.p.send_signal(signal.SIGCONT)
            self.p.send_signal(sig)
            try:
                self.p.wait(wait)
            except subprocess.TimeoutExpired:
                self.p.kill()
                self.p.wait()

    def kill(self):
        self.stop(signal.SIGKILL)

    def pause(self):
        self.p.send_signal(signal.SIGSTOP)

    def resume(self):
        self.p.send_signal(signal.SIGCONT)

    def wait_exit(self, timeout=WAIT_S):
        try:
            self.p.wait(timeout)
        except subprocess.TimeoutExpired:
            raise Fail(
                f"etcd {self.name} should have stopped by itself within {timeout:g} s; log: {self.log()[-800:]}"
            ) from None
        return self.p.returncode

    def log(self):
        with open(self.logfile, encoding="utf-8", errors="replace") as f:
            return f.read()

    def get(self, path, **kw):
        return request("GET", self.client_url + path, **kw)

    def version(self):
        return self.get("/version").json

    def members(self):
        return self.get("/v2/members").json["members"]

    def wait_expired(self, key):
        wait_until(f"{key} expires", lambda: self.get("/v2/keys" + key).status == 404)

    def watchers(self, api):
        if api == 2:
            return self.get("/v2/stats/store").json["watchers"]
        metrics = self.get("/metrics").text
        return int(re.search(r"^etcd_debugging_mvcc_watcher_total (\d+)", metrics, re.M)[1])

    def grpc(self, timeout=WAIT_S):
        u = urllib.parse.urlsplit(self.client_url)
        c = grpcmini.Client(u.hostname, u.port, timeout)
        self.t.closers.append(c.close)
        return c
