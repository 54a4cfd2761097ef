// etcd's services (rpc.proto and v3lock.proto in its source): protobuf in gRPC over HTTP/2
// (RFC 9113). Each operation is a stream, and the streams of a pipeline run concurrently.

#include "load.h"

#include <err.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Frame types, flags and settings: RFC 9113 §6
enum { DATA, HEADERS, RST_STREAM = 3, SETTINGS, PING = 6, GOAWAY, WINDOW_UPDATE };
enum { END_STREAM = 1, ACK = 1, END_HEADERS = 4 };
enum { INITIAL_WINDOW_SIZE = 4, SETTING_BYTES = 6 };
enum { FRAME_HEADER_BYTES = 9, MAX_FRAME_BYTES = 16384 };
enum { DEFAULT_WINDOW = 65535, RECEIVE_WINDOW = 1 << 30 };
// Header compression: RFC 7541 §6 and appendix A
enum { INDEXED = 0x80, ADD_TO_TABLE = 0x40, METHOD_POST = 3, SCHEME_HTTP = 6, NEWEST_ENTRY = 62 };
// Numbers of protobuf fields
enum { KEY = 1, VALUE = 2, TXN_SUCCESS = 2, REQUEST_RANGE = 1, REQUEST_PUT, REQUEST_DELETE };
enum { CREATE_REQUEST = 1, RANGE_END = 2, LEASE_TTL = 1, LEASE_ID = 2, LOCK_NAME = 1 };
enum { VARINT, LENGTH_DELIMITED = 2, GRPC_PREFIX_BYTES = 5 };
enum { MAX_HEADERS = 8, LEASE_S = 600 };

typedef struct {
    uint32_t id;
    int64_t credit; // its window for sending, less the initial window
    Buffer unsent, reply;
} Stream;

typedef struct {
    Stream *streams; // one for each place in the pipeline
    uint32_t requests;
    int64_t window, initial_stream_window; // for sending
    size_t received_bytes;                 // since the last WINDOW_UPDATE
    Buffer ping_replies;
    const char *table[MAX_HEADERS]; // the header values in the server's table, oldest first
    size_t table_size;
    uint64_t lease;
    bool is_watching; // etcd has confirmed the watch
} State;

typedef struct {
    size_t size;
    uint8_t type, flags;
    uint32_t stream;
    const uint8_t *payload;
} Frame;

static void move_all(Buffer *target, Buffer *source) {
    append(target, source->data, source->size);
    consume(source, source->size);
}

// ------------------------------------------------------------------ protobuf and gRPC

static void append_number(Buffer *message, int field, int type, uint64_t number) {
    append_big_endian(message, field << 3 | type, 1);
    for (; number >= 0x80; number >>= 7)
        append_big_endian(message, number | 0x80, 1);
    append_big_endian(message, number, 1);
}

static void append_field(Buffer *message, int field, const void *data, size_t size) {
    append_number(message, field, LENGTH_DELIMITED, size);
    append(message, data, size);
}

// Appends a PutRequest, or without a value a RangeRequest or DeleteRangeRequest.
static void append_request(Buffer *message, const char *key, const char *value, size_t size) {
    append_field(message, KEY, key, strlen(key));
    if (value)
        append_field(message, VALUE, value, size);
}

static void append_step(Buffer *txn, int kind, const char *key, const char *value, size_t size) {
    static Buffer request, step;
    append_request(&request, key, value, size);
    append_field(&step, kind, request.data, request.size);
    append_field(txn, TXN_SUCCESS, step.data, step.size);
    consume(&request, request.size);
    consume(&step, step.size);
}

// Each of these four appends a message, and returns its method.

static const char *append_watch(Buffer *message) {
    static Buffer request;
    append_field(&request, KEY, "key:", 4);
    append_field(&request, RANGE_END, "key;", 4);
    append_field(message, CREATE_REQUEST, request.data, request.size);
    consume(&request, request.size);
    return "/etcdserverpb.Watch/Watch";
}

static const char *append_lease_grant(Buffer *message, uint64_t lease) {
    append_number(message, LEASE_TTL, VARINT, LEASE_S);
    append_number(message, LEASE_ID, VARINT, lease);
    return "/etcdserverpb.Lease/LeaseGrant";
}

static const char *append_lock_call(Buffer *message, const Channel *channel) {
    uint64_t lease = ((State *)channel->state)->lease;
    if (channel->holds_lock) {
        char key[32]; // as etcd names it. With a wrong name, no other contender would get the lock
        append_field(message, KEY, key, snprintf(key, sizeof key, "lock/%" PRIx64, lease));
        return "/v3lockpb.Lock/Unlock";
    }
    append_field(message, LOCK_NAME, "lock", 4);
    append_number(message, LEASE_ID, VARINT, lease);
    return "/v3lockpb.Lock/Lock";
}

static const char *append_operation(Buffer *message, const Channel *channel, const char *key) {
    switch (load.operation) {
    case LOCK:
        return append_lock_call(message, channel);
    case FILL:
    case WATCH:
    case SET:
        append_request(message, key, load.value, load.value_bytes);
        return "/etcdserverpb.KV/Put";
    case GET: // linearizable, which is the default
        append_request(message, key, NULL, 0);
        return "/etcdserverpb.KV/Range";
    case MULTI: // as in resp.c, except that etcd cannot increment
        append_step(message, REQUEST_RANGE, key, NULL, 0);
        append_step(message, REQUEST_PUT, key, load.value, load.value_bytes);
        append_step(message, REQUEST_PUT, "count", "1", 1);
        append_step(message, REQUEST_DELETE, "none", NULL, 0);
        return "/etcdserverpb.KV/Txn";
    default:
        errx(2, "this operation is not available for etcd");
    }
}

// A failed call has a status and no message, so the compressed status need not be decoded.
static void check_reply(const State *state, const Buffer *reply) {
    // A message begins with a ResponseHeader: a tag, a length of one byte, and the content.
    size_t content_at = GRPC_PREFIX_BYTES + 2;
    if (reply->size < content_at ||
        reply->size != GRPC_PREFIX_BYTES + read_big_endian(reply->data + 1, 4))
        errx(1, "etcd reports an error");
    size_t body_at = content_at + reply->data[content_at - 1];
    bool has_value = load.operation == GET || load.operation == MULTI;
    has_value |= state->is_watching;
    if (has_value && reply->size < body_at + KEY_BYTES + load.value_bytes)
        errx(1, "etcd's reply lacks the value");
}

// ------------------------------------------------------------------ HTTP/2: sending

static Stream *stream_of(State *state, uint32_t id) {
    return &state->streams[id / 2 % load.pipeline];
}

static void begin_frame(Buffer *output, size_t size, int type, int flags, uint32_t stream) {
    append_big_endian(output, size, 3);
    append_big_endian(output, type, 1);
    append_big_endian(output, flags, 1);
    append_big_endian(output, stream, 4);
}

static void widen_window(Buffer *output, size_t size) {
    begin_frame(output, 4, WINDOW_UPDATE, 0, 0);
    append_big_endian(output, size, 4);
}

// The first use of a header puts it into the server's table, and later streams refer to it.
static void append_header(Buffer *block, State *state, const char *name, const char *value) {
    for (size_t index = 0; index < state->table_size; index++)
        if (strcmp(state->table[index], value) == 0) {
            append_big_endian(block, INDEXED | (NEWEST_ENTRY + state->table_size - 1 - index), 1);
            return;
        }
    state->table[state->table_size++] = value;
    append_big_endian(block, ADD_TO_TABLE, 1);
    append_big_endian(block, strlen(name), 1);
    append_text(block, name);
    append_big_endian(block, strlen(value), 1);
    append_text(block, value);
}

static void queue_headers(Channel *channel, uint32_t stream, const char *method) {
    static Buffer block;
    append_big_endian(&block, INDEXED | METHOD_POST, 1);
    append_big_endian(&block, INDEXED | SCHEME_HTTP, 1);
    append_header(&block, channel->state, ":path", method);
    append_header(&block, channel->state, ":authority", "etcd");
    append_header(&block, channel->state, "content-type", "application/grpc");
    append_header(&block, channel->state, "te", "trailers");
    begin_frame(&channel->output, block.size, HEADERS, END_HEADERS, stream);
    move_all(&channel->output, &block);
}

static int64_t smaller(int64_t first, int64_t second) {
    return first < second ? first : second;
}

// Queues the part of a request that the server's windows allow. RFC 9113 §6.9
static void queue_data(Channel *channel, Stream *stream) {
    State *state = channel->state;
    while (stream->unsent.size) {
        int64_t window = smaller(state->window, state->initial_stream_window + stream->credit);
        if (window <= 0)
            return;
        size_t size = smaller(smaller(window, MAX_FRAME_BYTES), stream->unsent.size);
        int flags = size == stream->unsent.size && !is_watcher(channel) ? END_STREAM : 0;
        begin_frame(&channel->output, size, DATA, flags, stream->id);
        append(&channel->output, stream->unsent.data, size);
        consume(&stream->unsent, size);
        state->window -= size;
        stream->credit -= size;
    }
}

static void call(Channel *channel, const char *method, Buffer *message) {
    State *state = channel->state;
    uint32_t id = 2 * state->requests++ + 1;
    Stream *stream = stream_of(state, id);
    stream->id = id;
    stream->credit = 0;
    append_big_endian(&stream->unsent, false, 1); // compressed
    append_big_endian(&stream->unsent, message->size, 4);
    move_all(&stream->unsent, message);
    move_all(&channel->output, &state->ping_replies);
    queue_headers(channel, id, method);
    queue_data(channel, stream);
}

static void request(Channel *channel, const char *key) {
    static Buffer message;
    call(channel, append_operation(&message, channel, key), &message);
}

static void open_connection(Channel *channel) {
    static Buffer message;
    State *state = channel->state;
    state->streams = allocate(load.pipeline, sizeof(Stream));
    state->window = state->initial_stream_window = DEFAULT_WINDOW;
    append_text(&channel->output, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    begin_frame(&channel->output, SETTING_BYTES, SETTINGS, 0, 0);
    append_big_endian(&channel->output, INITIAL_WINDOW_SIZE, 2);
    append_big_endian(&channel->output, RECEIVE_WINDOW, 4);
    widen_window(&channel->output, RECEIVE_WINDOW);
    if (is_watcher(channel)) {
        call(channel, append_watch(&message), &message);
    } else if (load.operation == LOCK) {
        state->lease = (uint64_t)lrand48() << 31 | lrand48();
        call(channel, append_lease_grant(&message, state->lease), &message);
    }
}

// ------------------------------------------------------------------ HTTP/2: receiving

// Returns whether a watcher's next message is complete. No second one is under way.
static bool take_watch_message(State *state, Buffer *reply) {
    if (reply->size < GRPC_PREFIX_BYTES ||
        reply->size < GRPC_PREFIX_BYTES + read_big_endian(reply->data + 1, 4))
        return false;
    check_reply(state, reply);
    consume(reply, reply->size);
    state->is_watching = true;
    return true;
}

// Returns whether the frame finishes an operation or the handshake.
static bool accept_frame(Channel *channel, Frame frame) {
    State *state = channel->state;
    Stream *stream = stream_of(state, frame.stream);
    switch (frame.type) {
    case DATA:
        append(&stream->reply, frame.payload, frame.size);
        state->received_bytes += frame.size;
        return is_watcher(channel) && take_watch_message(state, &stream->reply);
    case HEADERS:
        if (!(frame.flags & END_STREAM))
            break;
        check_reply(state, &stream->reply);
        consume(&stream->reply, stream->reply.size);
        stream->id = 0;
        return true;
    case SETTINGS:
        if (frame.flags & ACK)
            return !state->requests; // a handshake with a call ends with its reply
        for (size_t at = 0; at + SETTING_BYTES <= frame.size; at += SETTING_BYTES)
            if (read_big_endian(frame.payload + at, 2) == INITIAL_WINDOW_SIZE)
                state->initial_stream_window = read_big_endian(frame.payload + at + 2, 4);
        begin_frame(&channel->output, 0, SETTINGS, ACK, 0);
        break;
    case PING:
        // etcd pings after nearly every request, to estimate the bandwidth. The reply goes with the
        // next request, which saves both sides a system call.
        begin_frame(&state->ping_replies, frame.size, PING, ACK, 0);
        append(&state->ping_replies, frame.payload, frame.size);
        break;
    case WINDOW_UPDATE:
        if (frame.stream == 0)
            state->window += read_big_endian(frame.payload, 4);
        else if (frame.stream == stream->id)
            stream->credit += read_big_endian(frame.payload, 4);
        break;
    case RST_STREAM:
        if (frame.stream == stream->id)
            errx(1, "etcd has reset a stream");
        break;
    case GOAWAY:
        errx(1, "etcd closes a connection");
    }
    return false;
}

static size_t receive(Channel *channel) {
    State *state = channel->state;
    Buffer *input = &channel->input;
    size_t finished = 0;
    while (input->size >= FRAME_HEADER_BYTES) {
        Frame frame = {
            .size = read_big_endian(input->data, 3),
            .type = input->data[3],
            .flags = input->data[4],
            .stream = read_big_endian(input->data + 5, 4),
            .payload = input->data + FRAME_HEADER_BYTES,
        };
        if (input->size < FRAME_HEADER_BYTES + frame.size)
            break;
        finished += accept_frame(channel, frame);
        consume(input, FRAME_HEADER_BYTES + frame.size);
    }
    if (state->received_bytes > RECEIVE_WINDOW / 2) {
        widen_window(&channel->output, state->received_bytes);
        state->received_bytes = 0;
    }
    for (size_t index = 0; index < load.pipeline; index++)
        queue_data(channel, &state->streams[index]);
    return finished;
}

const Protocol etcd = {"etcd", sizeof(State), open_connection, request, receive, NULL};
