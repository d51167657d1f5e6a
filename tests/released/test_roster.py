"""A roster of format 3 keeps its signature, tiebreaker and witness. Never regenerate the sample.

`test_home` has the earlier formats.
"""

from pathlib import Path

from corum.home.roster import Roster


def test_format_3_is_read() -> None:
    document = Path(__file__).with_name("roster-format-3.json").read_bytes()
    roster = Roster.decode(document, Roster.decode(document).authority_keys())
    assert (roster.format, roster.tiebreakers) == (3, ["m2"])
    assert [place.name for place in roster.preferred_voters()] == ["m1"]
    assert (roster.witness.member, roster.witness.store) == (0xA14C7610FC1372DD, "s3://bucket")
    assert sorted(roster.witness.urls) == ["https://127.0.0.1:24559", "https://127.0.0.1:26850"]
