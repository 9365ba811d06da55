/* Stalls fjall's merges while the file named by STALL_MERGES_WHEN exists: large writes of its worker thread wait.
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
        while (strncmp(thread, "fjall", 5) == 0 && access(when, F_OK) == 0) usleep(50000);
    }
    return syscall(SYS_write, descriptor, bytes, count);
}
