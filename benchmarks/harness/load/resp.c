// RESP 2, for Quorate, Redis and the PySyncObj node.

#include "load.h"

#include <err.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_DIGITS = 20, MAX_ID_BYTES = 2 * MAX_DIGITS + 1, SCORE_BYTES = 8 };

// Commands that are sent together, and their replies.
//
// A word of a command may contain one of these:
//   %k  the key       %n  the number in the key      %a  the next --argument
//   %v  the value     %r  a random number            %i  the last id received, or else %a
//   %p  the password  %c  the connection's number
//
// A line of a reply has to begin with the given text, or to be:
//   %v  a string of the value's size     %i  an id     %+  a positive integer
//   %w  `held`, or `waiting` if GRANT follows
// Behind `~`, the text is that of the next line that is not skipped.
typedef struct Step {
    const char *const *commands, *const *replies;
    bool is_read;
    const struct Step *next;   // follows the replies, as a part of the same operation
    const struct Step *worker; // is sent on the worker's connection
} Step;

#pragma GCC diagnostic ignored "-Wmissing-field-initializers"
#define LIST(...) (const char *const[]){__VA_ARGS__, NULL}
#define TEN(...) FIVE(__VA_ARGS__), FIVE(__VA_ARGS__)
#define FIVE(...) __VA_ARGS__, __VA_ARGS__, __VA_ARGS__, __VA_ARGS__, __VA_ARGS__
#define STRING "$", ""
#define FIELD STRING, STRING
#define FOUR_QUEUED "+OK", "+QUEUED", "+QUEUED", "+QUEUED", "+QUEUED", "*4\r"

static const Step POP = {
    .commands = LIST("BRPOP queue 0"),
    .replies = LIST("*2\r", "$5\r", "queue\r", "%v"),
};
static const Step ACKNOWLEDGE = {LIST("XACK stream workers %i"), LIST(":1\r")};
static const Step READ_GROUP = {
    .commands = LIST("XREADGROUP GROUP workers worker:%c COUNT 1 BLOCK 0 STREAMS stream >"),
    .replies = LIST("*1\r", "*2\r", "$6\r", "stream\r", "*1\r", "*2\r", "$", "%i", //
                    "*2\r", "$3\r", "job\r", "%v"),
    .next = &ACKNOWLEDGE,
};

static const Step READ_FEED = {
    .commands = LIST("XREAD BLOCK 0 STREAMS quorate:feed:watched: %i"),
    .replies = LIST("*1\r", "*2\r", STRING, "*1\r", "*2\r", "$", "%i", "*12\r", //
                    FIELD, FIELD, FIELD, FIELD, FIELD, STRING, "%v"),
};

// The protocol of docs/develop/locks.md. With RESP 3, one connection takes replies and grants.
#define LOCK_SCRIPT \
    "EVALSHA %a 4 quorate:lock:load:holders quorate:lock:load:queue quorate:lock:load:leases " \
    "quorate:locks "
static const Step SUBSCRIBE = {LIST("HELLO 3", "SUBSCRIBE quorate:grants:%c"), LIST("~>3", "~:1")};
static const Step GRANT = {.replies = LIST(">3\r", STRING, STRING, STRING)};
static const Step RELEASE = {LIST(LOCK_SCRIPT "release %c:1"), LIST(":1\r")};

static const Step STEPS[OPERATION_COUNT] = {
    [FILL] = {LIST("SET %k %v"), LIST("+OK")},
    [SET] = {LIST("SET %k %v"), LIST("+OK")},
    [GET] = {LIST("GET %k"), LIST("%v"), .is_read = true},
    [SET_EX] = {LIST("SET expiring:%k %v EX 1000"), LIST("+OK")},
    [INCR] = {LIST("INCR count:%k"), LIST("%+")},
    [MULTI] = {LIST("MULTI", "GET %k", "SET %k %v", "INCR count", "DEL none", "EXEC"),
               LIST(FOUR_QUEUED, "%v", "+OK", "%+", ":0\r")},
    [LPUSH] = {LIST("LPUSH list %v"), LIST("%+")},
    [HSET] = {LIST("HSET hash %k %v"), LIST(":")},
    [SADD] = {LIST("SADD set %k"), LIST(":")},
    [ZADD] = {LIST("ZADD zset %n %k"), LIST(":")},
    [LRANGE] = {LIST("LRANGE listed 0 99"), LIST("*100\r", TEN(TEN("%v"))), .is_read = true},
    [ZRANGE] = {LIST("ZRANGE ranked 0 99"), LIST("*100\r", TEN(TEN("%v"))), .is_read = true},
    [UPDATE_USER] = {LIST("MULTI", "HSET user:%k name %v", "INCR count:%k", "ZADD ranking %r %k",
                          "EXPIRE user:%k 1000", "EXEC"),
                     LIST(FOUR_QUEUED, ":", "%+", ":", ":1\r")},
    [TOKEN_BUCKET] = {LIST("EVALSHA %a 1 bucket:%k 1000 5"), LIST(":")},
    [JOB_SCRIPT] = {LIST("EVALSHA %a 2 job:%k jobs %a"), LIST("%+")},
    [LIST_QUEUE] = {LIST("LPUSH queue %v"), LIST("%+"), .worker = &POP},
    [STREAM_QUEUE] = {LIST("XADD stream MAXLEN ~ 1000 * job %v"), LIST("$", "%i"),
                      .worker = &READ_GROUP},
    [WATCH] = {LIST("SET watched:%k %v"), LIST("+OK")},
    [LOCK] = {LIST(LOCK_SCRIPT "acquire %c:1 600000 1"), LIST("*3\r", "$", "%w", STRING, ":")},
    [PUBLISH] = {LIST("PUBLISH %a %v"), LIST("%+")}, // fails without a subscriber
};

// The reply shows that the server has accepted the connection, which takes long under load.
static const Step PING = {LIST("PING"), LIST("+"), .is_read = true};
static const Step AUTH = {LIST("AUTH %p"), LIST("+OK"), .is_read = true};
static const Step WAITAOF = {LIST("WAITAOF 1 1 0"), LIST("*2\r", ":1\r", "%+")};

typedef struct {
    const Step *step;
    const char *const *expected; // the next line, or NULL between two steps
    bool is_syncing;             // `expected` belongs to WAITAOF
    bool awaits_grant;
    char id[MAX_ID_BYTES + 1];
} State;

// ------------------------------------------------------------------ requests

typedef struct {
    const char *data;
    size_t size;
} Text;

static Text text_of(const char *string) {
    return (Text){string, strlen(string)};
}

static Text format_number(size_t number, char digits[MAX_DIGITS]) {
    char *first = digits + MAX_DIGITS;
    do
        *--first = '0' + number % 10;
    while (number /= 10);
    return (Text){first, digits + MAX_DIGITS - first};
}

static void append_length(Buffer *output, const char *type, size_t length) {
    Text digits = format_number(length, (char[MAX_DIGITS]){0});
    append(output, type, 1);
    append(output, digits.data, digits.size);
    append(output, "\r\n", 2);
}

static const char *argument_of(const char *command, size_t index) {
    if (index >= load.argument_count)
        errx(2, "`%s` needs another --argument", command);
    return load.arguments[index];
}

static void append_command(Channel *channel, const char *command, const char *key) {
    const char *id = ((State *)channel->state)->id;
    Buffer *output = &channel->output;
    size_t words = 1, arguments = 0;
    for (const char *space = command; (space = strchr(space, ' ')); space++)
        words++;
    append_length(output, "*", words);
    for (const char *word = command; words--; word += strcspn(word, " ") + 1) {
        size_t fixed = strcspn(word, " %");
        char digits[MAX_DIGITS];
        Text rest = {0};
        switch (word[fixed] == '%' ? word[fixed + 1] : 0) {
        case 'k': rest = (Text){key, KEY_BYTES}; break;
        case 'n': rest = (Text){key + KEY_BYTES - SCORE_BYTES, SCORE_BYTES}; break;
        case 'v': rest = (Text){load.value, load.value_bytes}; break;
        case 'r': rest = format_number(lrand48(), digits); break;
        case 'c': rest = format_number(channel->number, digits); break;
        case 'i': rest = text_of(*id ? id : argument_of(command, arguments++)); break;
        case 'p': rest = text_of(load.password); break;
        case 'a': rest = text_of(argument_of(command, arguments++));
        }
        const char *end = word + fixed + (word[fixed] == '%' ? 2 : 0);
        size_t end_size = strcspn(end, " ");
        append_length(output, "$", fixed + rest.size + end_size);
        append(output, word, fixed);
        append(output, rest.data, rest.size);
        append(output, end, end_size);
        append(output, "\r\n", 2);
    }
}

static bool needs_waitaof(const Step *step) {
    return load.sends_waitaof && !step->is_read;
}

static void send_step(Channel *channel, const Step *step, const char *key) {
    ((State *)channel->state)->step = step;
    for (const char *const *command = step->commands; *command; command++)
        append_command(channel, *command, key);
    if (needs_waitaof(step))
        append_command(channel, *WAITAOF.commands, key);
}

static void greet(Channel *channel) {
    send_step(channel, load.operation == LOCK ? &SUBSCRIBE : load.password ? &AUTH : &PING, NULL);
}

static void request(Channel *channel, const char *key) {
    const Step *step = channel->holds_lock ? &RELEASE : &STEPS[load.operation];
    send_step(channel, channel->is_worker ? step->worker : step, key);
}

// ------------------------------------------------------------------ replies

static bool begins_with(const char *line, const char *text) {
    return strncmp(line, text, strlen(text)) == 0;
}

// Checks a line, and returns the size of its part of the reply.
static size_t check_line(State *state, const char *line, size_t size) {
    const char *expected = *state->expected;
    switch (*expected == '%' ? expected[1] : 0) {
    case 'v':
        if (*line == '$' && strtoul(line + 1, NULL, 10) == load.value_bytes)
            return size + load.value_bytes + 2;
        break;
    case '+':
        if (*line == ':' && '1' <= line[1] && line[1] <= '9')
            return size;
        break;
    case 'i':
        if (size > 2 && size - 2 <= MAX_ID_BYTES && strspn(line, "0123456789-") == size - 2) {
            memcpy(state->id, line, size - 2);
            state->id[size - 2] = '\0';
            return size;
        }
        break;
    case 'w':
        state->awaits_grant = begins_with(line, "waiting\r");
        if (state->awaits_grant || begins_with(line, "held\r"))
            return size;
        break;
    default:
        if (*expected == '~' ? *line != '-' : begins_with(line, expected))
            return size;
    }
    errx(1, "unexpected reply: %.*s", (int)size - 1, line);
}

static size_t receive(Channel *channel) {
    State *state = channel->state;
    Buffer *input = &channel->input;
    size_t finished = 0;
    for (const uint8_t *end; (end = memchr(input->data, '\n', input->size));) {
        if (!state->expected)
            state->expected = state->step->replies;
        size_t size = check_line(state, (char *)input->data, end + 1 - input->data);
        if (input->size < size)
            break;
        bool is_skipped =
            **state->expected == '~' && !begins_with((char *)input->data, *state->expected + 1);
        consume(input, size);
        if (is_skipped || *++state->expected)
            continue;
        state->is_syncing = !state->is_syncing && needs_waitaof(state->step);
        state->expected = state->is_syncing ? WAITAOF.replies : NULL;
        if (state->is_syncing)
            continue;
        if (state->awaits_grant)
            state->step = &GRANT;
        else if (state->step->next)
            send_step(channel, state->step->next, NULL);
        else
            finished++;
        state->awaits_grant = false;
        if (is_watcher(channel))
            send_step(channel, &READ_FEED, NULL);
    }
    return finished;
}

const Protocol resp = {"resp", sizeof(State), greet, request, receive, NULL};
