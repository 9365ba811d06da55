/* Preloaded into a node: while the file named by SLOW_FSYNC exists, each fsync takes 300 ms longer. With
   FSYNC_US, an fsync only sleeps for that many microseconds, whatever the disk. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delayed(long call, int descriptor) {
    const char *flag = getenv("SLOW_FSYNC"), *fixed = getenv("FSYNC_US");
    if (fixed) return usleep(atoi(fixed)), 0;
    if (flag && access(flag, F_OK) == 0) usleep(300 * 1000);
    return syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
