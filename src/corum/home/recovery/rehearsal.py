"""Tries what `corum recover` does with a backup on a new machine, before it writes any data."""

from __future__ import annotations

from corum.home.files.layout import Home, folder_for_keys
from corum.home.recovery.recovered_roster import Change, Given, backup_secrets, saved_rosters
from corum.home.trust.refusal import Refused
from corum.home.trust.roster import BACKUP, Roster
from corum.repair.recover.sources import Backups


def rehearse(backups: Backups) -> str:
    """Set up a temporary home, if the backup is of a home's cluster. Return a warning, or "".

    No member is asked, and no port is opened. Raises Refused, StoreError, OSError.
    """
    newest = backups.sources()[0].copy
    if not (saved := saved_rosters(backups)):
        return ""
    try:
        roster = Roster.decode(saved[0])
    except (ValueError, KeyError) as error:
        raise Refused(f"the backup cannot be used to set up a home: {error}") from None
    # A cluster that was restored by hand from a home's data keeps a roster that nobody uses.
    is_current = roster.past.cluster_id == newest.cluster
    is_expected = is_current and backups.key_file and BACKUP in roster.sealed
    if not (is_expected or backup_secrets(roster, backups.key_file)):
        return (
            "this is not a backup that homes keep, so `corum recover` cannot set up a home from "
            "it. `corum init --from` restores the data"
        )
    place = roster.machines[0].place
    given = Given("", backups, backups.key_file, place.host, port=place.port)
    with folder_for_keys() as folder:
        Change(Home(folder / "new"), given, saved).write_trial(Home(folder / "trial"))
    return ""
