"""Reads the request in a committed entry from its bytes.

Entries may come from corum or Go etcd 3.4 and later. Go etcd writes unwrapped v2 requests (up to
3.5) and strings with invalid UTF-8 (up to 3.6).
"""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.message import DecodeError

from corum.mvcc.request_wire import read_delete, read_plan, read_put
from corum.mvcc.requests import Put, plan_of
from corum.pb import raft_internal
from corum.pb.lenient import internal_request
from corum.pb.scanner import Scanner, Unusual
from corum.raft import Entry
from corum.server.core import operations as op
from corum.server.core import v2_entries as v2
from corum.server.core.compatibility import StableGrant, is_refused_by_proposer, is_stable_grant
from corum.server.core.operations import V2_ENTRY

NO_REQUEST: Final = frozenset((op.OLD_ID, op.HEADER))
"""Fields of an InternalRaftRequest that identify the caller."""

_PUT_TAG: Final = op.PUT << 3 | 2
_DELETE_TAG: Final = op.DELETE_RANGE << 3 | 2
_TXN_TAG: Final = op.TXN << 3 | 2
_HEADER_TAG: Final = op.HEADER << 3 | 2
# The fields of a RequestHeader.
_ID_TAG: Final = 0x08
_USER_TAG: Final = 0x12
_AUTH_REVISION_TAG: Final = 0x18


class UnknownRequest(ValueError):
    """The entry's request type is unknown. A newer member may have written it."""


def decode(entry: Entry) -> tuple[int, int, Any]:
    """Decode a normal entry into (request id, operation, request). Raises UnknownRequest."""
    try:
        return key_write(entry.data)
    except Unusual:
        pass
    try:
        whole = _whole(entry.data)
        if whole is None:
            request_id, v2_request = v2.decode(entry.data)
            return request_id, op.V2_REQUEST, v2_request
    except DecodeError as error:
        raise UnknownRequest(str(error)) from None
    for field, message in whole.ListFields():
        if field.number == op.V2_REQUEST:
            request_id, v2_request = v2.request_of(message)
            return request_id, op.V2_REQUEST, v2_request
        if field.number not in NO_REQUEST:
            number: int = field.number
            request: Any = message
            if number == op.TXN:
                request = plan_of(message)
            elif is_stable_grant(number, entry.data):
                request = StableGrant(message)
            elif is_refused_by_proposer(number, message, entry.data):
                number = op.REFUSED_NAME
            return whole.header.ID or whole.ID, number, request
    raise UnknownRequest("it holds no request that this version knows")


def key_write(data: bytes) -> tuple[int, int, Any]:
    """Decode a put, deletion or transaction without protobuf. Raises Unusual for other entries."""
    fields = Scanner(data, 0, len(data))
    tag = fields.advance()
    request: object
    if tag == _TXN_TAG:
        request = read_plan(fields.inner())
    elif tag == _PUT_TAG:
        request = as_applied(read_put(fields.inner()))
    elif tag == _DELETE_TAG:
        request = read_delete(fields.inner())
    else:
        raise Unusual
    header = _header(fields)
    request_id = header.number
    while header_tag := header.advance():
        if header_tag not in (_USER_TAG, _AUTH_REVISION_TAG):
            raise Unusual
    return request_id, tag >> 3, request


def as_applied(put: Put) -> object:
    """Turn a put without options into a (key, value) pair, which is applied fastest."""
    has_options = put.lease != 0 or put.prev_kv or put.ignore_value or put.ignore_lease
    return put if has_options or not put.key else (put.key, put.value)


def user_fields(data: bytes) -> bytes:
    """Return the encoded fields of an entry's header that follow the id. Raises Unusual."""
    fields = Scanner(data, 0, len(data))
    if fields.advance() not in (_TXN_TAG, _PUT_TAG, _DELETE_TAG):
        raise Unusual
    return _header(fields).rest()


def _header(fields: Scanner) -> Scanner:
    """Return a scanner at the id of the header, which must be the next field and the last."""
    if fields.advance() != _HEADER_TAG:
        raise Unusual
    header = fields.inner()
    if fields.advance() or header.advance() != _ID_TAG or not header.number:
        raise Unusual
    return header


def _whole(data: bytes) -> Any:
    """Decode an InternalRaftRequest. Return None for an unwrapped v2 request."""
    try:
        return raft_internal.InternalRaftRequest.FromString(data)
    except DecodeError:
        return None if data.startswith(V2_ENTRY) else internal_request(data)
