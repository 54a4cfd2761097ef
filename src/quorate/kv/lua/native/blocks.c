/* An allocator for a state of Lua that keeps freed small blocks, and hands them out again.
 *
 * The collector frees the garbage of many runs at once, which is too much for the quick lists of
 * `malloc`. Each block still comes from the earlier allocator, so either of the two can free it.
 */
#include <string.h>

#include "lua_api.h"
#include "parts.h"

enum { MAX_BLOCK_BYTES = 1536, MAX_KEPT_BYTES = 2 * 1024 * 1024 };

typedef struct Block {
    struct Block *next;
} Block;

typedef struct {
    lua_Alloc allocate; /* the earlier allocator */
    void *context;
    size_t kept_bytes;
    Block *by_size[MAX_BLOCK_BYTES + 1];
} Blocks;

static int is_small(size_t size) {
    return size >= sizeof(Block) && size <= MAX_BLOCK_BYTES;
}

static void free_all(Blocks *blocks) {
    for (size_t size = 0; size <= MAX_BLOCK_BYTES; size++) {
        while (blocks->by_size[size]) {
            Block *block = blocks->by_size[size];
            blocks->by_size[size] = block->next;
            blocks->allocate(blocks->context, block, size, 0);
        }
    }
    blocks->kept_bytes = 0;
}

static void keep(Blocks *blocks, Block *block, size_t size) {
    if (blocks->kept_bytes > MAX_KEPT_BYTES) free_all(blocks); /* some sizes are out of use */
    block->next = blocks->by_size[size];
    blocks->by_size[size] = block;
    blocks->kept_bytes += size;
}

/* A `lua_Alloc`. `old` is NULL exactly if `old_size` is 0. */
static void *allocate(void *context, void *old, size_t old_size, size_t size) {
    Blocks *blocks = context;
    if (size == 0 && !old) return NULL;
    if (size == 0 && is_small(old_size)) {
        keep(blocks, old, old_size);
        return NULL;
    }
    Block *block = is_small(size) ? blocks->by_size[size] : NULL;
    if (!block) return blocks->allocate(blocks->context, old, old_size, size);
    blocks->by_size[size] = block->next;
    blocks->kept_bytes -= size;
    if (old) {
        memcpy(block, old, old_size < size ? old_size : size);
        allocate(blocks, old, old_size, 0);
    }
    return block;
}

/* The finaliser of `Blocks`, which runs when the state is closed. */
static int restore_allocator(lua_State *L) {
    Blocks *blocks = lua_touserdata(L, 1);
    lua_setallocf(L, blocks->allocate, blocks->context);
    free_all(blocks);
    return 0;
}

/* Installs the allocator for the rest of the state's life. It is called once. */
static int reuse_blocks(lua_State *L) {
    Blocks *blocks = lua_newuserdata(L, sizeof *blocks);
    memset(blocks, 0, sizeof *blocks);
    blocks->allocate = lua_getallocf(L, &blocks->context);
    lua_createtable(L, 0, 1);
    lua_pushcclosure(L, restore_allocator, 0);
    lua_setfield(L, -2, "__gc");
    lua_setmetatable(L, -2);
    lua_setfield(L, LUA_REGISTRYINDEX, "quorate.blocks");
    lua_setallocf(L, allocate, blocks);
    return 0;
}

void add_blocks(lua_State *L) {
    lua_pushcclosure(L, reuse_blocks, 0);
    lua_setfield(L, -2, "reuse_blocks");
}
