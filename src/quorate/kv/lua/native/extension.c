/* The extension's two entry points: Python imports it, and each Lua state opens it. */
#include <Python.h>

#include <dlfcn.h>
#include <string.h>

#include "codecs.h"
#include "lua_api.h"
#include "spare_blocks.h"
#include "twins.h"

#define DEFINE(result, name, parameters) result(*name) parameters;
FOR_EACH_LUA_FUNCTION(DEFINE)

static const char LUA_VERSION[] = "$Lua: Lua 5.1.";

/* Takes the table `sandbox`, and returns the table `sandbox.native`. */
__attribute__((visibility("default"))) int open_native(lua_State *L) {
    lua_settop(L, 1);
    reuse_spare_blocks(L);
    lua_createtable(L, 0, 0);
    add_codecs(L);
    lua_pushcclosure(L, open_twins, 0);
    lua_setfield(L, -2, "open_twins");
    lua_pushcclosure(L, connect_link, 0);
    lua_setfield(L, -2, "connect");
    return 1;
}

static PyObject *bind(PyObject *Py_UNUSED(module), PyObject *path) {
    const char *file = PyBytes_AsString(path);
    if (!file) return NULL;
    void *library = dlopen(file, RTLD_NOW | RTLD_NOLOAD); /* stays open, as Python keeps it */
    const char *version = library ? dlsym(library, "lua_ident") : NULL;
    if (!version || strncmp(version, LUA_VERSION, strlen(LUA_VERSION)) != 0) {
        return PyErr_Format(PyExc_ImportError, "%s exports no Lua 5.1", file);
    }
#define LOOK_UP(result, name, parameters)                                         \
    if (!(name = (result(*) parameters)dlsym(library, #name))) {                  \
        return PyErr_Format(PyExc_ImportError, "%s exports no %s", file, #name); \
    }
    FOR_EACH_LUA_FUNCTION(LOOK_UP)
    Py_RETURN_NONE;
}

static PyMethodDef FUNCTIONS[] = {
    {"bind", bind, METH_O, "Finds Lua's functions in a loaded library, or raises ImportError."},
    {"run", (PyCFunction)(void (*)(void))run_task, METH_FASTCALL, "See `through_native`."},
    {NULL, NULL, 0, NULL},
};

static PyModuleDef MODULE = {
    PyModuleDef_HEAD_INIT,
    .m_name = "quorate.kv.lua.native.extension",
    .m_methods = FUNCTIONS,
};

PyMODINIT_FUNC PyInit_extension(void) {
    return PyModuleDef_Init(&MODULE);
}
