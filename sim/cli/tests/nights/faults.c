// A library for LD_PRELOAD that ends a command at one of its file operations. It counts the calls
// that change or sync a file whose absolute path begins with FAULT_BELOW.
//
// At call number FAULT_AT, the process gets FAULT_SIGNAL before the call takes effect. If that is
// SIGKILL and the call is a write, half of its bytes are written first. With signal 0, this call
// and all later ones fail as on a full disk. FAULT_LOG names a file that gets a line for each call.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

enum fate { PROCEED, FAIL, DIE };

static const char *below;
static long at, calls;
static int signal_number, log_file = -1;

__attribute__((constructor)) static void begin(void) {
    at = atol(getenv("FAULT_AT"));
    signal_number = atoi(getenv("FAULT_SIGNAL"));
    log_file = open(getenv("FAULT_LOG"), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644);
    below = getenv("FAULT_BELOW");
    // The command's children are left alone.
    unsetenv("LD_PRELOAD");
}

static enum fate fate_of_path(const char *call, const char *path) {
    char here[PATH_MAX] = "", full[2 * PATH_MAX];
    if (!below || (*path != '/' && !getcwd(here, sizeof here))) return PROCEED;
    snprintf(full, sizeof full, "%s%s%s", here, *here ? "/" : "", path);
    if (strncmp(full, below, strlen(below))) return PROCEED;
    long number = __atomic_add_fetch(&calls, 1, __ATOMIC_SEQ_CST);
    dprintf(log_file, "%s %s\n", call, full);
    if (number < at) return PROCEED;
    if (signal_number == SIGKILL) return DIE;
    if (signal_number == 0) return FAIL;
    if (number == at) {
        kill(getpid(), signal_number);
        // Another thread handles the signal.
        usleep(20000);
    }
    return PROCEED;
}

static enum fate fate_of_file(const char *call, int file) {
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0 || *path != '/') return PROCEED;
    return fate_of_path(call, path);
}

static int fails(enum fate fate) {
    if (fate == DIE) raise(SIGKILL);
    if (fate == FAIL) errno = ENOSPC;
    return fate == FAIL;
}

ssize_t write(int file, const void *bytes, size_t count) {
    enum fate fate = fate_of_file("write", file);
    if (fate == DIE) REAL(write)(file, bytes, count / 2);
    return fails(fate) ? -1 : REAL(write)(file, bytes, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    enum fate fate = fate_of_file("write", file);
    if (fate == DIE) REAL(pwrite64)(file, bytes, count / 2, offset);
    return fails(fate) ? -1 : REAL(pwrite64)(file, bytes, count, offset);
}

int open64(const char *path, int flags, ...) {
    if (!(flags & O_CREAT)) return REAL(open64)(path, flags);
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    return fails(fate_of_path("create", path)) ? -1 : REAL(open64)(path, flags, mode);
}

int mkdir(const char *path, mode_t mode) {
    if (access(path, F_OK) == 0) return REAL(mkdir)(path, mode);
    return fails(fate_of_path("mkdir", path)) ? -1 : REAL(mkdir)(path, mode);
}

int rename(const char *from, const char *to) {
    return fails(fate_of_path("rename", from)) ? -1 : REAL(rename)(from, to);
}

int unlink(const char *path) {
    return fails(fate_of_path("unlink", path)) ? -1 : REAL(unlink)(path);
}

int ftruncate64(int file, off64_t length) {
    return fails(fate_of_file("truncate", file)) ? -1 : REAL(ftruncate64)(file, length);
}

int fsync(int file) {
    return fails(fate_of_file("sync", file)) ? -1 : REAL(fsync)(file);
}
