"""A small gRPC client on the standard library (HTTP/2 + HPACK + protobuf), just enough
to issue what the Go client examples issue, over the wire they use."""

import select
import socket
import struct
import time

# ---------------------------------------------------------------- HPACK (RFC 7541)
_STATIC = """:authority|;:method|GET;:method|POST;:path|/;:path|/index.html;:scheme|http;:scheme|https;
:status|200;:status|204;:status|206;:status|304;:status|400;:status|404;:status|500;accept-charset|;
accept-encoding|gzip, deflate;accept-language|;accept-ranges|;accept|;access-control-allow-origin|;age|;
allow|;authorization|;cache-control|;content-disposition|;content-encoding|;content-language|;
content-length|;content-location|;content-range|;content-type|;cookie|;date|;etag|;expect|;expires|;from|;
host|;if-match|;if-modified-since|;if-none-match|;if-range|;if-unmodified-since|;last-modified|;link|;
location|;max-forwards|;proxy-authenticate|;proxy-authorization|;range|;referer|;refresh|;retry-after|;
server|;set-cookie|;strict-transport-security|;transfer-encoding|;user-agent|;vary|;via|;www-authenticate|"""
STATIC = [tuple(x.strip().split("|")) for x in _STATIC.split(";")]
# Huffman code lengths by symbol (the code is canonical, so the lengths define it).
_LEN = (
    [13, 23]
    + [28] * 7
    + [24, 30, 28, 28, 30]
    + [28] * 8
    + [30]
    + [28] * 9
    + [
        6,
        10,
        10,
        12,
        13,
        6,
        8,
        11,
        10,
        10,
        8,
        11,
        8,
        6,
        6,
        6,
        5,
        5,
        5,
        6,
        6,
        6,
        6,
        6,
        6,
        6,
        7,
        8,
        15,
        6,
        12,
        10,
        13,
        6,
    ]
    + [7] * 22
    + [
        8,
        7,
        8,
        13,
        19,
        13,
        14,
        6,
        15,
        5,
        6,
        5,
        6,
        5,
        6,
        6,
        6,
        5,
        7,
        7,
        6,
        6,
        6,
        5,
        6,
        7,
        6,
        5,
        5,
        6,
        7,
        7,
        7,
        7,
        7,
        15,
        11,
        14,
        13,
        28,
        20,
        22,
        20,
        20,
        22,
        22,
        22,
        23,
        22,
        23,
        23,
        23,
        23,
        23,
        24,
        23,
        24,
        24,
        22,
        23,
        24,
        23,
        23,
        23,
        23,
        21,
        22,
        23,
        22,
        23,
        23,
        24,
        22,
        21,
        20,
        22,
        22,
        23,
        23,
        21,
        23,
        22,
        22,
        24,
        21,
        22,
        23,
        23,
        21,
        21,
        22,
        21,
        23,
        22,
        23,
        23,
        20,
        22,
        22,
        22,
        23,
        22,
        22,
        23,
        26,
        26,
        20,
        19,
        22,
        23,
        22,
        25,
        26,
        26,
        26,
        27,
        27,
        26,
        24,
        25,
        19,
        21,
        26,
        27,
        27,
        26,
        27,
        24,
        21,
        21,
        26,
        26,
        28,
        27,
        27,
        27,
        20,
        24,
        20,
        21,
        22,
        21,
        21,
        23,
        22,
        22,
        25,
        25,
        24,
        24,
        26,
        23,
        26,
        27,
        26,
        26,
        27,
        27,
        27,
        27,
        27,
        28,
        27,
        27,
        27,
        27,
        27,
        26,
        30,
    ]
)


def _codes():
    order = sorted(range(257), key=lambda s: (_LEN[s], s))
    out, code, prev = {}, 0, _LEN[order[0]]
    for i, s in enumerate(order):
        if i:
            code = (code + 1) << (_LEN[s] - prev)
        prev = _LEN[s]
        out[(prev, code)] = s
    return out


_CODES = _codes()


def _huffman(data):
    out, code, n = bytearray(), 0, 0
    for byte in data:
        for bit in range(7, -1, -1):
            code, n = code << 1 | (byte >> bit & 1), n + 1
            s = _CODES.get((n, code))
            if s is not None:
                out.append(s)
                code = n = 0
    return bytes(out)


class _Decoder:
    def __init__(self):
        self.dyn, self.size, self.limit = [], 0, 4096

    def _entry(self, i):
        return STATIC[i - 1] if i <= len(STATIC) else self.dyn[i - 1 - len(STATIC)]

    def _add(self, k, v):
        self.dyn.insert(0, (k, v))
        while sum(len(a) + len(b) + 32 for a, b in self.dyn) > self.limit:
            self.dyn.pop()

    def decode(self, d):
        pos, out = 0, []

        def integer(bits):
            nonlocal pos
            v = d[pos] & (1 << bits) - 1
            pos += 1
            if v == (1 << bits) - 1:
                shift = 0
                while True:
                    b = d[pos]
                    pos += 1
                    v += (b & 127) << shift
                    shift += 7
                    if not b & 128:
                        break
            return v

        def string():
            nonlocal pos
            huff = d[pos] & 128
            n = integer(7)
            raw = d[pos : pos + n]
            pos += n
            return (_huffman(raw) if huff else raw).decode("utf-8", "replace")

        while pos < len(d):
            b = d[pos]
            if b & 128:
                out.append(self._entry(integer(7)))
            elif b & 64:
                i = integer(6)
                k = self._entry(i)[0] if i else string()
                v = string()
                self._add(k, v)
                out.append((k, v))
            elif b & 32:
                self.limit = integer(5)
                while self.dyn and sum(len(a) + len(c) + 32 for a, c in self.dyn) > self.limit:
                    self.dyn.pop()
            else:
                i = integer(4)
                k = self._entry(i)[0] if i else string()
                out.append((k, string()))
        return out


def _encode_headers(headers):
    out = bytearray()
    for k, v in headers:
        for part in (k, v):
            raw = part.encode()
            if part is k:
                out.append(0)
            assert len(raw) < 127 + 128
            if len(raw) < 127:
                out.append(len(raw))
            else:
                out += bytes([127, len(raw) - 127])
            out += raw
    return bytes(out)


# ---------------------------------------------------------------- protobuf
def _varint(n):
    n &= (1 << 64) - 1
    out = bytearray()
    while n > 127:
        out.append(n & 127 | 128)
        n >>= 7
    out.append(n)
    return bytes(out)


_KV = {
    1: ("key", "bytes"),
    2: ("create_revision", "int"),
    3: ("mod_revision", "int"),
    4: ("version", "int"),
    5: ("value", "bytes"),
    6: ("lease", "int"),
}
_HEADER = {
    1: ("cluster_id", "uint"),
    2: ("member_id", "uint"),
    3: ("revision", "int"),
    4: ("raft_term", "uint"),
}
_RANGE = {
    1: ("key", "bytes"),
    2: ("range_end", "bytes"),
    3: ("limit", "int"),
    4: ("revision", "int"),
    5: ("sort_order", "int"),
    6: ("sort_target", "int"),
    7: ("serializable", "int"),
    8: ("keys_only", "int"),
    9: ("count_only", "int"),
}
_PUT = {1: ("key", "bytes"), 2: ("value", "bytes"), 3: ("lease", "int"), 4: ("prev_kv", "int")}
_DEL = {1: ("key", "bytes"), 2: ("range_end", "bytes"), 3: ("prev_kv", "int")}
_RANGE_R = {1: ("header", _HEADER), 2: ("kvs", [_KV]), 3: ("more", "int"), 4: ("count", "int")}
_PUT_R = {1: ("header", _HEADER), 2: ("prev_kv", _KV)}
_DEL_R = {1: ("header", _HEADER), 2: ("deleted", "int"), 3: ("prev_kvs", [_KV])}
_CMP = {
    1: ("result", "int"),
    2: ("target", "int"),
    3: ("key", "bytes"),
    4: ("version", "int"),
    5: ("create_revision", "int"),
    6: ("mod_revision", "int"),
    7: ("value", "bytes"),
}
_OP = {1: ("range", _RANGE), 2: ("put", _PUT), 3: ("delete", _DEL)}
_OP_R = {1: ("range", _RANGE_R), 2: ("put", _PUT_R), 3: ("delete", _DEL_R)}
_TXN = {1: ("compare", [_CMP]), 2: ("success", [_OP]), 3: ("failure", [_OP])}
_TXN_R = {1: ("header", _HEADER), 2: ("succeeded", "int"), 3: ("responses", [_OP_R])}
_ID = {1: ("id", "int")}
_GRANT = {1: ("ttl", "int"), 2: ("id", "int")}
_LEASE_R = {1: ("header", _HEADER), 2: ("id", "int"), 3: ("ttl", "int"), 4: ("error", "bytes")}
_TTL = {1: ("id", "int"), 2: ("keys", "int")}
_TTL_R = {
    1: ("header", _HEADER),
    2: ("id", "int"),
    3: ("ttl", "int"),
    4: ("granted_ttl", "int"),
    5: ("keys", ["bytes"]),
}
_WATCH = {
    1: (
        "create",
        {
            1: ("key", "bytes"),
            2: ("range_end", "bytes"),
            3: ("start_revision", "int"),
            4: ("progress_notify", "int"),
            6: ("prev_kv", "int"),
        },
    ),
    2: ("cancel", {1: ("watch_id", "int")}),
}
_WATCH_R = {
    1: ("header", _HEADER),
    2: ("watch_id", "int"),
    3: ("created", "int"),
    4: ("canceled", "int"),
    5: ("compact_revision", "int"),
    6: ("cancel_reason", "bytes"),
    11: ("events", [{1: ("type", "int"), 2: ("kv", _KV), 3: ("prev_kv", _KV)}]),
}
_COMPACT = {1: ("revision", "int"), 2: ("physical", "int")}
_HDR_R = {1: ("header", _HEADER)}

METHODS = {
    "put": ("KV/Put", _PUT, _PUT_R),
    "range": ("KV/Range", _RANGE, _RANGE_R),
    "delete": ("KV/DeleteRange", _DEL, _DEL_R),
    "txn": ("KV/Txn", _TXN, _TXN_R),
    "compact": ("KV/Compact", _COMPACT, _HDR_R),
    "grant": ("Lease/LeaseGrant", _GRANT, _LEASE_R),
    "revoke": ("Lease/LeaseRevoke", _ID, _HDR_R),
    "keepalive": ("Lease/LeaseKeepAlive", _ID, _LEASE_R),
    "timetolive": ("Lease/LeaseTimeToLive", _TTL, _TTL_R),
    "watch": ("Watch/Watch", _WATCH, _WATCH_R),
}


def pack(schema, msg):
    out, by_name = bytearray(), {v[0]: (k, v[1]) for k, v in schema.items()}
    for name, value in msg.items():
        num, kind = by_name[name]
        for v in value if isinstance(kind, list) else [value]:
            k = kind[0] if isinstance(kind, list) else kind
            if isinstance(k, dict):
                v = pack(k, v)
            elif k == "bytes" and isinstance(v, str):
                v = v.encode()
            if isinstance(v, bytes):
                out += _varint(num << 3 | 2) + _varint(len(v)) + v
            else:
                out += _varint(num << 3) + _varint(int(v))
    return bytes(out)


def unpack(schema, data):
    out, pos = {}, 0
    for name, kind in schema.values():
        out[name] = (
            []
            if isinstance(kind, list)
            else None
            if isinstance(kind, dict)
            else b""
            if kind == "bytes"
            else 0
        )

    def varint():
        nonlocal pos
        v = shift = 0
        while True:
            b = data[pos]
            pos += 1
            v |= (b & 127) << shift
            shift += 7
            if not b & 128:
                return v

    while pos < len(data):
        tag = varint()
        num, wire = tag >> 3, tag & 7
        if wire == 0:
            v = varint()
        elif wire == 2:
            n = varint()
            v, pos = data[pos : pos + n], pos + n
        elif wire == 1:
            v, pos = data[pos : pos + 8], pos + 8
        else:
            v, pos = data[pos : pos + 4], pos + 4
        if num not in schema:
            continue
        name, kind = schema[num]
        k = kind[0] if isinstance(kind, list) else kind
        if isinstance(k, dict):
            v = unpack(k, v)
        elif k == "int" and v >> 63:
            v -= 1 << 64
        if isinstance(kind, list):
            out[name].append(v)
        else:
            out[name] = v
    return out


# ---------------------------------------------------------------- HTTP/2
class RPCError(Exception):
    def __init__(self, code, message):
        super().__init__(f"rpc error {code}: {message}")
        self.code, self.message = code, message


class Timeout(Exception):
    pass


class _Stream:
    def __init__(self, schema):
        self.schema, self.buf, self.msgs, self.headers, self.done = schema, b"", [], {}, False
        self.credit = 0  # what may be sent beyond (or, negative, less than) the initial window


class Client:
    """One connection.  call() is a unary request; open() a stream with send()/recv()."""

    def __init__(self, host, port, timeout=5):
        self.timeout = timeout
        self.sock = socket.create_connection((host, port), timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.authority = f"{host}:{port}"
        self.dec, self.next_id, self.streams, self.rx = _Decoder(), 1, {}, b""
        self.sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._frame(4, 0, 0, struct.pack(">HI", 4, 0x7FFFFFFF))  # initial stream window
        self._frame(8, 0, 0, struct.pack(">I", 0x7FFFFFFF - 65535))  # connection window
        self.send_window, self.stream_window, self.max_frame = 65535, 65535, 16384

    def close(self):
        self.sock.close()

    def _frame(self, kind, flags, sid, payload):
        self.sock.sendall(
            struct.pack(">I", len(payload))[1:]
            + bytes([kind, flags])
            + struct.pack(">I", sid)
            + payload
        )

    def _pump(self, deadline):
        while True:
            if len(self.rx) >= 9:
                n = int.from_bytes(self.rx[:3], "big")
                if len(self.rx) >= 9 + n:
                    head, body, self.rx = self.rx[:9], self.rx[9 : 9 + n], self.rx[9 + n :]
                    self._handle(
                        head[3], head[4], int.from_bytes(head[5:9], "big") & 0x7FFFFFFF, body
                    )
                    return
            left = deadline - time.monotonic()
            if left <= 0 or not select.select([self.sock], [], [], left)[0]:
                raise Timeout("no answer in time")
            data = self.sock.recv(262144)
            if not data:
                raise RPCError(14, "connection closed")
            self.rx += data

    def _handle(self, kind, flags, sid, body):
        s = self.streams.get(sid)
        if kind == 0 and s:
            if flags & 8:
                body = body[1 : len(body) - body[0]]
            s.buf += body
            if body:
                self._frame(8, 0, 0, struct.pack(">I", len(body)))
            while len(s.buf) >= 5:
                n = int.from_bytes(s.buf[1:5], "big")
                if len(s.buf) < 5 + n:
                    break
                s.msgs.append(unpack(s.schema, s.buf[5 : 5 + n]))
                s.buf = s.buf[5 + n :]
            s.done = s.done or bool(flags & 1)
        elif kind == 1:
            if flags & 8:
                body = body[1 : len(body) - body[0]]
            if flags & 32:
                body = body[5:]
            while not flags & 4:
                raise RPCError(13, "CONTINUATION not expected here")
            headers = self.dec.decode(body)
            if s:
                s.headers.update(headers)
                s.done = s.done or bool(flags & 1)
        elif kind == 3 and s:
            s.done = True
            s.headers.setdefault("grpc-status", "1")
            s.headers.setdefault("grpc-message", "stream reset")
        elif kind == 4 and not flags & 1:
            for i in range(0, len(body), 6):
                key, val = struct.unpack(">HI", body[i : i + 6])
                if key == 4:
                    self.stream_window = val
                elif key == 5:
                    self.max_frame = val
            self._frame(4, 1, 0, b"")
        elif kind == 6 and not flags & 1:
            self._frame(6, 1, 0, body)
        elif kind == 8:
            credit = struct.unpack(">I", body)[0] & 0x7FFFFFFF
            if sid == 0:
                self.send_window += credit
            elif s:
                s.credit += credit

    def open(self, method, token=None):
        path, req, resp = METHODS[method]
        sid, self.next_id = self.next_id, self.next_id + 2
        s = self.streams[sid] = _Stream(resp)
        s.sid, s.req = sid, req
        headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/etcdserverpb." + path),
            (":authority", self.authority),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            ("user-agent", "acceptance/1"),
        ] + ([("token", token)] if token else [])
        self._frame(1, 4, sid, _encode_headers(headers))
        return s

    def send(self, s, msg, end=False):
        raw = pack(s.req, msg)
        data = b"\0" + struct.pack(">I", len(raw)) + raw
        while data:
            n = min(len(data), self.max_frame, self.send_window, self.stream_window + s.credit)
            if n <= 0:
                self._pump(time.monotonic() + self.timeout)
                continue
            self._frame(0, 1 if end and n == len(data) else 0, s.sid, data[:n])
            data, self.send_window, s.credit = data[n:], self.send_window - n, s.credit - n

    def end(self, s):
        self._frame(0, 1, s.sid, b"")

    def recv(self, s, timeout=None):
        """The stream's next message, or None when the server ended it in good order."""
        deadline = time.monotonic() + (timeout or self.timeout)
        while not s.msgs and not s.done:
            self._pump(deadline)
        if s.msgs:
            return s.msgs.pop(0)
        if s.headers.get("grpc-status", "0") != "0":
            raise RPCError(int(s.headers["grpc-status"]), s.headers.get("grpc-message", ""))
        return None

    def call(self, method, timeout=None, **msg):
        s = self.open(method)
        self.send(s, msg, end=True)
        out = self.recv(s, timeout)
        deadline = time.monotonic() + (timeout or self.timeout)
        while not s.done:
            self._pump(deadline)
        del self.streams[s.sid]
        if out is None:
            raise RPCError(
                int(s.headers.get("grpc-status", "2")), s.headers.get("grpc-message", "")
            )
        return out

    def pipeline(self, method, requests, window=200, timeout=60):
        """Many unary requests in flight on this connection; the answers in order."""
        out, live, deadline = [], [], time.monotonic() + timeout
        for msg in requests:
            s = self.open(method)
            self.send(s, msg, end=True)
            live.append(s)
            while len(live) >= window:
                self._drain(live, out, deadline)
        while live:
            self._drain(live, out, deadline)
        return out

    def _drain(self, live, out, deadline):
        s = live[0]
        while not s.done:
            self._pump(deadline)
        if s.headers.get("grpc-status", "0") != "0":
            raise RPCError(int(s.headers["grpc-status"]), s.headers.get("grpc-message", ""))
        out.append(s.msgs[0])
        live.pop(0)
        del self.streams[s.sid]


def prefix_end(key):
    """The range end that makes a prefix request."""
    raw = bytearray(key.encode() if isinstance(key, str) else key)
    while raw and raw[-1] == 255:
        raw.pop()
    if not raw:
        return b"\0"
    raw[-1] += 1
    return bytes(raw)
