/* Preloaded into a node by disk.py. CLOCK_SPEED makes its monotonic clock and its timers that many times faster. While
   the file named by SLOW_READS exists, each read of a block takes a millisecond longer. While `slow-flush` exists, the
   flusher writes 10 MB a second. While `slow-fsync` exists, each fsync takes half a second longer. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static long speed = 1;

__attribute__((constructor)) static void start(void) {
    const char *text = getenv("CLOCK_SPEED");
    if (text) speed = atol(text);
}

static struct timespec scaled(const struct timespec *time, long times, long over) {
    __int128 ns = ((__int128)time->tv_sec * 1000000000 + time->tv_nsec) * times / over;
    return (struct timespec){ns / 1000000000, ns % 1000000000};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (clock == CLOCK_MONOTONIC) *time = scaled(time, speed, 1);
    return result;
}

int epoll_wait(int descriptor, struct epoll_event *events, int count, int ms) {
    REAL(epoll_wait);
    return real(descriptor, events, count, ms > 0 ? (ms + speed - 1) / speed : ms);
}

/* Rust's condition variables wait through this function. */
long syscall(long number, ...) {
    REAL(syscall);
    long words[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(list, long);
    va_end(list);
    struct timespec timeout;
    int operation = words[1] & FUTEX_CMD_MASK;
    if (number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && words[3]) {
        timeout = scaled((struct timespec *)words[3], 1, speed);
        words[3] = (long)&timeout;
    }
    return real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

ssize_t pread64(int descriptor, void *buffer, size_t bytes, off64_t offset) {
    REAL(pread64);
    const char *flag = getenv("SLOW_READS");
    if (flag && access(flag, F_OK) == 0) usleep(1000);
    return real(descriptor, buffer, bytes, offset);
}

ssize_t write(int descriptor, const void *buffer, size_t bytes) {
    REAL(write);
    static __thread char thread[16];
    if (!thread[0]) prctl(PR_GET_NAME, thread);
    if (!strcmp(thread, "applier") && access("slow-flush", F_OK) == 0) usleep(bytes / 10);
    return real(descriptor, buffer, bytes);
}

static int slow_sync(long number, int descriptor) {
    if (access("slow-fsync", F_OK) == 0) usleep(500000);
    return syscall(number, descriptor);
}

int fsync(int descriptor) { return slow_sync(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return slow_sync(SYS_fdatasync, descriptor); }
