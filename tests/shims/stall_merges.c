/* Stalls fjall's merges while the file named by STALL_MERGES_WHEN exists: large writes of its worker thread wait.
 * STALL_MERGES_THREAD gives a part of the name of another thread to stall instead.
 *
 * Preloaded into the server by tests/system/crash/mod.rs. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t write(int descriptor, const void *bytes, size_t count) {
    const char *when = getenv("STALL_MERGES_WHEN");
    if (when && count >= 32768) {
        char thread[17] = {0};
        prctl(PR_GET_NAME, thread);
        const char *name = getenv("STALL_MERGES_THREAD");
        while (strstr(thread, name ? name : "fjall") && access(when, F_OK) == 0) usleep(50000);
    }
    return syscall(SYS_write, descriptor, bytes, count);
}
