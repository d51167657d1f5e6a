"""Errors of backup and restore, with messages meant for the operator."""


class BackupError(Exception):
    """The command cannot do what was asked."""


class StoreUnavailable(BackupError):
    """The store cannot be read or written at the moment."""


class WrongKey(BackupError):
    """A file is encrypted with another key."""


class Damaged(BackupError):
    """A file of the store is missing or does not hold what was written."""

    def __init__(self, name: str, problem: str = "is missing") -> None:
        super().__init__(f"{name} {problem}")
        self.name = name


class Superseded(BackupError):
    """Another agent has written the next log file."""


class MemberFailed(BackupError):
    """The member failed to answer a request; another attempt may succeed."""


class HistoryBroken(BackupError):
    """The agent cannot prove that the cluster's history continues the saved history."""


class WatchStalled(MemberFailed):
    """The member has newer revisions but does not send them."""
