// The load generator for all systems: one thread, one epoll loop. `systems/load.py` runs it.
//
//     load --protocol resp|etcd|zookeeper --server IP:PORT [--server ...]
//          [--operation SET] [--connections 1] [--pipeline 1] [--keys 1] [--value-bytes 64]
//          [--warm-up SECONDS] [--seconds SECONDS] [--operations COUNT] [--in-order]
//          [--ca FILE] [--argument TEXT ...] [--waitaof] [--watchers COUNT] [--pause SECONDS]
//
// Keys are chosen at random, unless --in-order is given. With --ca it uses TLS. With the variable
// LOAD_PASSWORD, RESP connections log in. With --waitaof they send `WAITAOF 1 1 0` behind each
// write.
//
// Each connection sends a pipeline, waits for all its replies, and repeats this until the seconds
// or the operations are used up. The result is JSON, and its first line is printed when the
// measurement begins. After an error the result is incomplete.
//
// For a queue, each connection has a second one, a worker. An operation is one job: the worker asks
// for a job, and the connection adds one. The next job follows when both are finished, so no
// backlog grows, and only jobs that went all the way are counted.
//
// With --watchers there is one connection that writes. An operation lasts until each watcher has
// received the write, and the next one begins after --pause.
//
// For a lock, each connection acquires it, holds it for --pause, releases it, and repeats this. An
// operation is a grant to another connection than the last holder, and its latency counts from the
// release. A grant while the lock is held is an error.
//
// It is in C because it shares the processors with the servers that it measures.

#include "load.h"
#include "options.h"
#include "tls.h"

#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

enum {
    MAX_EVENTS = 1024,
    READ_BYTES = 64 * 1024,
    SILENCE_TIMEOUT_MS = 60000,
    PROMPT_AFTER_MS = 1,
    // Latencies are counted in microseconds, as three digits and a power of ten.
    LATENCY_DIGITS = 1000,
    LATENCY_POWERS = 10,
};

typedef struct Connection {
    Channel channel;
    struct Connection *workers;  // of a producer: the first of `options.workers`
    struct Connection *producer; // of a worker
    size_t busy_workers;
    int socket;
    SSL *tls; // or NULL
    bool is_blocked; // the socket has not taken all output
    size_t unanswered;
    double sent_s;
} Connection;

// The handshakes, the warm-up, the measurement, or the closing of sessions.
static struct {
    double deadline_s;
    size_t limit, sent, answered;
    size_t latencies[LATENCY_POWERS][LATENCY_DIGITS];
} phase;

static struct {
    Connection *holder, *last_holder;
    double granted_s, released_s;
    size_t handovers;
} lock;

static Connection *connections; // the workers follow the others
static int poller, prompter;

static double read_clock_s(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// ------------------------------------------------------------------ a connection

static void watch(Connection *connection, int action) {
    struct epoll_event event = {EPOLLIN | (connection->is_blocked ? EPOLLOUT : 0), {connection}};
    if (epoll_ctl(poller, action, connection->socket, &event) < 0)
        err(1, "epoll_ctl");
}

static int open_socket(const struct sockaddr_in *server) {
    int opened = socket(AF_INET, SOCK_STREAM, 0);
    if (opened < 0 || setsockopt(opened, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) < 0 ||
        connect(opened, (const struct sockaddr *)server, sizeof *server) < 0)
        err(1, "cannot connect to port %d", ntohs(server->sin_port));
    return opened;
}

static void connect_to(Connection *connection, const struct sockaddr_in *server) {
    connection->channel.number = connection - connections;
    connection->channel.state = allocate(1, options.protocol->state_bytes);
    connection->socket = open_socket(server);
    if (options.tls)
        connection->tls = tls_connect(options.tls, connection->socket);
    watch(connection, EPOLL_CTL_ADD);
}

static void flush(Connection *connection) {
    Buffer *output = &connection->channel.output;
    if (!output->size)
        return;
    ssize_t sent =
        connection->tls
            ? tls_send(connection->tls, output->data, output->size)
            : send(connection->socket, output->data, output->size, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent < 0 && errno != EAGAIN)
        err(1, "send");
    if (sent > 0)
        consume(output, sent);
    if (connection->is_blocked != (output->size > 0)) {
        connection->is_blocked = output->size > 0;
        watch(connection, EPOLL_CTL_MOD);
    }
}

// ------------------------------------------------------------------ operations

static void begin_work(Connection *producer, const char *key) {
    producer->busy_workers = options.workers;
    for (size_t index = 0; index < options.workers; index++) {
        Connection *worker = &producer->workers[index];
        worker->unanswered++;
        if (!is_watcher(&worker->channel)) {
            options.protocol->request(&worker->channel, key);
            flush(worker);
        }
    }
}

static void send_pipeline(Connection *connection, double now_s) {
    connection->sent_s = now_s;
    while (connection->unanswered < load.pipeline && phase.sent < phase.limit) {
        size_t number = (options.is_in_order ? phase.sent : (size_t)lrand48()) % options.keys;
        char key[KEY_BYTES + 1] = "key:000000000000";
        for (char *digit = key + KEY_BYTES - 1; number; number /= 10)
            *digit-- += number % 10;
        begin_work(connection, key);
        options.protocol->request(&connection->channel, key);
        connection->unanswered++;
        phase.sent++;
    }
    flush(connection);
}

static void record_latency(double seconds, size_t operations) {
    size_t digits = seconds * 1e6, power = 0;
    for (; digits >= LATENCY_DIGITS; digits /= 10)
        power++;
    phase.latencies[power][digits] += operations;
}

static void take_lock(Connection *connection, double now_s) {
    if (lock.holder)
        errx(1, "two connections hold the lock");
    if (lock.last_holder && lock.last_holder != connection) {
        lock.handovers++;
        record_latency(now_s - lock.released_s, 1);
    }
    lock.holder = lock.last_holder = connection;
    lock.granted_s = now_s;
    connection->channel.holds_lock = true;
}

static void release_lock_if_due(void) {
    double now_s = read_clock_s(CLOCK_MONOTONIC);
    if (now_s < lock.granted_s + options.pause_s)
        return;
    options.protocol->request(&lock.holder->channel, NULL);
    lock.holder->unanswered++;
    flush(lock.holder);
    lock.holder = NULL;
    lock.released_s = now_s;
}

static void finish_operations(Connection *connection, size_t finished) {
    if (connection->channel.is_worker) {
        connection = connection->producer;
        connection->busy_workers--;
    }
    if (connection->workers && (connection->unanswered || connection->busy_workers))
        return;
    double now_s = read_clock_s(CLOCK_MONOTONIC);
    if (load.operation != LOCK) {
        record_latency(now_s - connection->sent_s, finished);
    } else if (phase.limit && !connection->channel.holds_lock) { // a handshake has no limit
        take_lock(connection, now_s);
        return;
    }
    connection->channel.holds_lock = false;
    phase.answered += finished;
    if (!connection->unanswered && now_s < phase.deadline_s)
        send_pipeline(connection, now_s);
}

static void read_replies(Connection *connection) {
    Buffer *input = &connection->channel.input;
    uint8_t *space = reserve(input, READ_BYTES);
    ssize_t size = connection->tls ? tls_receive(connection->tls, space, READ_BYTES)
                                   : recv(connection->socket, space, READ_BYTES, MSG_DONTWAIT);
    if (size < 0 && errno == EAGAIN)
        return;
    if (size < 0)
        err(1, "recv");
    if (size == 0) {
        if (connection->unanswered)
            errx(1, "a server has closed a connection");
        watch(connection, EPOLL_CTL_DEL);
        return;
    }
    do // epoll does not know of the records that OpenSSL has read ahead
        input->size += size;
    while (connection->tls && SSL_has_pending(connection->tls) &&
           (size = tls_receive(connection->tls, reserve(input, READ_BYTES), READ_BYTES)) > 0);
    size_t finished = options.protocol->receive(&connection->channel);
    if (!finished)
        return;
    if (finished > connection->unanswered)
        errx(1, "a server has sent a reply without a request");
    connection->unanswered -= finished;
    finish_operations(connection, finished);
}

// ------------------------------------------------------------------ phases

// Redis asks its replicas for their offsets when a client begins to wait, and they answer before
// they have synced. Their next report comes when another client begins to wait, or after up to a
// second. So once all connections wait in WAITAOF, they would measure that timer. This WAIT stands
// for the other clients of a busy server: it cannot be satisfied, so Redis asks again.
static void prompt_replicas(void) {
    static const char command[] = "WAIT 1000 1\r\n";
    char replies[READ_BYTES];
    if (recv(prompter, replies, sizeof replies, MSG_DONTWAIT) > 0 && *replies == '-')
        errx(1, "the server has refused WAIT");
    if (send(prompter, command, strlen(command), MSG_NOSIGNAL) < 0)
        err(1, "send");
}

static void finish_phase(void) {
    int timeout_ms = load.sends_waitaof ? PROMPT_AFTER_MS : SILENCE_TIMEOUT_MS, silence_ms = 0;
    while (phase.answered < phase.sent) {
        struct epoll_event events[MAX_EVENTS];
        int count = epoll_wait(poller, events, MAX_EVENTS, lock.holder ? 1 : timeout_ms);
        if (count < 0 && errno != EINTR)
            err(1, "epoll_wait");
        silence_ms = count == 0 && !lock.holder ? silence_ms + timeout_ms : 0;
        if (silence_ms >= SILENCE_TIMEOUT_MS)
            errx(1, "no reply for %d ms", SILENCE_TIMEOUT_MS);
        if (count == 0 && load.sends_waitaof)
            prompt_replicas();
        // Reading comes first, since the next request of one watcher would delay no other watcher
        // if they were separate programs.
        for (int index = 0; index < count; index++)
            if (events[index].events & ~EPOLLOUT)
                read_replies(events[index].data.ptr);
        for (int index = 0; index < count; index++)
            flush(events[index].data.ptr);
        if (lock.holder)
            release_lock_if_due();
    }
}

static void send_message(Connection *connection, void (*queue_message)(Channel *)) {
    queue_message(&connection->channel);
    connection->unanswered = 1;
    connection->sent_s = read_clock_s(CLOCK_MONOTONIC);
    flush(connection);
}

// Sends one message on each connection, if the protocol has it, and waits for the replies.
static void exchange(void (*queue_message)(Channel *)) {
    if (!queue_message)
        return;
    memset(&phase, 0, sizeof phase);
    for (; phase.sent < options.connections; phase.sent++) {
        Connection *connection = &connections[phase.sent];
        send_message(connection, queue_message);
        connection->busy_workers = options.workers;
        for (size_t index = 0; index < options.workers; index++)
            send_message(&connection->workers[index], queue_message);
    }
    finish_phase();
}

static void write_for_watchers(size_t limit) {
    while (phase.sent < limit && read_clock_s(CLOCK_MONOTONIC) < phase.deadline_s) {
        usleep(options.pause_s * 1e6);
        phase.limit = phase.sent + 1;
        send_pipeline(connections, read_clock_s(CLOCK_MONOTONIC));
        finish_phase();
    }
}

// Returns the number of operations. Those in progress at the deadline are awaited and counted.
static size_t apply_load(double seconds, size_t limit) {
    memset(&phase, 0, sizeof phase);
    phase.deadline_s = read_clock_s(CLOCK_MONOTONIC) + seconds;
    if (load.operation == WATCH) {
        write_for_watchers(limit);
        return phase.answered;
    }
    memset(&lock, 0, sizeof lock);
    phase.limit = limit;
    for (size_t index = 0; index < options.connections; index++)
        send_pipeline(&connections[index], read_clock_s(CLOCK_MONOTONIC));
    finish_phase();
    return load.operation == LOCK ? lock.handovers : phase.answered;
}

// Prints pairs of microseconds and a count, so that the latencies of several runs can be added.
static void print_latencies(void) {
    const char *separator = "";
    for (size_t power = 0, unit_us = 1; power < LATENCY_POWERS; power++, unit_us *= 10)
        for (size_t digits = 0; digits < LATENCY_DIGITS; digits++)
            if (phase.latencies[power][digits]) {
                printf("%s[%zu, %zu]", separator, digits * unit_us, phase.latencies[power][digits]);
                separator = ", ";
            }
}

static void measure(void) {
    if (options.warm_up_s)
        apply_load(options.warm_up_s, SIZE_MAX);
    puts("{");
    fflush(stdout);
    // In lock step this ends the turn, so that a count can begin while no request is under way.
    epoll_wait(poller, &(struct epoll_event){0}, 1, 1);
    double cpu_before_s = read_clock_s(CLOCK_PROCESS_CPUTIME_ID);
    double began_s = read_clock_s(CLOCK_MONOTONIC);
    size_t operations = apply_load(options.seconds, options.operations);
    double ended_s = read_clock_s(CLOCK_MONOTONIC);
    printf("\"cpu_s\": %f, ", read_clock_s(CLOCK_PROCESS_CPUTIME_ID) - cpu_before_s);
    printf("\"operations\": %zu, ", operations);
    printf("\"began_s\": %f, \"ended_s\": %f, \"latencies_us\": [", began_s, ended_s);
    print_latencies();
    puts("]}");
    fflush(stdout);
}

// ------------------------------------------------------------------ the command

static void connect_all(void) {
    if (load.sends_waitaof)
        prompter = open_socket(&options.servers[0]);
    connections = allocate((1 + options.workers) * options.connections, sizeof *connections);
    Connection *worker = connections + options.connections;
    for (size_t index = 0; index < options.connections; index++) {
        Connection *connection = &connections[index];
        connect_to(connection, &options.servers[index % options.server_count]);
        connection->workers = options.workers ? worker : NULL;
        for (size_t number = 0; number < options.workers; number++, worker++) {
            worker->producer = connection;
            worker->channel.is_worker = true;
            connect_to(worker, &options.servers[(index + number) % options.server_count]);
        }
    }
}

int main(int count, char **arguments) {
    parse_options(count, arguments);
    load.value = memset(allocate(1, load.value_bytes), 'x', load.value_bytes);
    load.password = getenv("LOAD_PASSWORD");
    srand48(read_clock_s(CLOCK_MONOTONIC) * 1e3); // or short runs would all use the same few keys
    poller = epoll_create1(0);
    connect_all();
    exchange(options.protocol->open);
    measure();
    exchange(options.protocol->close);
}
