"""A roster of format 3 keeps its signature, tiebreaker and witness. Never regenerate the samples.

`test_home` has the earlier formats.
"""

import shutil
from pathlib import Path

from corum.home.files.layout import Home
from corum.home.recovery.recovered_roster import has_skipped_rotation
from corum.home.trust.roster import Roster


def test_format_3_is_read() -> None:
    document = Path(__file__).with_name("roster-format-3.json").read_bytes()
    roster = Roster.decode(document, Roster.decode(document).authority_keys())
    assert (roster.format, roster.tiebreakers) == (3, ["m2"])
    assert [place.name for place in roster.preferred_voters()] == ["m1"]
    assert (roster.witness.member, roster.witness.store) == (0xA14C7610FC1372DD, "s3://bucket")
    assert sorted(roster.witness.urls) == ["https://127.0.0.1:24559", "https://127.0.0.1:26850"]


def test_the_record_of_a_rebuilt_roster_is_read(tmp_path: Path) -> None:
    """It says that a recovery has started from the roster of the other sample."""
    samples, home = Path(__file__).parent, Home(tmp_path)
    shutil.copy(samples / "rebuilt-from-format-1.txt", tmp_path / "rebuilt-from")
    later = Roster.decode((samples / "roster-format-3.json").read_bytes())
    later.generation += 1
    assert not has_skipped_rotation(home, later)
    later.trust["clients"] = later.trust["members"]
    assert has_skipped_rotation(home, later)
