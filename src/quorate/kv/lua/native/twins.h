/* Shared definitions for the C versions (twins) of guards, library functions and `redis.call`.
 *
 * Since level 8, a twin replaces its Lua original. It handles the common case and charges the
 * original's price. In any other case it calls the original, before causing any side effect. A
 * script cannot tell the difference, because the sandbox's own stack frames are not counted
 * (`limits/stacks.lua`).
 */
#pragma once

#include <Python.h>

#include <stdbool.h>
#include <stdint.h>

#include "lua_api.h"

/* Connects one Lua state to Python. The Python objects are set only during a run. */
typedef struct {
    lua_State *thread; /* runs begin here: lupa expects the main thread's stack to be empty */
    int run, push_arguments, shared; /* references in Lua's registry */
    PyObject *send, *add_string, *shared_table; /* borrowed; see `through_native` */
    PyObject *answer;    /* owned here, because a Lua error would skip its release */
    PyObject *raised[3]; /* the exception that has ended the run */
} Link;

/* The upvalues of each twin. */
#define LINK lua_upvalueindex(1)
#define SANDBOX lua_upvalueindex(2)
#define COUNTERS lua_upvalueindex(3)
#define SHARED lua_upvalueindex(4)
#define ORIGINAL lua_upvalueindex(5)

/* The upvalues of `counters` in `limits/meter.lua`. */
enum { NEAR = 1, FAR, CLAIMED };

/* The items of `sandbox.shared`. The first is for values that lupa has to convert;
 * `interface/frame.lua` fills the others. */
enum { HANDED = 1, USAGES, BYTES_BY_LENGTH, FROZEN, LINKS, JOINED };

enum { BYTES_PER_UNIT = 8, MAX_INTEGER_BYTES = 20 };

/* guards.c */
int open_twins(lua_State *L);
int call_original(lua_State *L);
double read_counter(lua_State *L, int counter);
bool try_charge(lua_State *L, double units);
void charge(lua_State *L, double units);
size_t write_decimal(int64_t value, char text[MAX_INTEGER_BYTES]);

/* calls.c */
int twin_call(lua_State *L);
int twin_pcall(lua_State *L);
int connect_link(lua_State *L);
double price_of_string(lua_State *L, const char *text, size_t size);
PyObject *run_task(PyObject *module, PyObject *const *arguments, Py_ssize_t count);

/* results.c */
int twin_flatten(lua_State *L);

/* Whether a number is whole, and its magnitude below a limit of at most 2^63. */
static inline bool is_whole(double value, double limit) {
    return value > -limit && value < limit && value == (int64_t)value;
}
