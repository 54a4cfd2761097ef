/* Calls a function of Python from Lua, as lupa does, but quicker (`crossing.py`).
 *
 * It takes strings and numbers there, and a short tuple of plain values back. All else goes through
 * lupa, in the same frame of Lua, so that a stack overflows at the same depth either way.
 *
 * An error of Lua is a `longjmp`. So no function of Lua that can fail is called while this code
 * holds the GIL or owns a reference. A greenlet may switch within the call, so no state is global.
 */
#include <Python.h>

#include <math.h>
#include <stdbool.h>
#include <string.h>

#include "lua_api.h"
#include "parts.h"

enum { MAX_VALUES = 72, MAX_RESULT_BYTES = 4096 };
enum { CROSSING = 1, FUNCTION, DELIVER }; /* upvalues; the last two are lupa's wrappers */

static const double EXACT = 9007199254740992.0; /* 2^53 */

typedef struct {
    PyObject *function; /* kept alive by the upvalue FUNCTION */
    PyObject *outcome;  /* a list of one item, kept alive by the upvalue DELIVER */
    lua_CFunction call_by_lupa;
} Crossing;

typedef struct {
    int type;
    double number; /* also a boolean */
    const char *text;
    size_t size;
} Value;

/* Returns false if an argument is left to lupa. */
static bool read_arguments(lua_State *L, int count, Value *values) {
    if (count > MAX_VALUES) return false;
    for (int index = 0; index < count; index++) {
        Value *value = &values[index];
        value->type = lua_type(L, index + 1);
        if (value->type == LUA_TSTRING) {
            value->text = lua_tolstring(L, index + 1, &value->size);
        } else if (value->type == LUA_TNUMBER) {
            value->number = lua_tonumber(L, index + 1);
            if (!(fabs(value->number) < EXACT)) return false;
        } else {
            return false;
        }
    }
    return true;
}

static PyObject *new_argument(const Value *value) {
    if (value->type == LUA_TSTRING) {
        return PyBytes_FromStringAndSize(value->text, (Py_ssize_t)value->size);
    }
    long long whole = (long long)value->number;
    if ((double)whole == value->number) return PyLong_FromLongLong(whole);
    return PyFloat_FromDouble(value->number);
}

/* Clears the exception that is set, and returns it. */
static PyObject *take_exception(void) {
    PyObject *type, *exception, *traceback;
    PyErr_Fetch(&type, &exception, &traceback);
    PyErr_NormalizeException(&type, &exception, &traceback);
    if (traceback) PyException_SetTraceback(exception, traceback);
    Py_XDECREF(type);
    Py_XDECREF(traceback);
    return exception;
}

/* Returns a new reference to the result or to the exception. */
static PyObject *call_python(PyObject *function, int count, const Value *values) {
    PyObject *slots[1 + MAX_VALUES], **arguments = slots + 1; /* a method puts `self` first */
    int made = 0;
    while (made < count && (arguments[made] = new_argument(&values[made]))) made++;
    size_t flagged_count = (size_t)count | PY_VECTORCALL_ARGUMENTS_OFFSET;
    PyObject *result = NULL;
    if (made == count) result = PyObject_Vectorcall(function, arguments, flagged_count, NULL);
    if (!result) result = take_exception();
    for (int index = 0; index < made; index++) Py_DECREF(arguments[index]);
    return result;
}

/* Returns the number of values, or -1 if the outcome is left to lupa. Strings are not copied. */
static int read_results(PyObject *outcome, Value *values) {
    if (!PyTuple_CheckExact(outcome) || PyTuple_GET_SIZE(outcome) > MAX_VALUES) return -1;
    int count = (int)PyTuple_GET_SIZE(outcome);
    for (int index = 0; index < count; index++) {
        PyObject *item = PyTuple_GET_ITEM(outcome, index);
        if (item == Py_None) {
            values[index] = (Value){.type = LUA_TNIL};
        } else if (PyBool_Check(item)) {
            values[index] = (Value){.type = LUA_TBOOLEAN, .number = item == Py_True};
        } else if (PyFloat_CheckExact(item)) {
            values[index] = (Value){.type = LUA_TNUMBER, .number = PyFloat_AS_DOUBLE(item)};
        } else if (PyLong_CheckExact(item)) {
            int overflow;
            long long whole = PyLong_AsLongLongAndOverflow(item, &overflow);
            if (overflow) return -1;
            values[index] = (Value){.type = LUA_TNUMBER, .number = (double)whole};
        } else if (PyBytes_CheckExact(item) && PyBytes_GET_SIZE(item) <= MAX_RESULT_BYTES) {
            values[index] = (Value){
                .type = LUA_TSTRING,
                .text = PyBytes_AS_STRING(item),
                .size = (size_t)PyBytes_GET_SIZE(item),
            };
        } else {
            return -1;
        }
    }
    return count;
}

static void push(lua_State *L, const Value *value) {
    switch (value->type) {
    case LUA_TSTRING: lua_pushlstring(L, value->text, value->size); break;
    case LUA_TNUMBER: lua_pushnumber(L, value->number); break;
    case LUA_TBOOLEAN: lua_pushboolean(L, value->number != 0); break;
    default: lua_pushnil(L);
    }
}

/* Lets lupa call the function of an upvalue with the values on the stack. */
static int leave_to_lupa(lua_State *L, const Crossing *crossing, int upvalue) {
    lua_pushvalue(L, lua_upvalueindex(upvalue));
    lua_insert(L, 1);
    return crossing->call_by_lupa(L);
}

static int cross(lua_State *L) {
    const Crossing *crossing = lua_touserdata(L, lua_upvalueindex(CROSSING));
    Value values[MAX_VALUES];
    int count = lua_gettop(L);
    if (!read_arguments(L, count, values)) return leave_to_lupa(L, crossing, FUNCTION);

    PyGILState_STATE gil = PyGILState_Ensure(); /* lupa releases it while Lua runs */
    PyObject *outcome = call_python(crossing->function, count, values);
    count = read_results(outcome, values);
    PyList_SetItem(crossing->outcome, 0, outcome); /* the list now keeps the strings alive */
    PyGILState_Release(gil);

    lua_settop(L, 0);
    if (count < 0 || !lua_checkstack(L, count)) return leave_to_lupa(L, crossing, DELIVER);
    for (int index = 0; index < count; index++) push(L, &values[index]);
    return count;
}

/* Takes what `Crossing.parts` returns, and returns a function that replaces the first part. */
static int new_crossing(lua_State *L) {
    PyObject *objects[2];
    memcpy(objects, lua_tolstring(L, 3, NULL), sizeof objects);
    lua_getmetatable(L, 1);
    lua_getfield(L, -1, "__call");
    lua_CFunction call_by_lupa = lua_tocfunction(L, -1);
    lua_settop(L, 2);
    Crossing *crossing = lua_newuserdata(L, sizeof *crossing);
    *crossing = (Crossing){objects[0], objects[1], call_by_lupa};
    lua_insert(L, CROSSING);
    lua_pushcclosure(L, cross, DELIVER);
    return 1;
}

void add_crossing(lua_State *L) {
    lua_pushcclosure(L, new_crossing, 0);
    lua_setfield(L, -2, "new_crossing");
}
