/* Preloaded into a node by many_cores.py. Each system call of a worker also sleeps for SLOWDOWN times its usual cost.
   A sleeper needs no core, so all workers run side by side, and the node's real locks decide which of them waits. The
   file `busy` counts the nanoseconds that real workers would have spent on a CPU. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* Nanoseconds on an EPYC. RECEIVE includes the command. SIGNAL is what waking a thread costs the caller, and WAKE_UP is
   the time until that thread runs. */
enum { RECEIVE = 2500, SEND = 5500, POLL = 1000, LOG = 1500, LOG_KB = 450, YIELD = 900, SIGNAL = 1500, WAKE_UP = 6500 };

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

/* A busy machine oversleeps. Later sleeps at the same place make up for that. */
#define SPEND(ns, is_busy) \
    do { \
        static __thread long due; \
        spend(&due, ns, is_busy); \
    } while (0)

static long *busy, slowed_at;

__attribute__((constructor)) static void start(void) {
    busy = mmap(0, sizeof *busy, PROT_READ | PROT_WRITE, MAP_SHARED, open("busy", O_RDWR), 0);
}

static long now(void) {
    REAL(clock_gettime);
    struct timespec time;
    real(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

static int is_worker(void) {
    static __thread char name[16];
    if (!name[0]) prctl(PR_GET_NAME, name), prctl(PR_SET_TIMERSLACK, 1);
    return !strncmp(name, "worker-", 7);
}

static void spend(long *due, long ns, int is_busy) {
    if (!slowed_at || !is_worker()) return;
    __atomic_fetch_add(busy, is_busy * ns * SLOWDOWN, __ATOMIC_RELAXED);
    long began = now();
    if ((*due += ns * SLOWDOWN) > 0) nanosleep(&(struct timespec){*due / 1000000000, *due % 1000000000}, 0);
    *due -= now() - began;
}

/* Locks read the clock to decide when to be fair, so it slows down too. */
int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    if (clock != CLOCK_MONOTONIC || !slowed_at) return real(clock, time);
    long ns = slowed_at + (now() - slowed_at) / SLOWDOWN;
    *time = (struct timespec){ns / 1000000000, ns % 1000000000};
    return 0;
}

/* The model begins with the first write to the log. */
ssize_t writev(int descriptor, const struct iovec *parts, int count) {
    REAL(writev);
    ssize_t bytes = real(descriptor, parts, count);
    if (!slowed_at && is_worker()) slowed_at = now();
    SPEND(LOG + bytes * LOG_KB / 1000, 1);
    return bytes;
}

ssize_t recv(int descriptor, void *buffer, size_t bytes, int flags) {
    REAL(recv);
    SPEND(RECEIVE, 1);
    return real(descriptor, buffer, bytes, flags);
}

ssize_t send(int descriptor, const void *buffer, size_t bytes, int flags) {
    REAL(send);
    SPEND(SEND, 1);
    return real(descriptor, buffer, bytes, flags);
}

/* A worker calls this only to wake a runtime, which then gets the event 0. */
ssize_t write(int descriptor, const void *buffer, size_t bytes) {
    REAL(write);
    SPEND(SIGNAL, 1);
    return real(descriptor, buffer, bytes);
}

int epoll_wait(int descriptor, struct epoll_event *events, int most, int ms) {
    REAL(epoll_wait);
    SPEND(POLL, 1);
    int count = real(descriptor, events, most, 0);
    if (count || !ms) return count;
    count = real(descriptor, events, most, ms);
    if (count > 0 && events[0].data.u64 == 0) SPEND(WAKE_UP, 0);
    return count;
}

int sched_yield(void) {
    SPEND(YIELD, 1);
    return 0;
}

long syscall(long number, ...) {
    REAL(syscall);
    long words[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(list, long);
    va_end(list);
    long result = real(number, words[0], words[1], words[2], words[3], words[4], words[5]);
    if (number == SYS_futex && (words[1] & FUTEX_CMD_MASK) == FUTEX_WAKE) SPEND(SIGNAL, 1);
    else if (number == SYS_futex && result == 0) SPEND(WAKE_UP, 0);
    return result;
}
