/* A command of the archive for macOS. It becomes the archive's Python, and so keeps its process id.
 *
 * A shell script would need `readlink`, start later, and change the environment that `etcdctl lock`
 * passes on. The build defines:
 *   PYTHON   the interpreter's file in runtime/bin
 *   FOLDER   the name of the archive's folder
 *   COMMAND  the command's name, or "" for runtime/bin/python3
 *
 * The flag -I makes Python ignore the PYTHON* variables, but leaves them set for other programs.
 * argv[0] makes runtime/bin/python3 `sys.executable`, so corum's own child processes get -I too.
 */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <mach-o/dyld.h>

enum { CANNOT_RUN = 126, NOT_FOUND = 127, SUFFIX_MAX = 64 };

/* Write this program's path without symbolic links, so that an upgrade cannot change the files
 * that a running member imports. Returns false on failure. */
static bool find_self(char *path) {
    char started[2 * PATH_MAX]; /* the working directory, and the path as it was typed */
    uint32_t size = sizeof started;
    return _NSGetExecutablePath(started, &size) == 0 && realpath(started, path);
}

/* Python obeys this one variable in spite of -I. sitecustomize.py restores it. */
static void hide_executable_variable() {
    const char *text = getenv("PYTHONEXECUTABLE");
    if (text) {
        setenv("_CORUM_PYTHONEXECUTABLE", text, 1);
        unsetenv("PYTHONEXECUTABLE");
    }
}

int main(int argc, char **argv) {
    static char self[PATH_MAX];
    static char python[PATH_MAX + SUFFIX_MAX], isolated[sizeof python], script[sizeof python];
    const bool is_command = COMMAND[0] != '\0';
    char **words = calloc(argc + 4, sizeof *words);
    if (!words || !find_self(self)) {
        perror("corum: cannot find this command's folder");
        return CANNOT_RUN;
    }
    const int folder_bytes = strrchr(self, '/') - self;
    const char *bin = is_command ? "/runtime/bin" : "";
    snprintf(python, sizeof python, "%.*s%s/" PYTHON, folder_bytes, self, bin);
    snprintf(isolated, sizeof isolated, "%.*s%s/python3", folder_bytes, self, bin);
    snprintf(script, sizeof script, "%.*s/runtime/commands/" COMMAND, folder_bytes, self);

    int count = 0;
    words[count++] = isolated;
    if (is_command || argc < 2 || strcmp(argv[1], "-I") != 0) words[count++] = "-I";
    if (is_command) words[count++] = script;
    for (int given = 1; given < argc; given++) words[count++] = argv[given];
    hide_executable_variable();
    execv(python, words);

    if (is_command && (errno == ENOENT || errno == ENOTDIR)) {
        fprintf(stderr,
                COMMAND " needs the other files of corum's archive, so a copy does not run alone.\n"
                "Keep the whole unpacked folder, for example in /opt, and link the command:\n"
                "    ln -sf /opt/" FOLDER "/" COMMAND " '%s'\n",
                self);
        return NOT_FOUND;
    }
    perror(python);
    return CANNOT_RUN;
}
