// Delays every fsync of this process and of its future children. slow_disk.py loads this library.
//
// A seccomp filter makes the kernel hold each such call until a thread here lets it continue. Unlike
// LD_PRELOAD, that also covers programs that make their own system calls, as etcd's Go runtime does.

#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// More concurrent fsyncs than this wait longer.
enum { MAX_HELD_CALLS = 32, US_PER_S = 1000000 };

static int listener;
static struct timespec delay;
// Only one thread waits for the next call, because the kernel would wake all that wait.
static pthread_mutex_t receiving = PTHREAD_MUTEX_INITIALIZER;

static void *hold_calls(void *unused) {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, NULL);
    prctl(PR_SET_TIMERSLACK, 1); // by default, a sleep may take 50 µs longer
    for (;;) {
        struct seccomp_notif call = {0};
        pthread_mutex_lock(&receiving);
        int failed = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call);
        pthread_mutex_unlock(&receiving);
        if (failed)
            continue; // the caller was killed or interrupted
        nanosleep(&delay, NULL);
        struct seccomp_notif_resp go_on = {call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &go_on);
    }
    return unused;
}

// Returns 0, or an error number.
int delay_fsyncs(long delay_us) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    // With the second flag, a signal does not restart the delay. Go sends many signals.
    int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
        (listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter)) < 0)
        return errno;
    delay = (struct timespec){delay_us / US_PER_S, delay_us % US_PER_S * 1000};
    int error = 0;
    pthread_t thread;
    for (int count = 0; count < MAX_HELD_CALLS && !error; count++)
        error = pthread_create(&thread, NULL, hold_calls, NULL);
    return error;
}
