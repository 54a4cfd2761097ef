// ZooKeeper's protocol: see zookeeper.jute and ZooDefs.OpCode in its source.

#include "load.h"

#include <err.h>

enum { CREATE = 1, GET_DATA = 4, SET_DATA = 5, SYNC = 9, CLOSE_SESSION = -11 };
enum { ALL_RIGHTS = 31, ANY_VERSION = -1, SESSION_TIMEOUT_MS = 30000, PASSWORD_BYTES = 16 };
// Offsets in replies, behind the length.
enum { TIMEOUT_AT = 4, ERROR_AT = 12, BODY_AT = 16 };

typedef struct {
    bool has_session, is_closing;
    uint32_t requests, replies; // the xid of the last one
} State;

static Buffer message; // the request that is being built

static void add_int(int32_t number) {
    append_big_endian(&message, number, 4);
}

static void add_bytes(const char *data, size_t size) {
    add_int(size);
    append(&message, data, size);
}

static void begin_request(State *state, int32_t type, const char *key) {
    add_int(++state->requests);
    add_int(type);
    if (key) {
        add_int(1 + KEY_BYTES);
        append_text(&message, "/");
        append_text(&message, key);
    }
}

static void queue_message(Channel *channel) {
    append_big_endian(&channel->output, message.size, 4);
    append(&channel->output, message.data, message.size);
    consume(&message, message.size);
}

static void open_session(Channel *channel) {
    add_int(0);                        // protocol version
    append_big_endian(&message, 0, 8); // last transaction seen
    add_int(SESSION_TIMEOUT_MS);
    append_big_endian(&message, 0, 8); // a new session
    add_bytes((char[PASSWORD_BYTES]){0}, PASSWORD_BYTES);
    append_big_endian(&message, false, 1); // read-only
    queue_message(channel);
}

// A session that stayed open would expire during a later measurement, which costs a write.
static void close_session(Channel *channel) {
    State *state = channel->state;
    state->is_closing = true;
    begin_request(state, CLOSE_SESSION, NULL);
    queue_message(channel);
}

static void request(Channel *channel, const char *key) {
    switch (load.operation) {
    case FILL:
        begin_request(channel->state, CREATE, key);
        add_bytes(load.value, load.value_bytes);
        add_int(1); // entries of the access list
        add_int(ALL_RIGHTS);
        add_bytes("world", 5);
        add_bytes("anyone", 6);
        add_int(0); // flags
        break;
    case SET:
        begin_request(channel->state, SET_DATA, key);
        add_bytes(load.value, load.value_bytes);
        add_int(ANY_VERSION);
        break;
    case GET:
        // Without `sync`, a read may return an old value. Both requests go in one packet.
        begin_request(channel->state, SYNC, key);
        queue_message(channel);
        begin_request(channel->state, GET_DATA, key);
        append_big_endian(&message, false, 1); // watch
        break;
    default:
        errx(2, "this operation is not available for ZooKeeper");
    }
    queue_message(channel);
}

// Checks a reply, and returns whether it finishes an operation.
static bool accept_reply(State *state, const uint8_t *reply, size_t size) {
    if (size < BODY_AT)
        errx(1, "ZooKeeper's reply is too short");
    if (!state->has_session) {
        if (read_big_endian(reply + TIMEOUT_AT, 4) == 0)
            errx(1, "ZooKeeper refuses a session");
        state->has_session = true;
        return true;
    }
    int32_t error = read_big_endian(reply + ERROR_AT, 4);
    if (error)
        errx(1, "ZooKeeper reports error %d", error);
    if (read_big_endian(reply, 4) != ++state->replies)
        errx(1, "ZooKeeper's replies are out of order");
    if (load.operation != GET || state->is_closing)
        return true;
    if (state->replies % 2)
        return false; // the reply to `sync`
    if (size < BODY_AT + 4 || read_big_endian(reply + BODY_AT, 4) != load.value_bytes)
        errx(1, "ZooKeeper's reply lacks the value");
    return true;
}

static size_t receive(Channel *channel) {
    Buffer *input = &channel->input;
    size_t finished = 0;
    while (input->size >= 4) {
        size_t size = read_big_endian(input->data, 4);
        if (input->size < 4 + size)
            break;
        finished += accept_reply(channel->state, input->data + 4, size);
        consume(input, 4 + size);
    }
    return finished;
}

const Protocol zookeeper = {
    "zookeeper", sizeof(State), open_session, request, receive, close_session,
};
