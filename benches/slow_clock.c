/* Preloaded into a node under callgrind, so that its clocks and timers are about as slow as its code.

   SLOW_CLOCK names a file that all nodes share, with a `struct plan`. Time passes `before` times slower from `start_ns`
   on, and `after` times slower from `switch_ns` on. Both moments are readings of the real monotonic clock. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)
#define SECOND 1000000000L

static const volatile struct plan { long switch_ns, start_ns, wall_start_ns, before, after; } *plan;

__attribute__((constructor)) static void start(void) {
    plan = mmap(NULL, sizeof *plan, PROT_READ, MAP_SHARED, open(getenv("SLOW_CLOCK"), O_RDONLY | O_CLOEXEC), 0);
    if (plan == MAP_FAILED) abort();
}

static long to_ns(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }
static struct timespec from_ns(long ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static long real_ns(void) {
    REAL(clock_gettime);
    struct timespec time;
    real(CLOCK_MONOTONIC, &time);
    return to_ns(&time);
}

static long slowdown(void) { return real_ns() < plan->switch_ns ? plan->before : plan->after; }

static long elapsed_ns(void) {
    long now = real_ns(), turn = now < plan->switch_ns ? now : plan->switch_ns;
    return (turn - plan->start_ns) / plan->before + (now - turn) / plan->after;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    if (!plan || (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME)) return real(clock, time);
    *time = from_ns((clock == CLOCK_MONOTONIC ? plan->start_ns : plan->wall_start_ns) + elapsed_ns());
    return 0;
}

int epoll_wait(int descriptor, struct epoll_event *events, int count, int ms) {
    REAL(epoll_wait);
    return real(descriptor, events, count, ms > 0 && ms < 1000000 ? ms * slowdown() : ms);
}

/* Rust's threads sleep through this function, for a relative time. */
int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    REAL(clock_nanosleep);
    if (flags & TIMER_ABSTIME) abort();
    struct timespec slowed = from_ns(to_ns(time) * slowdown());
    while (real(clock, 0, &slowed, &slowed) == EINTR) continue;
    return 0;
}

/* Earlier versions of Rust use this one. */
int nanosleep(const struct timespec *time, struct timespec *left) {
    return clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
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
        long ns = to_ns((struct timespec *)words[3]);
        if (operation == FUTEX_WAIT) timeout = from_ns(ns * slowdown());
        else timeout = from_ns(real_ns() + (ns - plan->start_ns - elapsed_ns()) * slowdown());
        words[3] = (long)&timeout;
    }
    return real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}

/* An fsync takes one slowed millisecond. */
int fsync(int descriptor) { return usleep(1000 * slowdown()), 0; }
int fdatasync(int descriptor) { return fsync(descriptor); }

/* From the real uptime, a node would conclude that its machine was suspended. */
int open64(const char *path, int flags, ...) {
    REAL(open64);
    if (!strcmp(path, "/proc/uptime")) return errno = ENOENT, -1;
    va_list list;
    va_start(list, flags);
    int mode = va_arg(list, int);
    va_end(list);
    return real(path, flags, mode);
}
