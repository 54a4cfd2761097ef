/* An allocator for Lua that reuses the small blocks that the garbage collector frees.
 *
 * The collector frees thousands of blocks at once, and the next scripts ask for the same sizes
 * again. The C library would merge these blocks and then split them, which is many times slower.
 * Every block comes from Lua's original allocator, so either allocator can resize or free it.
 */
#include "spare_blocks.h"

#include <stdbool.h>

#ifdef __SANITIZE_ADDRESS__ /* so that the sanitizer still finds the use of a freed block */
#include <sanitizer/asan_interface.h>
#else
#define ASAN_POISON_MEMORY_REGION(block, size)
#define ASAN_UNPOISON_MEMORY_REGION(block, size)
#endif

enum { MAX_BLOCK_BYTES = 1024 };
/* At this total, all spare blocks are freed, and none is kept until Lua has allocated as much again.
 * The rest of a large collection is scattered over the heap, so keeping it would pin many pages. */
enum { MAX_SPARE_BYTES = 4 * 1024 * 1024 };

typedef struct Block {
    struct Block *next;
} Block;

typedef struct {
    lua_Alloc original;
    void *original_state;
    size_t bytes;
    size_t paused_bytes; /* how much Lua must allocate before blocks are kept again */
    Block *by_size[MAX_BLOCK_BYTES + 1];
} Spares;

static Block *take(Spares *spares, size_t size) {
    Block *block = spares->by_size[size];
    ASAN_UNPOISON_MEMORY_REGION(block, size);
    spares->by_size[size] = block->next;
    spares->bytes -= size;
    return block;
}

static void free_all(Spares *spares) {
    for (size_t size = sizeof(Block); size <= MAX_BLOCK_BYTES; size++) {
        while (spares->by_size[size]) {
            spares->original(spares->original_state, take(spares, size), size, 0);
        }
    }
}

/* Returns false if the caller has to free the block. */
static bool keep(Spares *spares, Block *block, size_t size) {
    if (spares->paused_bytes || size < sizeof(Block) || size > MAX_BLOCK_BYTES) return false;
    if (spares->bytes + size > MAX_SPARE_BYTES) {
        free_all(spares);
        spares->paused_bytes = MAX_SPARE_BYTES;
        return false;
    }
    block->next = spares->by_size[size];
    spares->by_size[size] = block;
    spares->bytes += size;
    ASAN_POISON_MEMORY_REGION(block, size);
    return true;
}

/* A `lua_Alloc`. Without a block it allocates, and with a size of 0 it frees. */
static void *allocate(void *state, void *block, size_t old_size, size_t size) {
    Spares *spares = state;
    if (!block && size <= MAX_BLOCK_BYTES) {
        if (spares->by_size[size]) return take(spares, size);
        spares->paused_bytes -= size < spares->paused_bytes ? size : spares->paused_bytes;
    }
    if (block && size == 0 && keep(spares, block, old_size)) return NULL;
    return spares->original(spares->original_state, block, old_size, size);
}

/* The `__gc` of the spares. `lua_close` calls it before it frees any object. */
static int close_spares(lua_State *L) {
    Spares *spares = lua_touserdata(L, 1);
    lua_setallocf(L, spares->original, spares->original_state);
    free_all(spares);
    return 0;
}

void reuse_spare_blocks(lua_State *L) {
    Spares *spares = lua_newuserdata(L, sizeof(Spares));
    *spares = (Spares){0};
    spares->original = lua_getallocf(L, &spares->original_state);
    lua_createtable(L, 0, 1);
    lua_pushcclosure(L, close_spares, 0);
    lua_setfield(L, -2, "__gc");
    lua_setmetatable(L, -2);
    luaL_ref(L, LUA_REGISTRYINDEX);
    lua_setallocf(L, allocate, spares);
}
