"""Imports modules from the file of this process's command, and runs that command (decision 22).

one_file.c starts this module. Until `main` has installed the importer, it can use only modules
that are part of libpython. Corum finds the importer through `corum.common.package`.
"""

import _imp
import errno
import marshal
import os
import sys
from _frozen_importlib import ModuleSpec

import _one_file

_PATH, _SELF, _INDEX_START, _INDEX_SIZE = _one_file.locate()
PATH = os.fsdecode(_PATH)
"""The command's file. As with a zip, the modules' paths go on below it."""
INDEX = marshal.loads(os.pread(_SELF, _INDEX_SIZE, _INDEX_START))
"""`Index` in tools/archive_one_file.py describes it."""
COMMANDS, MODULES, EXTENSIONS, COMPILED, NEEDS, FILES = INDEX


class Importer:
    """The finder and loader of all modules in the file."""

    has_compiled_modules = bool(COMPILED)

    def __init__(self) -> None:
        self._opened: dict[int, str] = {}

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        is_package = name in MODULES and MODULES[name][2]
        file = f"{PATH}/{name.replace('.', '/')}"
        if name in COMPILED and sys.modules["corum.native"].is_used():
            spec = ModuleSpec(name, self, origin=f"{file}.so", loader_state=COMPILED[name])
        elif name in EXTENSIONS:
            spec = ModuleSpec(name, self, origin=f"{file}.so", loader_state=EXTENSIONS[name])
        elif name in MODULES:
            origin = f"{file}/__init__.py" if is_package else f"{file}.py"
            spec = ModuleSpec(name, self, origin=origin)
        else:
            return None
        spec.submodule_search_locations = [file] if is_package else None
        spec.has_location = True
        return spec

    def create_module(self, spec: ModuleSpec) -> object:
        if spec.loader_state is None:
            return None
        path = self._open(spec.loader_state)
        module = _imp.create_dynamic(ModuleSpec(spec.name, self, origin=path))
        module.__file__ = spec.origin
        return module

    def exec_module(self, module: object) -> None:
        spec = module.__spec__
        if spec.loader_state is None:
            exec(self.get_code(spec.name), module.__dict__)
        else:
            _imp.exec_dynamic(module)

    def get_code(self, name: str) -> object:
        start, size, _ = MODULES[name]
        code = marshal.loads(os.pread(_SELF, size, start))
        _imp._fix_co_filename(code, f"{PATH}/{code.co_filename}")
        return code

    def get_data(self, path: str) -> bytes:
        name = path.removeprefix(f"{PATH}/")
        if name not in FILES:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        start, size = FILES[name]
        return os.pread(_SELF, size, start)

    def list_files(self, folder: str) -> list[str]:
        folder = folder.removeprefix(f"{PATH}/")
        return [os.path.basename(name) for name in FILES if os.path.dirname(name) == folder]

    def find_distributions(self, context: object) -> list[object]:
        """Serve `importlib.metadata.version`."""
        from importlib.metadata import Distribution

        class Packed(Distribution):
            def __init__(self, folder: str) -> None:
                self._folder = folder

            def locate_file(self, path: str) -> str:
                return f"{PATH}/{path}"

            def read_text(self, filename: str) -> str | None:
                name = f"{self._folder}/{filename}"
                return sys.one_file.get_data(name).decode() if name in FILES else None

        found = [Packed(os.path.dirname(name)) for name in FILES if name.endswith("/METADATA")]
        return [one for one in found if context.name in (None, one.name)]

    def _open(self, library: int) -> str:
        if library not in self._opened:
            for needed in NEEDS[library]:  # glibc then knows them by their SONAME
                self._open(needed)
            self._opened[library] = _one_file.load(library)
        return self._opened[library]


def _command_of(*paths: str) -> str:
    """One file is both `etcd` and `corum`. The first name that contains either decides."""
    for path in paths:
        for command in COMMANDS:
            if command in os.path.basename(path):
                return command
    return next(iter(COMMANDS))


def _module_to_run() -> str | None:
    """Take the words with which corum starts its own processes: `-P -m corum.MODULE`."""
    at = 1
    while sys.argv[at : at + 1] in (["-P"], ["-I"], ["-S"]):
        at += 1
    if len(sys.argv) < at + 2 or sys.argv[at] != "-m" or not sys.argv[at + 1].startswith("corum."):
        return None
    module = sys.argv[at + 1]
    del sys.argv[1 : at + 2]
    return module


def main() -> None:
    sys.executable = PATH  # Python would obey PYTHONEXECUTABLE
    sys.one_file = Importer()
    sys.meta_path[2:] = [sys.one_file]  # after the built-in and the frozen modules
    if given := _module_to_run():
        command = next((name for name in COMMANDS if COMMANDS[name][0] == given), None)
        if command is None:
            import runpy

            runpy.run_module(given, run_name="__main__", alter_sys=True)
            return
    else:
        command = _command_of(sys.argv[0], PATH)
    module, function = COMMANDS[command]
    sys.orig_argv[1:] = ["-m", module, *sys.argv[1:]]  # a member restarts with these words
    # `ps` shows a member under this word. `corum` looks for the other commands beside it.
    is_named = os.path.basename(sys.argv[0]) in (command, os.path.basename(PATH))
    if given or command == "corum" or not is_named:
        sys.argv[0] = os.path.join(os.path.dirname(PATH), command)
    sys.exit(getattr(__import__(module, fromlist=[function]), function)())
