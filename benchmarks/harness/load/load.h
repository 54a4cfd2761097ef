// What the event loop (main.c) and the protocols share. A protocol reads and fills buffers; it
// knows no sockets and no clock.
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { KEY_BYTES = 16, MAX_PIPELINE = 1024, MAX_VALUE_BYTES = 1024 * 1024, MAX_ARGUMENTS = 2 };

// FILL creates its keys. resp.c has the commands of each operation.
typedef enum {
    FILL, SET, GET, SET_EX, INCR, MULTI, LPUSH, HSET, SADD, ZADD, LRANGE, ZRANGE,
    UPDATE_USER, TOKEN_BUCKET, JOB_SCRIPT, LIST_QUEUE, STREAM_QUEUE, WATCH, LOCK, PUBLISH,
    OPERATION_COUNT
} Operation;

typedef struct {
    Operation operation;
    size_t pipeline;
    char *value;
    size_t value_bytes;
    // Only for RESP:
    const char *arguments[MAX_ARGUMENTS];
    size_t argument_count;
    const char *password; // of the default user, or NULL
    bool sends_waitaof;
} Load;

extern Load load;

// A queue of bytes. Zeroed memory is an empty buffer.
typedef struct {
    uint8_t *memory;
    size_t capacity;
    uint8_t *data; // the first byte that is not consumed
    size_t size;
} Buffer;

typedef struct {
    Buffer input, output;
    size_t number;
    bool is_worker;  // it takes the jobs of a queue, or watches
    bool holds_lock; // so its next operation is the release
    void *state;     // the protocol's own, zeroed at first
} Channel;

typedef struct {
    const char *name;
    size_t state_bytes;
    // Begins a handshake, which `receive` counts like an operation.
    void (*open)(Channel *);
    // Queues one operation. A watcher gets no such call: each change finishes an operation.
    void (*request)(Channel *, const char *key);
    // Consumes complete replies, and returns the number of operations that they finish.
    // Ends the program if a reply is not that of a successful operation.
    size_t (*receive)(Channel *);
    // Optional: ends the session, which `receive` counts like an operation.
    void (*close)(Channel *);
} Protocol;

extern const Protocol resp, etcd, zookeeper;

static inline bool is_watcher(const Channel *channel) {
    return channel->is_worker && load.operation == WATCH;
}

// Returns zeroed memory.
void *allocate(size_t count, size_t size);
// Returns free space of this size behind the data.
uint8_t *reserve(Buffer *, size_t size);
void append(Buffer *, const void *data, size_t size);
void append_text(Buffer *, const char *text);
void append_big_endian(Buffer *, uint64_t number, size_t size);
void consume(Buffer *, size_t size);
uint32_t read_big_endian(const uint8_t *data, size_t size);
