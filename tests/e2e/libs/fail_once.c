/* For LD_PRELOAD: one call on a file fails with EIO.
 *
 * FAIL_CALL   open or read
 * FAIL_PATH   a pattern that the file's path matches, as the shell has them
 * FAIL_SKIP   so many such calls succeed first
 * FAIL_AFTER  if set, calls count only once something was renamed to a path that matches this
 */
#define _GNU_SOURCE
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
    if (seen++ != atoi(getenv("FAIL_SKIP")))
        return 0;
    errno = EIO;
    return 1;
}

int rename(const char *from, const char *to) {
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

ssize_t read(int fd, void *bytes, size_t count) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && fails("read", path))
        return -1;
    return syscall(SYS_read, fd, bytes, count);
}
