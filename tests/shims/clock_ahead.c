/* A wall clock that is two hours ahead. tests/system/startup/admin.rs preloads it into `dynamo admin`. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    if (clock == CLOCK_REALTIME) time->tv_sec += 2 * 60 * 60;
    return 0;
}
