"""Errors of recipes, besides the client's own errors and TimeoutError."""

from __future__ import annotations


class RecipeError(Exception):
    """Base class of the recipes' errors."""


class SessionExpired(RecipeError):
    """The session's lease is gone, and with it every key below it: locks, leadership, places."""


class NotHeld(RecipeError):
    """Released, proclaimed or resigned without holding."""


class AlreadyThere(RecipeError):
    """The thing to be created exists already."""


class TooMany(RecipeError):
    """More participants than were agreed on."""
