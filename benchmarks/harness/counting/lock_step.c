// A library for LD_PRELOAD, which lets a process run only in its turn, on a virtual clock.
//
// A turn ends when the process would sleep in `epoll_wait`. The process then sends a byte to the
// socket that LOCK_STEP_SOCKET names, and waits for its next turn. lock_step.py is the other end.

#define _GNU_SOURCE
#include <err.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

// The kernel compares the deadlines of locks with its own clocks. These are years ahead of them, so
// that a thread waits for the interpreter's lock until it is released, however long that takes.
static const int64_t MONOTONIC_START_S = 100000000, WALL_START_S = 2500000000;
// Each reading advances the clock, so that a loop that waits for the clock ends.
static const int64_t READING_NS = 100, SECOND_NS = 1000000000, MILLISECOND_NS = 1000000;

enum { RUN, BEGIN_COUNT, END_COUNT, WRITE_COUNT };

typedef struct {
    int64_t now_ns, order;
} Turn;

static _Atomic int64_t now_ns;

// A process that starts later must not take its first turn for a jump of the clock.
__attribute__((constructor)) static void set_clock(void) {
    now_ns = atoll(getenv("LOCK_STEP_NOW_NS"));
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_MONOTONIC_COARSE && clock != CLOCK_REALTIME)
        return syscall(SYS_clock_gettime, clock, time);
    int64_t reading_ns = now_ns += READING_NS;
    time->tv_sec = reading_ns / SECOND_NS;
    time->tv_sec += clock == CLOCK_REALTIME ? WALL_START_S : MONOTONIC_START_S;
    time->tv_nsec = reading_ns % SECOND_NS;
    return 0;
}

static int connect_to_scheduler(void) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    strncpy(address.sun_path, getenv("LOCK_STEP_SOCKET"), sizeof address.sun_path - 1);
    int scheduler = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    if (scheduler < 0 || connect(scheduler, (struct sockaddr *)&address, sizeof address) < 0)
        err(1, "cannot connect to %s", address.sun_path);
    return scheduler;
}

static void wait_for_turn(void) {
    static int scheduler = -1;
    if (scheduler < 0)
        scheduler = connect_to_scheduler();
    Turn turn;
    do {
        if (send(scheduler, "", 1, MSG_NOSIGNAL) < 0 || recv(scheduler, &turn, sizeof turn, 0) <= 0)
            _exit(1); // the measurement is over
        if (turn.order == BEGIN_COUNT) {
            CALLGRIND_START_INSTRUMENTATION;
            CALLGRIND_ZERO_STATS;
        } else if (turn.order == END_COUNT) {
            CALLGRIND_DUMP_STATS;
            CALLGRIND_STOP_INSTRUMENTATION;
        } else if (turn.order == WRITE_COUNT) {
            CALLGRIND_DUMP_STATS;
        }
    } while (turn.order != RUN);
    if (now_ns < turn.now_ns)
        now_ns = turn.now_ns;
}

int epoll_pwait(int poller, struct epoll_event *events, int capacity, int timeout_ms,
                const sigset_t *signals) {
    int64_t deadline_ns = timeout_ms < 0 ? INT64_MAX : now_ns + timeout_ms * MILLISECOND_NS;
    int count;
    while (!(count = syscall(SYS_epoll_pwait, poller, events, capacity, 0, signals, NSIG / 8)) &&
           now_ns < deadline_ns)
        wait_for_turn();
    return count;
}

int epoll_wait(int poller, struct epoll_event *events, int capacity, int timeout_ms) {
    return epoll_pwait(poller, events, capacity, timeout_ms, NULL);
}
