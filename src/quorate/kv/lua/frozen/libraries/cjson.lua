-- The library `cjson` (Lua CJSON 2.1.0) and its settings. In Redis these outlast a script; here
-- they last for one run, because they are not replicated state.

local sandbox = ...
local arguments, bad_argument, select = sandbox.arguments, sandbox.bad_argument, select

local MAX_INT = 0x7fffffff

local DEFAULTS = {
  sparse_convert = false,
  sparse_ratio = 2,
  sparse_safe = 10,
  encode_max_depth = 1000,
  decode_max_depth = 1000,
  encode_number_precision = 14,
  encode_keep_buffer = true,
  encode_invalid_numbers = false,
  decode_invalid_numbers = true,
}
local CHANGED = { __index = DEFAULTS }

local function integer(low, high)
  return function(value, position, name)
    value = arguments.int(value, position, name, position)
    if value < low or value > high then
      bad_argument(1, name, "expected integer between " .. low .. " and " .. high)
    end
    return value
  end
end

local function switch(third_choice)
  return function(value, position, name)
    if type(value) == "boolean" then return value end
    value = arguments.string(value, position, name, position)
    sandbox.charge(2 * #value)
    value = string.match(value, "^[^%z]*")
    if value == "on" or value == "off" then return value == "on" end
    if value ~= third_choice then
      bad_argument(position, name, "invalid option '" .. value .. "'")
    end
    return value
  end
end

-- The functions that change settings, with the check of each argument. A setting has the name of
-- its function unless `keys` gives another.
local SETTERS = {
  encode_sparse_array = {
    switch(), integer(0, MAX_INT), integer(0, MAX_INT),
    keys = { "sparse_convert", "sparse_ratio", "sparse_safe" },
  },
  encode_max_depth = { integer(1, MAX_INT) },
  decode_max_depth = { integer(1, MAX_INT) },
  encode_number_precision = { integer(1, 14) },
  encode_keep_buffer = { switch() },
  encode_invalid_numbers = { switch("null") },
  decode_invalid_numbers = { switch() },
}

local function setter(holder, name, checks)
  return function(...)
    if select("#", ...) > #checks then
      bad_argument(#checks + 1, name, "found too many arguments")
    end
    local settings, values = holder().cjson or setmetatable({}, CHANGED), { ... }
    holder().cjson = settings
    for position, check in ipairs(checks) do
      local key = checks.keys and checks.keys[position] or name
      if values[position] ~= nil then settings[key] = check(values[position], position, name) end
      values[position] = settings[key]
    end
    return unpack(values, 1, #checks)
  end
end

-- Returns a library. `holder` returns the table that keeps its settings.
local function new_library(holder)
  local library = { null = sandbox.null, _NAME = "cjson", _VERSION = "2.1.0" }
  for name, checks in pairs(SETTERS) do library[name] = setter(holder, name, checks) end

  function library.encode(...)
    if select("#", ...) ~= 1 then bad_argument(1, "encode", "expected 1 argument") end
    return (sandbox.encode_json(..., holder().cjson or DEFAULTS))
  end

  function library.decode(...)
    if select("#", ...) ~= 1 then bad_argument(1, "decode", "expected 1 argument") end
    return (sandbox.decode_json(arguments.string(..., 1, "decode", 1), holder().cjson or DEFAULTS))
  end

  function library.new()
    sandbox.allocate(400)
    local own = {}
    return new_library(function() return own end)
  end

  return library
end

sandbox.globals.cjson = new_library(function() return sandbox.run end)
