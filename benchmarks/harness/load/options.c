// Parses the command line.

#include "options.h"

#include <err.h>
#include <getopt.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_CONNECTIONS = 100000 };

Load load = {.operation = SET, .pipeline = 1, .value_bytes = 64};
Options options = {.connections = 1, .keys = 1, .operations = SIZE_MAX, .seconds = INFINITY};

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
        "watch", "lock", "PUBLISH",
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

void parse_options(int count, char **arguments) {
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
        {"watchers", required_argument, NULL, 'r'},
        {"pause", required_argument, NULL, 'u'},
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
        case 'r': options.workers = parse_number(optarg, 0, MAX_CONNECTIONS); break;
        case 'u': options.pause_s = parse_number(optarg, 0, INT32_MAX); break;
        case 'a': options.tls = tls_trust(optarg); break;
        default: exit(2);
        }
    if (!options.protocol || !options.server_count)
        errx(2, "--protocol and --server are required");
    if (isinf(options.seconds) && options.operations == SIZE_MAX)
        errx(2, "--seconds or --operations is required");
    if ((load.operation == WATCH) != (options.workers > 0))
        errx(2, "--operation watch and --watchers belong together");
    if (load.operation == WATCH && options.connections > 1)
        errx(2, "watchers have one writer, so they take no --connections");
    if (load.operation == LIST_QUEUE || load.operation == STREAM_QUEUE)
        options.workers = 1;
    if ((options.workers || load.operation == LOCK) && load.pipeline > 1)
        errx(2, "queues, watchers and locks take no --pipeline");
}
