"""Decodes puts, deletions and transactions straight into the classes of `requests`.

Every function raises `Unusual` for unknown fields and for defaults that are encoded explicitly. So
a message that passes means the same to every version of etcd, and can enter the log unchanged.
Tags are given as in the wire format: field number << 3, plus 2 for bytes and messages.
"""

from __future__ import annotations

from typing import Final

from corum.mvcc.reads import EVERYTHING, RangeOptions
from corum.mvcc.requests import TARGET_VALUE, Compare, Delete, Plan, Put, Range, Step
from corum.pb.scanner import Scanner, Unusual

_DEPTH_MAX: Final = 8
_FIRST_OPERAND: Final = 4
"""A Compare's operands have the field numbers 4 to 8, in the order of the targets."""


def read_plan(fields: Scanner, depth: int = 0) -> Plan:
    """Decode a TxnRequest."""
    plan = Plan([], [], [])
    while tag := fields.advance():
        if tag == 0x0A:
            plan.compares.append(_read_compare(fields.inner()))
        elif tag == 0x12:
            plan.success.append(_read_step(fields.inner(), depth))
        elif tag == 0x1A:
            plan.failure.append(_read_step(fields.inner(), depth))
        else:
            raise Unusual
    return plan


def _read_step(fields: Scanner, depth: int) -> Step:
    tag = fields.advance()
    step: Step
    if tag == 0x12:
        step = read_put(fields.inner())
    elif tag == 0x0A:
        step = _read_range(fields.inner())
    elif tag == 0x1A:
        step = read_delete(fields.inner())
    elif tag == 0x22 and depth < _DEPTH_MAX:
        step = read_plan(fields.inner(), depth + 1)
    else:
        raise Unusual
    if fields.advance():
        raise Unusual
    return step


def _read_compare(fields: Scanner) -> Compare:
    key = range_end = value = b""
    result = target = operand = number = 0
    while tag := fields.advance():
        if tag == 0x3A:
            operand, number, value = TARGET_VALUE, 0, fields.content()
        elif tag in (0x20, 0x28, 0x30, 0x40):
            operand, number, value = (tag >> 3) - _FIRST_OPERAND, fields.signed(), b""
        elif not fields.number:
            raise Unusual
        elif tag == 0x1A:
            key = fields.content()
        elif tag == 0x10:
            target = fields.enum()
        elif tag == 0x08:
            result = fields.enum()
        elif tag == 0x202:
            range_end = fields.content()
        else:
            raise Unusual
    if operand != target:
        number, value = 0, b""
    return Compare(key, range_end, target, result, number, value)


def read_put(fields: Scanner) -> Put:
    """Decode a PutRequest. Its fields must be in order, which bounds their number."""
    key = value = b""
    lease = last_tag = 0
    prev_kv = ignore_value = ignore_lease = False
    while tag := _next_nonzero(fields):
        if tag <= last_tag:
            raise Unusual
        last_tag = tag
        if tag == 0x0A:
            key = fields.content()
        elif tag == 0x12:
            value = fields.content()
        elif tag == 0x18:
            lease = fields.signed()
        elif tag == 0x20:
            prev_kv = True
        elif tag == 0x28:
            ignore_value = True
        elif tag == 0x30:
            ignore_lease = True
        else:
            raise Unusual
    return Put(key, value, lease, prev_kv, ignore_value, ignore_lease)


def read_delete(fields: Scanner) -> Delete:
    """Decode a DeleteRangeRequest."""
    key = range_end = b""
    prev_kv = False
    while tag := _next_nonzero(fields):
        if tag == 0x0A:
            key = fields.content()
        elif tag == 0x12:
            range_end = fields.content()
        elif tag == 0x18:
            prev_kv = True
        else:
            raise Unusual
    return Delete(key, range_end, prev_kv)


def _read_range(fields: Scanner) -> Range:
    key = range_end = b""
    numbers: list[int] | None = None  # by field number
    while tag := _next_nonzero(fields):
        if tag == 0x0A:
            key = fields.content()
        elif tag == 0x12:
            range_end = fields.content()
        elif 0x18 <= tag <= 0x68 and not tag & 7:
            numbers = numbers or [0] * 14
            numbers[tag >> 3] = fields.enum() if tag in (0x28, 0x30) else fields.signed()
        else:
            raise Unusual
    if numbers is None:
        return Range(key, range_end, False, EVERYTHING)
    options = RangeOptions(
        limit=numbers[3],
        revision=numbers[4],
        sort_order=numbers[5],
        sort_target=numbers[6],
        keys_only=numbers[8] != 0,
        count_only=numbers[9] != 0,
        min_mod_revision=numbers[10],
        max_mod_revision=numbers[11],
        min_create_revision=numbers[12],
        max_create_revision=numbers[13],
    )
    return Range(key, range_end, numbers[7] != 0, options)


def _next_nonzero(fields: Scanner) -> int:
    tag = fields.advance()
    if tag and not fields.number:
        raise Unusual
    return tag
