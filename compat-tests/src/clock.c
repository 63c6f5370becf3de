/* A machine's clock that is set wrong: whoever loads this sees the time of day $CLOCK_OFFSET_S seconds off. What measures durations is right. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long offset_s;

[[gnu::constructor]] static void read_offset() {
    const char *text = getenv("CLOCK_OFFSET_S");
    offset_s = text ? atol(text) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && clock == CLOCK_REALTIME) now->tv_sec += offset_s;
    return failed;
}

/* OpenSSL asks in this way. */
time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}
