/* The program at the front of each command in the Linux archives (decision 22).
 *
 * tools/archive_one_file.py appends Python and corum to it. This program opens their shared
 * libraries, and starts Python with one_file.py, which imports all else. The build defines:
 *   LIBRARIES  the name of the folder for this build's unpacked libraries
 *   frozen.h   the bytecode that Python needs before one_file.py runs, as `frozen_modules`
 */
#include <Python.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <libgen.h>
#include <link.h>
#include <pthread.h>
#include <signal.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/prctl.h>

#include "frozen.h"

#define UNPACK "--unpack-libraries"
/* libpython is opened at run time, so the linker cannot resolve its symbols. */
#define PY(name) (*(typeof(&name))dlsym(RTLD_DEFAULT, #name))

enum { CANNOT_RUN = 126, CHUNK_BYTES = 128 * 1024 };

/* The file ends with a `struct library` for each library, libpython first, and then the trailer. */
struct library {
    uint64_t start, size;
    char name[112];
};
static struct {
    uint64_t index_start, index_size, libraries_start, library_count;
    char magic[8];
} trailer;

static int self = -1; /* stays open, so that a process keeps its release when its file is replaced */
static char self_path[PATH_MAX], folder[PATH_MAX + sizeof LIBRARIES];
static uid_t self_owner;
static bool has_folder;

static bool read_self(void *into, size_t size, off_t start) {
    errno = EIO; /* for a short read */
    return pread(self, into, size, start) == (ssize_t)size;
}

static bool open_self(const char *path) {
    struct stat file;
    const int first = open(path, O_RDONLY | O_CLOEXEC);
    if (first < 0) return false;
    self = fcntl(first, F_DUPFD_CLOEXEC, 3); /* not in the place of a closed stdin */
    close(first);
    if (fstat(self, &file) || !read_self(&trailer, sizeof trailer, file.st_size - sizeof trailer) ||
        memcmp(trailer.magic, "corum-1", sizeof trailer.magic)) {
        close(self);
        return false;
    }
    /* `realpath` fails for a file that has been replaced. */
    if (!realpath(path, self_path) && readlink(path, self_path, sizeof self_path - 1) < 0) return false;
    char *mark = strrchr(self_path, ' ');
    if (mark && strcmp(mark, " (deleted)") == 0) *mark = '\0';
    char copy[PATH_MAX];
    snprintf(folder, sizeof folder, "%s/" LIBRARIES, dirname(strcpy(copy, self_path)));
    self_owner = file.st_uid;
    return true;
}

/* Otherwise, any user could put code beside a command in /tmp. */
static bool is_folder_trusted() {
    struct stat found;
    errno = EPERM;
    return lstat(folder, &found) == 0 && S_ISDIR(found.st_mode) && !(found.st_mode & 022) &&
           (found.st_uid == self_owner || found.st_uid == 0);
}

static bool read_library(uint64_t number, struct library *library) {
    return read_self(library, sizeof *library, trailer.libraries_start + number * sizeof *library);
}

static bool copy_library(const struct library *library, int out) {
    char *chunk = malloc(CHUNK_BYTES);
    uint64_t done = 0;
    while (chunk && done < library->size) {
        const size_t size = library->size - done < CHUNK_BYTES ? library->size - done : CHUNK_BYTES;
        const ssize_t written = read_self(chunk, size, library->start + done) ? write(out, chunk, size) : -1;
        if (written < 0) break;
        done += written;
    }
    free(chunk);
    return done == library->size;
}

/* Map the read-only parts of an opened library from our own file, and free them in its copy.
 * Processes then share these pages, and the kernel can drop them.
 *
 * The process cannot tell the difference. The bytes are the same, because the build refuses a
 * library that relocates read-only segments. Only pages that lie wholly within such a segment are
 * taken, so no other segment maps them. A library starts at a multiple of 64 KiB, so its pages are
 * pages of our file. And mmap replaces a mapping in one step, also for other threads. */
static void share_pages(const struct library *library, void *handle, int copy) {
    const uint64_t page = sysconf(_SC_PAGESIZE);
    struct link_map *map;
    Elf64_Ehdr header;
    Elf64_Phdr segment;
    if (library->start % page || dlinfo(handle, RTLD_DI_LINKMAP, &map)) return;
    if (!read_self(&header, sizeof header, library->start)) return;
    for (int n = 0; n < header.e_phnum; n++) {
        if (!read_self(&segment, sizeof segment, library->start + header.e_phoff + n * sizeof segment)) return;
        const uint64_t first = (segment.p_offset + page - 1) / page * page;
        const uint64_t end = (segment.p_offset + segment.p_filesz) / page * page;
        if (segment.p_type != PT_LOAD || segment.p_flags & PF_W || end <= first) continue;
        void *at = (void *)(map->l_addr + segment.p_vaddr + (first - segment.p_offset));
        const int access = PROT_READ | (segment.p_flags & PF_X ? PROT_EXEC : 0);
        if (mmap(at, end - first, access, MAP_PRIVATE | MAP_FIXED, self, library->start + first) == at)
            fallocate(copy, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, first, end - first);
        else if (mmap(at, end - first, access, MAP_PRIVATE | MAP_FIXED, copy, first) != at)
            abort(); /* the first call may have removed the old mapping */
    }
}

/* `dlopen` takes only whole files, so it gets a copy in memory. */
static void *open_copy(const struct library *library, int flags, char *path) {
    static int opened;
    const int copy = memfd_create(library->name, MFD_CLOEXEC);
    if (copy < 0) return nullptr;
    /* `dlopen` remembers a library by its path, and descriptors repeat. More slashes keep it new. */
    char *end = stpcpy(path, "/proc/self/fd/");
    sprintf((char *)memset(end, '/', opened) + opened, "%d", copy);
    void *handle = copy_library(library, copy) ? dlopen(path, flags) : nullptr;
    if (handle) {
        opened++;
        share_pages(library, handle, copy);
    }
    close(copy);
    return handle;
}

/* A library would look for these in its RPATH first, which may lead anywhere from its new place. */
static void open_glibc() {
    const char *names[] = {"libm.so.6", "librt.so.1", "libutil.so.1"};
    /* Before glibc 2.34, libpthread should be there first. */
    [[maybe_unused]] void *volatile linked = pthread_create;
    for (size_t n = 0; n < sizeof names / sizeof *names; n++) dlopen(names[n], RTLD_LAZY | RTLD_GLOBAL);
}

static char path[sizeof folder + sizeof(struct library)];

/* Open a library once, and leave in `path` how `dlopen` finds it again. Returns nullptr or an error. */
static const char *open_library(uint64_t number, int flags) {
    static char error[sizeof path]; /* the next `dlsym` frees the text of `dlerror` */
    struct library library;
    dlerror();
    if (!read_library(number, &library)) return strerror(errno);
    snprintf(path, sizeof path, "%s/%s", folder, library.name);
    const bool is_unpacked = has_folder && access(path, R_OK) == 0;
    if (is_unpacked ? dlopen(path, flags) : open_copy(&library, flags, path)) return nullptr;
    const char *cause = dlerror();
    snprintf(error, sizeof error, "%s: %s", library.name, cause ? cause : strerror(errno));
    return error;
}

/* Write the libraries as ordinary files. Those that other processes use are replaced, not changed. */
static bool unpack() {
    char partial[sizeof path];
    struct library library;
    umask(022);
    if ((mkdir(folder, 0755) && errno != EEXIST) || !is_folder_trusted()) return false;
    snprintf(partial, sizeof partial, "%s/.partial-%d", folder, getpid());
    for (uint64_t number = 0; number < trailer.library_count; number++) {
        if (!read_library(number, &library)) return false;
        snprintf(path, sizeof path, "%s/%s", folder, library.name);
        const int out = open(partial, O_WRONLY | O_CREAT | O_TRUNC, 0755);
        if (out < 0 || !copy_library(&library, out) || fsync(out) || close(out) || rename(partial, path)) {
            const int cause = errno;
            unlink(partial);
            errno = cause;
            return false;
        }
    }
    return true;
}

/* The GIL, which these calls keep, protects `path`. */
static PyObject *load(PyObject *, PyObject *number) {
    const char *cause = open_library(PY(PyLong_AsLong)(number), RTLD_NOW);
    return cause ? PY(PyErr_Format)(PY(PyExc_ImportError), "%s", cause) : PY(PyUnicode_DecodeFSDefault)(path);
}

static PyObject *locate(PyObject *, PyObject *) {
    return PY(Py_BuildValue)("yiKK", self_path, self, trailer.index_start, trailer.index_size);
}

static PyObject *create_module() {
    static PyMethodDef functions[] = {{"load", load, METH_O}, {"locate", locate, METH_NOARGS}, {}};
    static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "_one_file", nullptr, -1, functions};
    return PY(PyModule_Create2)(&definition, PYTHON_API_VERSION);
}

static void check(PyStatus status) {
    if (PY(PyStatus_Exception)(status)) PY(Py_ExitStatusException)(status);
}

/* Python reads no variable and no other file, and leaves the environment as it is. */
static int run_python(int argc, char **argv) {
    PyPreConfig early;
    PY(PyPreConfig_InitPythonConfig)(&early);
    early.isolated = early.utf8_mode = 1;
    early.parse_argv = early.coerce_c_locale = 0;
    check(PY(Py_PreInitialize)(&early));
    PY(PyImport_FrozenModules) = frozen_modules;
    PY(PyImport_AppendInittab)("_one_file", create_module);

    PyConfig config;
    PY(PyConfig_InitPythonConfig)(&config);
    config.isolated = config.module_search_paths_set = 1;
    config.parse_argv = config.site_import = 0;
    check(PY(PyConfig_SetBytesString)(&config, &config.home, self_path));
    check(PY(PyConfig_SetBytesString)(&config, &config.executable, self_path));
    check(PY(PyConfig_SetBytesArgv)(&config, argc, argv));
    check(PY(PyConfig_SetString)(&config, &config.run_command, L"__import__('one_file').main()"));
    check(PY(Py_InitializeFromConfig)(&config));
    return PY(Py_RunMain)();
}

int main(int argc, char **argv) {
    if (!open_self("/proc/self/exe") && !open_self((const char *)getauxval(AT_EXECFN))) {
        fprintf(stderr, "%s cannot read its own file, or the file is cut short or stripped.\n"
                        "Copy it from corum's archive again, with mode 755.\n", argv[0]);
        return CANNOT_RUN;
    }
    signal(SIGXFSZ, SIG_IGN); /* as Python will; `ulimit -f` also limits a copy in memory */
    if (argc == 2 && strcmp(argv[1], UNPACK) == 0) {
        if (unpack()) return 0;
        fprintf(stderr, "cannot write %s: %m\nRun this as root, or as the owner of %s.\n", folder, self_path);
        return 1;
    }
    if (strncmp(argv[0], "/proc/self/", 11) == 0) prctl(PR_SET_NAME, "corum"); /* instead of "exe" */
    has_folder = is_folder_trusted();
    open_glibc();
    const char *cause = open_library(0, RTLD_LAZY | RTLD_GLOBAL);
    if (cause) {
        fprintf(stderr, "%s cannot load its libraries: %s\n"
                        "It needs /proc, memfd_create, and permission to run code from memory.\n"
                        "To use ordinary files instead, run once:\n    '%s' " UNPACK "\n",
                argv[0], cause, self_path);
        return CANNOT_RUN;
    }
    return run_python(argc, argv);
}
