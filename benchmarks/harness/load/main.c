// The load generator for all systems: one thread, one epoll loop. `systems/load.py` runs it.
//
//     load --protocol resp|etcd|zookeeper --server IP:PORT [--server ...]
//          [--operation SET] [--connections 1] [--pipeline 1] [--keys 1] [--value-bytes 64]
//          [--warm-up SECONDS] [--seconds SECONDS] [--operations COUNT] [--in-order]
//          [--ca FILE] [--argument TEXT ...] [--waitaof]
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
// It is in C because it shares the processors with the servers that it measures.

#include "load.h"
#include "tls.h"

#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <getopt.h>
#include <math.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>

enum {
    MAX_SERVERS = 16,
    MAX_CONNECTIONS = 100000,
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
    struct Connection *partner; // the worker of a producer, the producer of a worker, or NULL
    int socket;
    SSL *tls; // or NULL
    bool is_blocked; // the socket has not taken all output
    size_t unanswered;
    double sent_s;
} Connection;

Load load = {.operation = SET, .pipeline = 1, .value_bytes = 64};

static struct {
    const Protocol *protocol;
    SSL_CTX *tls;
    struct sockaddr_in servers[MAX_SERVERS];
    size_t server_count, connections, keys, operations;
    double warm_up_s, seconds;
    bool is_in_order;
} options = {.connections = 1, .keys = 1, .operations = SIZE_MAX, .seconds = INFINITY};

// The handshakes, the warm-up, the measurement, or the closing of sessions.
static struct {
    double deadline_s;
    size_t limit, sent, answered;
    size_t latencies[LATENCY_POWERS][LATENCY_DIGITS];
} phase;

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

static void send_pipeline(Connection *connection, double now_s) {
    Connection *worker = connection->partner;
    connection->sent_s = now_s;
    while (connection->unanswered < load.pipeline && phase.sent < phase.limit) {
        size_t number = (options.is_in_order ? phase.sent : (size_t)lrand48()) % options.keys;
        char key[KEY_BYTES + 1] = "key:000000000000";
        for (char *digit = key + KEY_BYTES - 1; number; number /= 10)
            *digit-- += number % 10;
        if (worker) {
            options.protocol->request(&worker->channel, key);
            worker->unanswered++;
            flush(worker);
        }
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
    if (connection->partner && connection->partner->unanswered)
        return;
    if (connection->channel.is_worker)
        connection = connection->partner;
    double now_s = read_clock_s(CLOCK_MONOTONIC);
    record_latency(now_s - connection->sent_s, finished);
    phase.answered += finished;
    if (!connection->unanswered && now_s < phase.deadline_s)
        send_pipeline(connection, now_s);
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
        int count = epoll_wait(poller, events, MAX_EVENTS, timeout_ms);
        if (count < 0 && errno != EINTR)
            err(1, "epoll_wait");
        silence_ms = count == 0 ? silence_ms + timeout_ms : 0;
        if (silence_ms >= SILENCE_TIMEOUT_MS)
            errx(1, "no reply for %d ms", SILENCE_TIMEOUT_MS);
        if (count == 0)
            prompt_replicas();
        for (int index = 0; index < count; index++) {
            if (events[index].events & ~EPOLLOUT)
                read_replies(events[index].data.ptr);
            flush(events[index].data.ptr);
        }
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
        if (connection->partner)
            send_message(connection->partner, queue_message);
    }
    finish_phase();
}

// Returns the number of operations. Those in progress at the deadline are awaited and counted.
static size_t apply_load(double seconds, size_t limit) {
    memset(&phase, 0, sizeof phase);
    phase.deadline_s = read_clock_s(CLOCK_MONOTONIC) + seconds;
    phase.limit = limit;
    for (size_t index = 0; index < options.connections; index++)
        send_pipeline(&connections[index], read_clock_s(CLOCK_MONOTONIC));
    finish_phase();
    return phase.answered;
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
    size_t warm_up = options.warm_up_s ? apply_load(options.warm_up_s, SIZE_MAX) : 0;
    printf("{\"warm_up_operations\": %zu,\n", warm_up);
    fflush(stdout);
    double cpu_before_s = read_clock_s(CLOCK_PROCESS_CPUTIME_ID);
    double began_s = read_clock_s(CLOCK_MONOTONIC);
    size_t operations = apply_load(options.seconds, options.operations);
    double ended_s = read_clock_s(CLOCK_MONOTONIC);
    printf("\"cpu_s\": %f, ", read_clock_s(CLOCK_PROCESS_CPUTIME_ID) - cpu_before_s);
    printf("\"operations\": %zu, ", operations);
    printf("\"began_s\": %f, \"ended_s\": %f, \"latencies_us\": [", began_s, ended_s);
    print_latencies();
    puts("]}");
}

// ------------------------------------------------------------------ the command

static double parse_number(const char *text, double least, double most) {
    char *end;
    double number = strtod(text, &end);
    if (*end || !(least <= number && number <= most))
        errx(2, "%s is not a number from %.0f to %.0f", text, least, most);
    return number;
}

static const Protocol *parse_protocol(const char *name) {
    const Protocol *protocols[] = {&resp, &etcd, &zookeeper, NULL};
    for (const Protocol **protocol = protocols; *protocol; protocol++)
        if (strcmp(name, (*protocol)->name) == 0)
            return *protocol;
    errx(2, "there is no protocol %s", name);
}

static Operation parse_operation(const char *name) {
    const char *names[OPERATION_COUNT] = {
        "FILL", "SET", "GET", "SET EX", "INCR", "MULTI",
        "LPUSH", "HSET", "SADD", "ZADD", "LRANGE", "ZRANGE",
        "update user", "token bucket", "job script", "list queue", "stream queue",
    };
    for (Operation operation = 0; operation < OPERATION_COUNT; operation++)
        if (strcmp(name, names[operation]) == 0)
            return operation;
    errx(2, "there is no operation %s", name);
}

static void add_server(char *address) {
    if (options.server_count == MAX_SERVERS)
        errx(2, "more than %d servers", MAX_SERVERS);
    struct sockaddr_in *server = &options.servers[options.server_count++];
    char *host = strsep(&address, ":");
    if (!address || inet_pton(AF_INET, host, &server->sin_addr) != 1)
        errx(2, "--server takes IP:PORT");
    server->sin_family = AF_INET;
    server->sin_port = htons(parse_number(address, 1, UINT16_MAX));
}

static void add_argument(const char *text) {
    if (load.argument_count == MAX_ARGUMENTS)
        errx(2, "more than %d arguments", MAX_ARGUMENTS);
    load.arguments[load.argument_count++] = text;
}

static bool has_workers(void) {
    return load.operation == LIST_QUEUE || load.operation == STREAM_QUEUE;
}

static void parse_options(int count, char **arguments) {
    const struct option known[] = {
        {"protocol", required_argument, NULL, 'p'},
        {"server", required_argument, NULL, 's'},
        {"operation", required_argument, NULL, 'o'},
        {"connections", required_argument, NULL, 'c'},
        {"pipeline", required_argument, NULL, 'P'},
        {"keys", required_argument, NULL, 'k'},
        {"value-bytes", required_argument, NULL, 'v'},
        {"warm-up", required_argument, NULL, 'w'},
        {"seconds", required_argument, NULL, 't'},
        {"operations", required_argument, NULL, 'n'},
        {"ca", required_argument, NULL, 'a'},
        {"argument", required_argument, NULL, 'A'},
        {"in-order", no_argument, NULL, 'i'},
        {"waitaof", no_argument, NULL, 'W'},
        {0},
    };
    for (int option; (option = getopt_long(count, arguments, "", known, NULL)) != -1;)
        switch (option) {
        case 'p': options.protocol = parse_protocol(optarg); break;
        case 's': add_server(optarg); break;
        case 'o': load.operation = parse_operation(optarg); break;
        case 'c': options.connections = parse_number(optarg, 1, MAX_CONNECTIONS); break;
        case 'P': load.pipeline = parse_number(optarg, 1, MAX_PIPELINE); break;
        case 'k': options.keys = parse_number(optarg, 1, INT32_MAX); break;
        case 'v': load.value_bytes = parse_number(optarg, 1, MAX_VALUE_BYTES); break;
        case 'A': add_argument(optarg); break;
        case 'i': options.is_in_order = true; break;
        case 'W': load.sends_waitaof = true; break;
        case 'w': options.warm_up_s = parse_number(optarg, 0, INT32_MAX); break;
        case 't': options.seconds = parse_number(optarg, 0, INT32_MAX); break;
        case 'n': options.operations = parse_number(optarg, 1, INT32_MAX); break;
        case 'a': options.tls = tls_trust(optarg); break;
        default: exit(2);
        }
    if (!options.protocol || !options.server_count)
        errx(2, "--protocol and --server are required");
    if (isinf(options.seconds) && options.operations == SIZE_MAX)
        errx(2, "--seconds or --operations is required");
    if (has_workers() && load.pipeline > 1)
        errx(2, "a queue takes no --pipeline");
}

static void connect_all(void) {
    if (load.sends_waitaof)
        prompter = open_socket(&options.servers[0]);
    connections = allocate(2 * options.connections, sizeof *connections);
    for (size_t index = 0; index < options.connections; index++) {
        Connection *connection = &connections[index], *worker = connection + options.connections;
        const struct sockaddr_in *server = &options.servers[index % options.server_count];
        connect_to(connection, server);
        if (has_workers()) {
            connection->partner = worker;
            worker->partner = connection;
            worker->channel.is_worker = true;
            connect_to(worker, server);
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
