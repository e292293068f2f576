/* Loaded into a radiator's processes: gives them a wall clock of their own. It is so many seconds ahead of this
 * computer's as the file /run/clock on the radiator says, and all other clocks stay as they are. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static long ahead_s(void) {
    char text[24] = "";
    int before = errno;
    int file = open("/run/clock", O_RDONLY | O_CLOEXEC);
    if (file >= 0) {
        /* After an error the text is empty, which counts as 0. */
        if (read(file, text, sizeof text - 1) < 0) text[0] = 0;
        close(file);
    }
    errno = before;
    return atol(text);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real(clock, now);
    if (!failed && clock == CLOCK_REALTIME) now->tv_sec += ahead_s();
    return failed;
}

/* The C library's own does not call clock_gettime. */
time_t time(time_t *copy) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}
