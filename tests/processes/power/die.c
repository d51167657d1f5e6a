/* LD_PRELOAD: kills the process just before its n-th sync, truncation, rename, link or unlink
   below a folder named "disk". The test shares the plan through the file $DIE_FILE. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static struct {
    int left;       /* operations until the kill; 0: no kill */
    int begun;      /* whether an operation has matched `from` */
    char from[248]; /* counting begins with the first operation that contains this text */
    char last[768]; /* the operation that was not carried out */
} *plan;

__attribute__((constructor)) static void map_plan(void) {
    const char *name = getenv("DIE_FILE");
    int fd = name ? open(name, O_RDWR) : -1;
    if (fd < 0) return;
    plan = mmap(0, sizeof *plan, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}

static void step(const char *call, const char *path, int fd) {
    char link[64], name[512] = "", text[700];
    if (!plan || plan->left <= 0) return;
    if (!path) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        if (readlink(link, name, sizeof name - 1) < 0) return;
        path = name;
    }
    if (!strstr(path, "/disk")) return;
    if (!strcmp(call, "fdatasync") && strstr(path, ".wal")) return; /* the log's many syncs */
    snprintf(text, sizeof text, "%s %s", call, path);
    if (strstr(text, plan->from)) plan->begun = 1;
    if (plan->begun && __sync_sub_and_fetch(&plan->left, 1) == 0) {
        strcpy(plan->last, text);
        kill(getpid(), SIGKILL);
        pause();
    }
}

#define WRAP(name, parameters, arguments, path, fd) \
    int name parameters {                           \
        static int(*real) parameters;               \
        if (!real) real = dlsym(RTLD_NEXT, #name);  \
        step(#name, path, fd);                      \
        return real arguments;                      \
    }
WRAP(fsync, (int fd), (fd), 0, fd)
WRAP(fdatasync, (int fd), (fd), 0, fd)
WRAP(ftruncate64, (int fd, off64_t size), (fd, size), 0, fd)
WRAP(rename, (const char *from, const char *to), (from, to), from, -1)
WRAP(link, (const char *from, const char *to), (from, to), to, -1)
WRAP(unlink, (const char *path), (path), path, -1)
