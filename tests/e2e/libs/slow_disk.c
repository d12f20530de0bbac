/* For LD_PRELOAD: gives a process a disk of its own, whose fsync and fdatasync only wait.
 *
 * DISK_US       each takes so many microseconds
 * DISK_CONTROL  if set, a file with three numbers that replace it while the file exists: those microseconds, and a period and a
 *               stall in milliseconds. The disk stalls at the start of each period, at the same moments for all processes.
 * DISK_CALLS    if set, a file that gets one byte for each call
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long stall_left_ms(long *us) {
    long period_ms = 0, stall_ms = 0;
    FILE *control = getenv("DISK_CONTROL") ? fopen(getenv("DISK_CONTROL"), "re") : NULL;
    if (!control)
        return 0;
    int fields = fscanf(control, "%ld %ld %ld", us, &period_ms, &stall_ms);
    fclose(control);
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return fields == 3 && period_ms ? stall_ms - (now.tv_sec * 1000 + now.tv_nsec / 1000000) % period_ms : 0;
}

int fsync(int fd) {
    long us = getenv("DISK_US") ? atol(getenv("DISK_US")) : 0;
    int calls = getenv("DISK_CALLS") ? open(getenv("DISK_CALLS"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (calls >= 0 && write(calls, "x", 1) == 1)
        close(calls);
    while (stall_left_ms(&us) > 0)
        usleep(1000);
    return usleep(us) * 0;
}

int fdatasync(int fd) {
    return fsync(fd);
}
