/* An fdatasync that hangs while the file named by STALL_FSYNC_WHEN exists. With STALL_FSYNC_SLOW it is slow before.
 *
 * Preloaded into the server by tests/system/crash/health.rs. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int descriptor) {
    const char *when = getenv("STALL_FSYNC_WHEN");
    if (getenv("STALL_FSYNC_SLOW")) usleep(200000);
    while (when && access(when, F_OK) == 0) usleep(50000);
    return syscall(SYS_fdatasync, descriptor);
}
