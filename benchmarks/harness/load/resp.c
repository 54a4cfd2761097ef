// RESP 2, for Quorate, Redis and the PySyncObj node.

#include "load.h"

#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_LENGTH_LINE_BYTES = 32, SCORE_BYTES = 8 };

#define TEN(...) FIVE(__VA_ARGS__), FIVE(__VA_ARGS__)
#define FIVE(...) __VA_ARGS__, __VA_ARGS__, __VA_ARGS__, __VA_ARGS__, __VA_ARGS__

// How the lines of an operation's replies begin. "$" stands for a value of the load's size.
static const char *const *const EXPECTED[OPERATION_COUNT] = {
    [FILL] = (const char *[]){"+OK", NULL},
    [SET] = (const char *[]){"+OK", NULL},
    [GET] = (const char *[]){"$", NULL},
    [SET_EX] = (const char *[]){"+OK", NULL},
    [INCR] = (const char *[]){":", NULL},
    [MULTI] = (const char *[]){"+OK", "+QUEUED", "+QUEUED", "+QUEUED", "+QUEUED", // until EXEC
                               "*4\r", "$", "+OK", ":", ":", NULL},
    [LPUSH ... ZADD] = (const char *[]){":", NULL},
    [LRANGE ... ZRANGE] = (const char *[]){"*100\r", TEN(TEN("$")), NULL},
    [EVALSHA] = (const char *[]){":", NULL},
};

static const char *const GREETED[] = {"+", NULL};

typedef struct {
    bool is_open;
    size_t line; // the next one that is expected
} State;

static void append_argument(Buffer *output, const char *prefix, const char *data, size_t size) {
    char *line = (char *)reserve(output, MAX_LENGTH_LINE_BYTES);
    output->size += snprintf(line, MAX_LENGTH_LINE_BYTES, "$%zu\r\n", strlen(prefix) + size);
    append_text(output, prefix);
    append(output, data, size);
    append_text(output, "\r\n");
}

static void append_get(Buffer *output, const char *key) {
    append_text(output, "*2\r\n$3\r\nGET\r\n");
    append_argument(output, "", key, KEY_BYTES);
}

static void append_set(Buffer *output, const char *key) {
    append_text(output, "*3\r\n$3\r\nSET\r\n");
    append_argument(output, "", key, KEY_BYTES);
    append_argument(output, "", load.value, load.value_bytes);
}

// The reply shows that the server has accepted the connection, which takes long under load.
static void greet(Channel *channel) {
    if (load.password) {
        append_text(&channel->output, "*2\r\n$4\r\nAUTH\r\n");
        append_argument(&channel->output, "", load.password, strlen(load.password));
    } else
        append_text(&channel->output, "*1\r\n$4\r\nPING\r\n");
}

static void request(Channel *channel, const char *key) {
    Buffer *output = &channel->output;
    switch (load.operation) {
    case GET:
        append_get(output, key);
        break;
    case SET_EX:
        append_text(output, "*5\r\n$3\r\nSET\r\n");
        append_argument(output, "expiring:", key, KEY_BYTES);
        append_argument(output, "", load.value, load.value_bytes);
        append_text(output, "$2\r\nEX\r\n$4\r\n1000\r\n");
        break;
    case INCR:
        append_text(output, "*2\r\n$4\r\nINCR\r\n");
        append_argument(output, "count:", key, KEY_BYTES);
        break;
    case MULTI:
        append_text(output, "*1\r\n$5\r\nMULTI\r\n");
        append_get(output, key);
        append_set(output, key);
        append_text(output, "*2\r\n$4\r\nINCR\r\n$5\r\ncount\r\n");
        append_text(output, "*2\r\n$3\r\nDEL\r\n$4\r\nnone\r\n");
        append_text(output, "*1\r\n$4\r\nEXEC\r\n");
        break;
    case LPUSH:
        append_text(output, "*3\r\n$5\r\nLPUSH\r\n$4\r\nlist\r\n");
        append_argument(output, "", load.value, load.value_bytes);
        break;
    case HSET:
        append_text(output, "*4\r\n$4\r\nHSET\r\n$4\r\nhash\r\n");
        append_argument(output, "", key, KEY_BYTES);
        append_argument(output, "", load.value, load.value_bytes);
        break;
    case SADD:
        append_text(output, "*3\r\n$4\r\nSADD\r\n$3\r\nset\r\n");
        append_argument(output, "", key, KEY_BYTES);
        break;
    case ZADD: // the last digits of the member are its score
        append_text(output, "*4\r\n$4\r\nZADD\r\n$4\r\nzset\r\n");
        append_argument(output, "", key + KEY_BYTES - SCORE_BYTES, SCORE_BYTES);
        append_argument(output, "", key, KEY_BYTES);
        break;
    case LRANGE:
        append_text(output, "*4\r\n$6\r\nLRANGE\r\n$6\r\nlisted\r\n$1\r\n0\r\n$2\r\n99\r\n");
        break;
    case ZRANGE:
        append_text(output, "*4\r\n$6\r\nZRANGE\r\n$6\r\nranked\r\n$1\r\n0\r\n$2\r\n99\r\n");
        break;
    case EVALSHA:
        append_text(output, "*6\r\n$7\r\nEVALSHA\r\n");
        append_argument(output, "", load.sha, strlen(load.sha));
        append_text(output, "$1\r\n1\r\n$7\r\nlimiter\r\n$4\r\n1000\r\n$1\r\n5\r\n");
        break;
    default:
        append_set(output, key);
    }
}

static size_t receive(Channel *channel) {
    State *state = channel->state;
    Buffer *input = &channel->input;
    size_t finished = 0;
    for (const char *end; (end = memchr(input->data, '\n', input->size));) {
        const char *const *lines = state->is_open ? EXPECTED[load.operation] : GREETED;
        const char *line = (char *)input->data, *expected = lines[state->line];
        bool has_value = *expected == '$';
        if (strncmp(line, expected, strlen(expected)) != 0 ||
            (has_value && strtoul(line + 1, NULL, 10) != load.value_bytes))
            errx(1, "unexpected reply: %.*s", (int)(end - line), line);
        size_t size = end + 1 - line + (has_value ? load.value_bytes + 2 : 0);
        if (input->size < size)
            break;
        consume(input, size);
        if (!lines[++state->line]) {
            state->is_open = true;
            state->line = 0;
            finished++;
        }
    }
    return finished;
}

const Protocol resp = {"resp", sizeof(State), greet, request, receive, NULL};
