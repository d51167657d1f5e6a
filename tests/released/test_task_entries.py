"""Samples of each form that the index entry of a task has had."""

import pytest

from corum.client.results import KeyValue
from corum.recipes.task_keys import Entry, TaskKeys

PLAIN = Entry(b"a", created=7, attempts=2, limit=5)
OPEN = PLAIN._replace(is_open=True, quick_returns=2)
FORMS = {
    1: (b"7 2 5", PLAIN),  # 0.5.0
    2: (b"7 +2 5\t\t", OPEN),  # 0.6.0
    3: (b"7 +2 5\t\t\n", OPEN._replace(is_suspect=True)),  # 0.7.0
    4: (b"7 +2 5\t\t\r\r\r\n", OPEN._replace(is_suspect=True, cancellations=3)),
}


@pytest.mark.parametrize("form", FORMS)
def test_each_form_is_read_and_written_unchanged(form: int) -> None:
    stored, entry = FORMS[form]
    key = b"queue/waiting/000000000000/a"
    kv = KeyValue(key, stored, create_revision=9, mod_revision=9, version=1, lease=0)
    assert TaskKeys("queue").entry(kv) == entry._replace(kv=kv)
    assert entry.encoded() == stored
