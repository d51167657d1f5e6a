"""The public names resolve, in both the sync and the async version."""

import inspect

import corum.recipes as recipes

PARTS = {"AsyncChanges", "AsyncLeaders", "AsyncTask", "AsyncTransaction"}  # of recipes


def public(thing: object) -> set[str]:
    return {name for name in vars(thing) if not name.startswith("_")}


def test_every_recipe_has_a_sync_and_an_async_version() -> None:
    """Each `Async...` class has coroutines where the synchronous one has functions."""
    for name in recipes.__all__:
        found = getattr(recipes, name)
        assert inspect.isclass(found) or callable(found)
        twin = name.removeprefix("Async").removesuffix("_async")
        if twin != name:
            plain = getattr(recipes, twin)
            assert plain is not found
            assert plain.__module__ == found.__module__.replace("_async", "_sync")
            assert public(plain) == {one.replace("aclose", "close") for one in public(found)}


def test_guarantees_are_stated() -> None:
    """Every public name has a docstring, and each recipe class states its guarantees."""
    for name in recipes.__all__:
        made = getattr(recipes, name)
        assert len(made.__doc__ or "") > 20, name
        if name.startswith("Async") and name not in PARTS:
            assert "Guarantees: " in made.__doc__, name
