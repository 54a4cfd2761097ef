// The command line, which the head of main.c describes.
#pragma once

#include "load.h"
#include "tls.h"

#include <arpa/inet.h>

enum { MAX_SERVERS = 16 };

typedef struct {
    const Protocol *protocol;
    SSL_CTX *tls;
    struct sockaddr_in servers[MAX_SERVERS];
    size_t server_count, connections, keys, operations;
    size_t workers; // of each connection
    double warm_up_s, seconds, pause_s;
    bool is_in_order;
} Options;

extern Options options;

// Fills `options` and `load`, or ends the program.
void parse_options(int count, char **arguments);
