/* A command of the zip. It loads the zip's Python into its own process, so the process id is the
 * member's, and killing etcd.exe kills the member. The build defines:
 *   PYTHON   the interpreter's library in runtime
 *   COMMAND  the command's name
 *
 * The ._pth file beside that library makes Python ignore the registry and the PYTHON* variables.
 * argv[0] makes runtime\python.exe `sys.executable`.
 */
#include <stdio.h>
#include <stdlib.h>
#include <wchar.h>
#include <windows.h>

enum { CANNOT_RUN = 126, NOT_FOUND = 127, PATH_CHARS = 32768 };

static wchar_t self[PATH_CHARS];

/* Return this program's folder, also if it was started through a symbolic link. */
static const wchar_t *find_folder() {
    wchar_t *path = self;
    if (!GetModuleFileNameW(nullptr, self, PATH_CHARS)) return nullptr;
    if (GetFileAttributesW(self) & FILE_ATTRIBUTE_REPARSE_POINT) {
        HANDLE file = CreateFileW(self, 0, FILE_SHARE_READ, nullptr, OPEN_EXISTING, 0, nullptr);
        if (!GetFinalPathNameByHandleW(file, self, PATH_CHARS, 0)) return nullptr;
        CloseHandle(file);
        if (self[5] == L':') path += wcslen(L"\\\\?\\");
    }
    *wcsrchr(path, L'\\') = L'\0';
    return path;
}

static wchar_t *joined(const wchar_t *folder, const wchar_t *rest) {
    wchar_t *path = calloc(wcslen(folder) + wcslen(rest) + 1, sizeof *path);
    if (!path) exit(CANNOT_RUN);
    return wcscat(wcscpy(path, folder), rest);
}

/* Python obeys this one variable even when it is isolated. sitecustomize.py restores it. */
static void hide_executable_variable() {
    const wchar_t *text = _wgetenv(L"PYTHONEXECUTABLE");
    if (text) {
        _wputenv_s(L"_CORUM_PYTHONEXECUTABLE", text);
        _wputenv_s(L"PYTHONEXECUTABLE", L"");
    }
}

int wmain(int argc, wchar_t **argv) {
    const wchar_t *folder = find_folder();
    wchar_t **words = calloc(argc + 4, sizeof *words);
    if (!folder || !words) {
        fprintf(stderr, COMMAND " cannot find its folder (error %lu).\n", GetLastError());
        return CANNOT_RUN;
    }
    const wchar_t *library = joined(folder, L"\\runtime\\" PYTHON);
    if (GetFileAttributesW(library) == INVALID_FILE_ATTRIBUTES) {
        fputs(COMMAND ".exe needs the other files of corum's zip: "
              "unpack all of it, and add that folder to PATH instead of copying the command.\n",
              stderr);
        return NOT_FOUND;
    }
    AddDllDirectory(joined(folder, L"\\runtime"));
    HMODULE python = LoadLibraryExW(library, nullptr, LOAD_LIBRARY_SEARCH_DEFAULT_DIRS);
    int (*run)(int, wchar_t **) = python ? (void *)GetProcAddress(python, "Py_Main") : nullptr;
    if (!run) {
        fprintf(stderr, COMMAND " cannot load " PYTHON " (error %lu).\n", GetLastError());
        return CANNOT_RUN;
    }

    int count = 0;
    words[count++] = joined(folder, L"\\runtime\\python.exe");
    words[count++] = L"-I";
    words[count++] = joined(folder, L"\\runtime\\commands\\" COMMAND);
    for (int given = 1; given < argc; given++) words[count++] = argv[given];
    hide_executable_variable();
    return run(count, words);
}
