"""HTTP requests, written as command lines of curl and httpie."""

import atexit
import http.client
import json
import re
import shlex
import shutil
import ssl
import tempfile
import threading
import urllib.parse
from functools import cache
from pathlib import Path

from support.acceptance.expect import Fail, same_json
from support.certificates import Authority, trusting
from support.waiting import WAIT_S


class Resp:
    def __init__(self, status, reason, headers, raw):
        self.status = status
        self.reason = reason
        self.headers = headers
        self.raw = raw
        self.text = raw.decode("utf-8", "replace")

    @property
    def json(self):
        try:
            return json.loads(self.text)
        except ValueError:
            raise Fail(f"not JSON (HTTP {self.status}): {self.text[:300]!r}") from None

    def expect(self, status=None, json=None, headers=(), length_of=None):
        """length_of: the example's Content-Length, checked after giving every index in
        the body as many digits as the example has (2)."""
        if status is not None and self.status != status:
            raise Fail(
                f"HTTP status: expected {status}, got {self.status} {self.reason} {self.text[:300]}"
            )
        for name in headers:
            if name not in self.headers:
                raise Fail(f"header {name} is missing; got {sorted(self.headers.keys())}")
        env = same_json(self.json, json) if json is not None else {}
        if length_of is not None:
            body = re.sub(
                r'("(?:created|modified)Index"|"index")(\s*:\s*)\d+', r"\1\g<2>99", self.text
            )
            body = re.sub(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d+)?Z", r"\1.000000000Z", body)
            if len(body.encode()) != length_of:
                raise Fail(
                    f"Content-Length for the example's indexes would be {len(body.encode())}, the example has {length_of}: {self.text!r}"
                )
            if int(self.headers["Content-Length"]) != len(self.raw):
                raise Fail(f"Content-Length {self.headers['Content-Length']}, body {len(self.raw)}")
        return env


KEY_HEADERS = (
    "Content-Type",
    "Content-Length",
    "Date",
    "X-Etcd-Cluster-Id",
    "X-Etcd-Index",
    "X-Raft-Index",
    "X-Raft-Term",
)
ERROR_HEADERS = ("Content-Type", "Content-Length", "Date", "X-Etcd-Cluster-Id", "X-Etcd-Index")


@cache
def _certificates():
    folder = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, folder)
    authority = Authority(Path(folder), "ca")
    files = {"ca.pem": authority.file}
    for name in ("server", "client"):
        files[f"{name}.pem"], files[f"{name}.key"] = authority.issue(name, name, "localhost")
    return files


def tls_file(name):
    return _certificates()[name]


def request(method, url, body=None, headers=None, timeout=WAIT_S, follow=True, cert=None):
    """cert (https only): None any server certificate, with the client's own; True / False: the
    server's certificate is checked, with / without the client's own."""
    u = urllib.parse.urlsplit(url)
    if u.scheme == "https":
        tls = ssl._create_unverified_context() if cert is None else trusting(tls_file("ca.pem"))
        if cert is not False:
            tls.load_cert_chain(tls_file("client.pem"), tls_file("client.key"))
        conn = http.client.HTTPSConnection(u.hostname, u.port, timeout=timeout, context=tls)
    else:
        conn = http.client.HTTPConnection(u.hostname, u.port, timeout=timeout)
    try:
        path = u.path + ("?" + u.query if u.query else "")
        conn.request(method, path, body=body, headers=headers or {})
        r = conn.getresponse()
        raw = r.read()
        if follow and r.status in (301, 302, 307) and r.getheader("Location"):
            return request(
                method, urllib.parse.urljoin(url, r.getheader("Location")), body, headers, timeout
            )
        return Resp(r.status, r.reason, r.headers, raw)
    finally:
        conn.close()


def parse_curl(line):
    """(method, url, body, headers) of a curl command line as the examples write them."""
    words = shlex.split(line.replace("\\\n", " "))
    if words and words[0] == "curl":
        words = words[1:]
    method = None
    url = None
    data = []
    headers = {}
    i = 0
    while i < len(words):
        w = words[i]
        if w in ("-X", "-d", "-H"):
            i += 1
            w += words[i]
        if w.startswith("-X"):
            method = w[2:]
        elif w.startswith("-d"):
            data.append(w[2:])
        elif w.startswith("-H"):
            k, v = w[2:].split(":", 1)
            headers[k.strip()] = v.strip()
        elif w in ("-s", "-L", "-i"):
            pass
        else:
            url = w
        i += 1
    body = "&".join(data) if data else None
    if body is not None:
        headers.setdefault("Content-Type", "application/x-www-form-urlencoded")
    return method or ("POST" if data else "GET"), url, body, headers


def parse_httpie(line):
    """(method, url) of an httpie command line with == (query) items."""
    words = shlex.split(line)
    if words and words[0] == "http":
        words = words[1:]
    method = "GET"
    if words[0].isupper():
        method = words.pop(0)
    url = words[0]
    query = [tuple(w.split("==", 1)) for w in words[1:]]
    if query:
        url += ("&" if "?" in url else "?") + urllib.parse.urlencode(query)
    return method, url, None, {}


class Waiter:
    """A long-polling request in the background: headers first, body when it comes."""

    def __init__(self, method, url, timeout):
        u = urllib.parse.urlsplit(url)
        self.conn = http.client.HTTPConnection(u.hostname, u.port, timeout=timeout)
        self.conn.request(method, u.path + ("?" + u.query if u.query else ""))
        self.r = None
        self.raw = None
        self.error = None
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.headed = threading.Event()
        self.thread.start()

    def _read(self):
        try:
            self.r = self.conn.getresponse()
            self.headed.set()
            self.raw = self.r.read()
        except (OSError, http.client.HTTPException) as e:
            self.error = e
        self.headed.set()

    def head(self, timeout=WAIT_S):
        if not self.headed.wait(timeout) or self.r is None:
            raise Fail(f"the waiting request got no response headers ({self.error})")
        return self.r

    def close(self):
        """Call this after the member has exited, which ends the reader."""
        self.thread.join()
        if self.r is not None:
            self.r.close()
        self.conn.close()

    def pending(self):
        return self.raw is None and self.error is None

    def result(self, timeout=WAIT_S):
        self.thread.join(timeout)
        if self.raw is None:
            raise Fail("the waiting request got no body (%s)" % (self.error or "still waiting"))
        return Resp(self.r.status, self.r.reason, self.r.headers, self.raw)
