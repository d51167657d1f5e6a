"""Restores the variable that corum's launcher hides while Python starts."""

import os

if "_CORUM_PYTHONEXECUTABLE" in os.environ:
    os.environ["PYTHONEXECUTABLE"] = os.environ.pop("_CORUM_PYTHONEXECUTABLE")
