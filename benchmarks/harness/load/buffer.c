// Queues of bytes.

#include "load.h"

#include <err.h>
#include <stdlib.h>
#include <string.h>

void *allocate(size_t count, size_t size) {
    void *memory = calloc(count, size);
    if (!memory)
        err(1, "calloc");
    return memory;
}

uint8_t *reserve(Buffer *buffer, size_t size) {
    size_t needed = buffer->size + size;
    if (!buffer->memory || (buffer->data - buffer->memory) + needed > buffer->capacity) {
        uint8_t *memory = allocate(2, needed);
        if (buffer->size)
            memcpy(memory, buffer->data, buffer->size);
        free(buffer->memory);
        buffer->memory = buffer->data = memory;
        buffer->capacity = 2 * needed;
    }
    return buffer->data + buffer->size;
}

void append(Buffer *buffer, const void *data, size_t size) {
    if (size)
        memcpy(reserve(buffer, size), data, size);
    buffer->size += size;
}

void append_text(Buffer *buffer, const char *text) {
    append(buffer, text, strlen(text));
}

void append_big_endian(Buffer *buffer, uint64_t number, size_t size) {
    uint8_t *place = reserve(buffer, size);
    buffer->size += size;
    for (; size--; number >>= 8)
        place[size] = number;
}

void consume(Buffer *buffer, size_t size) {
    buffer->size -= size;
    buffer->data = buffer->size ? buffer->data + size : buffer->memory;
}

uint32_t read_big_endian(const uint8_t *data, size_t size) {
    uint32_t number = 0;
    while (size--)
        number = number << 8 | *data++;
    return number;
}
