/* For LD_PRELOAD: one call on a file fails with EIO, or calls wait.
 *
 * FAIL_CALL   open, mkdir, read, sync (fsync and fdatasync), truncate or rename (by its source)
 * FAIL_PATH   a pattern that the file's path matches, as the shell has them
 * FAIL_SKIP   so many such calls succeed first
 * FAIL_AFTER  if set, calls count only once something was renamed to a path that matches this
 * FAIL_HOLD   if set, none fails: they wait while there is a file of this name, and write a byte into it
 *
 * With FAIL_CALL=thread no thread can be made while there is the file of FAIL_HOLD.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int renamed, seen;

static int matches(const char *variable, const char *text) {
    const char *pattern = getenv(variable);
    return pattern && fnmatch(pattern, text, 0) == 0;
}

static int fails(const char *call, const char *path) {
    if (!matches("FAIL_CALL", call) || !matches("FAIL_PATH", path) || (getenv("FAIL_AFTER") && !renamed))
        return 0;
    const char *hold = getenv("FAIL_HOLD");
    if (hold) {
        int file = syscall(SYS_openat, AT_FDCWD, hold, O_WRONLY);
        if (file >= 0 && write(file, "x", 1) == 1)
            close(file);
        while (access(hold, F_OK) == 0)
            usleep(1000);
        return 0;
    }
    if (seen++ != atoi(getenv("FAIL_SKIP")))
        return 0;
    errno = EIO;
    return 1;
}

int rename(const char *from, const char *to) {
    if (fails("rename", from))
        return -1;
    renamed |= matches("FAIL_AFTER", to);
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    int mode = flags & O_CREAT ? va_arg(more, int) : 0;
    va_end(more);
    return fails("open", path) ? -1 : syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int mkdir(const char *path, mode_t mode) {
    return fails("mkdir", path) ? -1 : syscall(SYS_mkdirat, AT_FDCWD, path, mode);
}

static int fails_on(const char *call, int fd) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && fails(call, path);
}

ssize_t read(int fd, void *bytes, size_t count) {
    return fails_on("read", fd) ? -1 : syscall(SYS_read, fd, bytes, count);
}

int fsync(int fd) {
    return fails_on("sync", fd) ? -1 : syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    return fails_on("sync", fd) ? -1 : syscall(SYS_fdatasync, fd);
}

int ftruncate64(int fd, off64_t length) {
    return fails_on("truncate", fd) ? -1 : syscall(SYS_ftruncate, fd, length);
}

int pthread_create(pthread_t *thread, const pthread_attr_t *how, void *(*run)(void *), void *argument) {
    if (matches("FAIL_CALL", "thread") && access(getenv("FAIL_HOLD"), F_OK) == 0)
        return EAGAIN;
    __typeof__(pthread_create) *real = dlsym(RTLD_NEXT, "pthread_create");
    return real(thread, how, run, argument);
}
