"""Errors of recipes, besides the client's own errors and TimeoutError."""

from __future__ import annotations


class RecipeError(Exception):
    """Base class of the recipes' errors."""


class SessionExpired(RecipeError):
    """The session's lease is gone, along with its locks, leaderships and other keys."""


class NotHeld(RecipeError):
    """The operation needs a lock, leadership or claim that the caller does not hold."""


class AlreadyThere(RecipeError):
    """The thing to be created exists already."""


class TooMany(RecipeError):
    """More participants entered a barrier than its `count` allows."""
