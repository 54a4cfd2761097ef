/* Passes a script run from Python to Lua, and its commands back, bypassing lupa's slow calls.
 *
 * Strings, numbers, booleans and nil are converted here, in the same way as by lupa. Other values
 * go through lupa, using a table that both sides share. The GIL stays held.
 */
#include "twins.h"

enum { CALL_UNITS = 200, WORD_UNITS = 15, INTEGER_UNITS = 30 }; /* `bridge.py` */
enum { MAX_WORDS = 256, SMALL_BYTES = 65536 };                  /* `interface/calls.lua` */
enum { FIRST_REPLY = 2, KEY_SLOTS = 7 }; /* positions in an answer and in `run`'s arguments */
static const double EXACT = 0x1p53;

static void keep_exception(Link *link) {
    if (link->raised[0]) {
        PyErr_Clear();
    } else {
        PyErr_Fetch(&link->raised[0], &link->raised[1], &link->raised[2]);
    }
}

/* Ends the run with Python's exception. A userdata is an error that no script can catch. */
static int raise_exception(lua_State *L, Link *link) {
    keep_exception(link);
    lua_pushlightuserdata(L, link);
    return lua_error(L);
}

/* ------------------------------------------------------------------ values */

/* Swaps the value on top of the stack with the shared table's `HANDED` item. */
static void swap_handed(lua_State *L, Link *link) {
    lua_rawgeti(L, LUA_REGISTRYINDEX, link->shared);
    lua_rawgeti(L, -1, HANDED);
    lua_pushvalue(L, -3);
    lua_rawseti(L, -3, HANDED);
    lua_replace(L, -3);
    lua_pop(L, 1);
}

static void push_object(lua_State *L, Link *link, PyObject *value) {
    if (PyBytes_CheckExact(value)) {
        lua_pushlstring(L, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value));
    } else if (PyFloat_CheckExact(value)) {
        lua_pushnumber(L, PyFloat_AS_DOUBLE(value));
    } else if (PyLong_CheckExact(value)) {
        lua_pushnumber(L, PyLong_AsDouble(value));
    } else if (PyBool_Check(value)) {
        lua_pushboolean(L, value == Py_True);
    } else if (value == Py_None) {
        lua_pushnil(L);
    } else {
        PyObject *key = PyLong_FromLong(HANDED);
        int status = key ? PyObject_SetItem(link->shared_table, key, value) : -1;
        Py_XDECREF(key);
        if (status < 0) raise_exception(L, link);
        lua_pushboolean(L, false);
        swap_handed(L, link);
    }
}

/* Pushes the table that a Lua table constructor would build from these values. */
static void push_list(lua_State *L, Link *link, PyObject *const *values, int count) {
    lua_createtable(L, count, 0);
    for (int index = 0; index < count; index++) {
        if (values[index] == Py_None) continue;
        push_object(L, link, values[index]);
        lua_rawseti(L, -2, index + 1);
    }
}

/* Returns a new reference, or NULL with a Python exception set. Never raises a Lua error. */
static PyObject *to_object(lua_State *L, Link *link, int index) {
    int type = lua_type(L, index);
    if (type == LUA_TNIL) Py_RETURN_NONE;
    if (type == LUA_TBOOLEAN) return PyBool_FromLong(lua_toboolean(L, index));
    if (type == LUA_TNUMBER) {
        double value = lua_tonumber(L, index);
        return is_whole(value, 0x1p63) ? PyLong_FromLongLong(value) : PyFloat_FromDouble(value);
    }
    if (type == LUA_TSTRING) {
        size_t size;
        const char *text = lua_tolstring(L, index, &size);
        return PyBytes_FromStringAndSize(text, size);
    }
    lua_pushvalue(L, index);
    swap_handed(L, link);
    PyObject *key = PyLong_FromLong(HANDED);
    PyObject *value = key ? PyObject_GetItem(link->shared_table, key) : NULL;
    Py_XDECREF(key);
    swap_handed(L, link);
    lua_pop(L, 1);
    return value;
}

/* Calls Python, and releases the arguments, which may be NULL. Sets `link->answer`. */
static void ask(lua_State *L, Link *link, PyObject *function, PyObject **arguments, int count) {
    bool is_complete = true;
    for (int index = 0; index < count; index++) is_complete = is_complete && arguments[index];
    PyObject *answer = is_complete ? PyObject_Vectorcall(function, arguments, count, NULL) : NULL;
    for (int index = 0; index < count; index++) Py_XDECREF(arguments[index]);
    if (!answer) raise_exception(L, link);
    Py_XSETREF(link->answer, answer);
}

double price_of_string(lua_State *L, const char *text, size_t size) {
    Link *link = lua_touserdata(L, LINK);
    ask(L, link, link->add_string, (PyObject *[]){PyBytes_FromStringAndSize(text, size)}, 1);
    return PyLong_AsDouble(link->answer);
}

/* ------------------------------------------------------------------ commands */

/* The twin of `Bridge._read_words`. Returns NULL if the original must handle the arguments. */
static PyObject *read_words(lua_State *L, long *units) {
    int count = lua_gettop(L);
    PyObject *words = count > 0 && count <= MAX_WORDS ? PyList_New(count) : NULL;
    size_t bytes = 0;
    *units = CALL_UNITS + WORD_UNITS * count;
    for (int index = 1; words && index <= count; index++) {
        char digits[MAX_INTEGER_BYTES];
        const char *text = NULL;
        size_t size = 0;
        int type = lua_type(L, index);
        if (type == LUA_TSTRING) {
            text = lua_tolstring(L, index, &size);
            *units += size / BYTES_PER_UNIT;
        } else if (type == LUA_TNUMBER && is_whole(lua_tonumber(L, index), EXACT)) {
            text = digits;
            size = write_decimal(lua_tonumber(L, index), digits);
            *units += INTEGER_UNITS;
        }
        bytes += size;
        bool is_usual = text && bytes <= SMALL_BYTES;
        PyObject *word = is_usual ? PyBytes_FromStringAndSize(text, size) : NULL;
        PyList_SET_ITEM(words, index - 1, word);
        if (!word) Py_CLEAR(words);
    }
    return words;
}

/* The twin of `caller` and `receive` in `interface/calls.lua`. */
static int send_command(lua_State *L, bool raises) {
    Link *link = lua_touserdata(L, LINK);
    long units;
    PyObject *words = read_words(L, &units);
    if (!words) return PyErr_Occurred() ? raise_exception(L, link) : call_original(L);
    double left = read_counter(L, NEAR) + read_counter(L, FAR);
    PyObject *arguments[] = {PyFloat_FromDouble(left), PyLong_FromLong(units), words};
    ask(L, link, link->send, arguments, 3);

    PyObject **answer = PySequence_Fast_ITEMS(link->answer);
    double price = PyLong_AsDouble(answer[0]);
    char kind = answer[1] == Py_None ? 0 : PyBytes_AS_STRING(answer[1])[0];
    if (kind == 'a') { /* "array" */
        push_list(L, link, answer + FIRST_REPLY, PyTuple_GET_SIZE(link->answer) - FIRST_REPLY);
    } else if (kind == 'o') {
        lua_createtable(L, 0, 1);
        push_object(L, link, answer[FIRST_REPLY]);
        lua_setfield(L, -2, "ok");
    } else {
        push_object(L, link, answer[FIRST_REPLY]);
    }
    Py_CLEAR(link->answer);
    charge(L, price);
    return kind == 'e' && raises ? lua_error(L) : 1; /* "err" */
}

int twin_call(lua_State *L) { return send_command(L, true); }
int twin_pcall(lua_State *L) { return send_command(L, false); }

/* ------------------------------------------------------------------ runs */

/* Pushes and returns the arguments of `run`, with `KEYS` and `ARGV` as `split_words` makes them. */
static int push_arguments(lua_State *L) {
    Link *link = lua_touserdata(L, 1);
    PyObject *const *values = lua_touserdata(L, 2);
    int count = lua_tonumber(L, 3) - KEY_SLOTS - 1;
    PyObject *const *words = values + KEY_SLOTS + 1;
    for (int index = 0; index < KEY_SLOTS; index++) push_object(L, link, values[index]);
    lua_pushnil(L);
    if (values[KEY_SLOTS] == Py_None) {
        push_object(L, link, words[0]);
        push_object(L, link, words[1]);
    } else {
        int key_slots = PyLong_AsLong(values[KEY_SLOTS]);
        push_list(L, link, words, key_slots);
        push_list(L, link, words + key_slots, count - key_slots);
    }
    return KEY_SLOTS + 3;
}

/* Takes `sandbox` and the function `run`. Returns the address of the link as a string. */
int connect_link(lua_State *L) {
    lua_getfield(L, 1, "link");
    Link *link = lua_touserdata(L, -1);
    lua_pop(L, 1);
    link->run = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_getfield(L, 1, "shared");
    link->shared = luaL_ref(L, LUA_REGISTRYINDEX);
    lua_pushcclosure(L, push_arguments, 0);
    link->push_arguments = luaL_ref(L, LUA_REGISTRYINDEX);
    link->thread = lua_newthread(L);
    luaL_ref(L, LUA_REGISTRYINDEX);
    lua_pushlstring(L, (const char *)&link, sizeof link);
    return 1;
}

/* Returns the values on the stack as a tuple. */
static PyObject *take_results(lua_State *L, Link *link) {
    int count = lua_gettop(L);
    PyObject *results = PyTuple_New(count);
    for (int index = 0; results && index < count; index++) {
        PyObject *value = to_object(L, link, index + 1);
        PyTuple_SET_ITEM(results, index, value);
        if (!value) Py_CLEAR(results);
    }
    return results;
}

/* `through_native` in `loading.py` supplies the first arguments. `run`'s arguments follow. */
PyObject *run_task(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count) {
    enum { ADDRESS, SEND, ADD_STRING, SHARED_TABLE, RAISE_HANDED, VALUES };
    Link *link;
    memcpy(&link, PyBytes_AS_STRING(arguments[ADDRESS]), sizeof link);
    link->send = arguments[SEND];
    link->add_string = arguments[ADD_STRING];
    link->shared_table = arguments[SHARED_TABLE];

    lua_State *L = link->thread;
    lua_rawgeti(L, LUA_REGISTRYINDEX, link->run);
    lua_rawgeti(L, LUA_REGISTRYINDEX, link->push_arguments);
    lua_pushlightuserdata(L, link);
    lua_pushlightuserdata(L, (void *)(arguments + VALUES));
    lua_pushnumber(L, count - VALUES);
    /* Two calls, so that `run` is nested as deeply as under lupa. */
    bool has_failed =
        lua_pcall(L, 3, LUA_MULTRET, 0) || lua_pcall(L, KEY_SLOTS + 3, LUA_MULTRET, 0);
    Py_CLEAR(link->answer);

    PyObject *results = NULL;
    if (link->raised[0]) {
        PyErr_Restore(link->raised[0], link->raised[1], link->raised[2]);
        link->raised[0] = NULL;
    } else if (has_failed) {
        swap_handed(L, link);
        results = PyObject_CallNoArgs(arguments[RAISE_HANDED]);
    } else {
        results = take_results(L, link);
    }
    lua_settop(L, 0);
    return results;
}
