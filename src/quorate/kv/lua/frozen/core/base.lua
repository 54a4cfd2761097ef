-- The base library and `coroutine`.
local sandbox = ...
local globals, charge, caught = sandbox.globals, sandbox.charge, sandbox.caught
local fail, bad_argument, spread = sandbox.fail, sandbox.bad_argument, sandbox.spread
local arguments = sandbox.arguments
local type, select, rawget, pcall, tonumber = type, select, rawget, pcall, tonumber

local MAX_INT, MAX_UNPACKED = 2147483647, 7997

local function wrong_type(number, name, expected, ...)
  arguments.check(expected, (select(number, ...)), number, name, select("#", ...))
end

local function check_count(number, name, ...)
  if select("#", ...) < number then bad_argument(number, name, "value expected") end
end

local function integer(number, name, default, ...)
  local value = select(number, ...)
  if value == nil and default then return default end
  return (arguments.int(value, number, name, select("#", ...)))
end

local function counted(...)
  spread(select("#", ...))
  return ...
end

sandbox.MAX_UNPACKED = MAX_UNPACKED
globals._VERSION, globals.type, globals.getmetatable = _VERSION, type, getmetatable
globals.rawequal, globals.rawget = rawequal, rawget

function globals.next(...)
  local target, key = ...
  if type(target) ~= "table" then wrong_type(1, "next", "table", ...) end
  return sandbox.next(target, key)
end

function globals.pairs(...)
  if type((...)) ~= "table" then wrong_type(1, "pairs", "table", ...) end
  return sandbox.next, (...), nil
end

local function next_item(list, index)
  if type(index) ~= "number" then wrong_type(2, "?", "number", list, index) end
  local item = rawget(list, index + 1)
  if item ~= nil then return index + 1, item end
end

function globals.ipairs(...)
  if type((...)) ~= "table" then wrong_type(1, "ipairs", "table", ...) end
  return next_item, (...), 0
end

function globals.rawset(...)
  local target, key, value = ...
  if type(target) ~= "table" then wrong_type(1, "rawset", "table", ...) end
  check_count(2, "rawset", ...)
  check_count(3, "rawset", ...)
  sandbox.check_store(target, key, value)
  return rawset(target, key, value)
end

function globals.setmetatable(...)
  local target, metatable = ...
  if type(target) ~= "table" then wrong_type(1, "setmetatable", "table", ...) end
  if select("#", ...) < 2 or metatable ~= nil and type(metatable) ~= "table" then
    bad_argument(2, "setmetatable", "nil or table expected")
  end
  if sandbox.metamethod(target, "__metatable") ~= nil then
    fail("cannot change a protected metatable")
  end
  return sandbox.set_metatable(target, metatable)
end

function globals.select(...)
  local which, count = ..., select("#", ...)
  if type(which) == "string" and string.sub(which, 1, 1) == "#" then return count - 1 end
  local index = integer(1, "select", nil, ...)
  index = index < 0 and count + index or math.min(index, count)
  if index < 1 then bad_argument(1, "select", "index out of range") end
  charge(count)
  return select(index + 1, ...)
end

function globals.unpack(...)
  local list = ...
  if type(list) ~= "table" then wrong_type(1, "unpack", "table", ...) end
  local first, last = integer(2, "unpack", 1, ...), integer(3, "unpack", #list, ...)
  if last - first >= MAX_UNPACKED then fail("too many results to unpack") end
  spread(last - first + 1)
  return unpack(list, first, math.min(last, MAX_INT - 1)) -- its counter must not overflow
end

function globals.tonumber(...)
  local value, base = ...
  if value == nil then check_count(1, "tonumber", ...) end
  if type(value) == "string" then charge(20 + 2 * #value) end
  if base == nil then return tonumber(value) end
  base = integer(2, "tonumber", nil, ...)
  if base == 10 then return tonumber(value) end
  if type(value) == "number" then value = sandbox.text(value) end
  if type(value) ~= "string" then wrong_type(1, "tonumber", "string", ...) end
  if base < 2 or base > 36 then bad_argument(2, "tonumber", "base out of range") end
  if base == 2 and string.find(value, "[bB]") then return nil end -- newer C libraries read "0b1"
  return tonumber(value, base)
end

-- In place of its address, an object gets the next number of this run.
local function name_of(object)
  local names = sandbox.run.names or { count = 0 }
  sandbox.run.names = names
  if not names[object] then
    charge(80)
    names.count = names.count + 1
    names[object] = string.format("%s: 0x%012x", type(object), names.count)
  end
  return names[object]
end

function globals.tostring(...)
  local value = ...
  local kind = type(value)
  if kind == "string" then return value end
  if kind == "number" then return sandbox.text(value) end
  check_count(1, "tostring", ...)
  if kind == "nil" or kind == "boolean" then return tostring(value) end
  if kind == "userdata" then return "userdata: (nil)" end
  local method = sandbox.metamethod(value, "__tostring")
  if method ~= nil then return (method(value)) end
  return name_of(value)
end

-- The collector never runs while a script does, so weak tables keep their entries.
local COLLECTOR = {
  collect = 0, count = 0, stop = 0, restart = 0, step = true, setpause = 200, setstepmul = 200,
}

function globals.collectgarbage(option)
  if option == nil then return 0 end
  if type(option) == "number" then option = sandbox.text(option) end
  if type(option) ~= "string" then wrong_type(1, "collectgarbage", "string", option) end
  return COLLECTOR[option] or bad_argument(1, "collectgarbage", "invalid option '" .. option .. "'")
end

function globals.gcinfo()
  return 0
end

local function raise(problem, level)
  if level > 0 then
    if type(problem) == "number" then problem = sandbox.text(problem) end
    if type(problem) == "string" then problem = sandbox.position(level) .. problem end
  end
  sandbox.raise(problem)
end

function globals.error(...)
  raise((...), integer(2, "error", 1, ...))
end

function globals.assert(...)
  local holds, text = ...
  if holds then return counted(...) end
  check_count(1, "assert", ...)
  if text == nil then text = "assertion failed!" end
  if type(text) ~= "string" and type(text) ~= "number" then
    wrong_type(2, "assert", "string", ...)
  end
  raise(text, 1)
end

local function after_pcall(succeeded, ...)
  if succeeded then return counted(true, ...) end
  local problem = caught((...))
  if type(problem) ~= "table" then return false, problem end
  local text = problem.err
  if type(text) == "string" or type(text) == "number" then return false, text end
  return false, problem, text
end

function globals.pcall(...)
  if select("#", ...) == 0 then return false, "attempt to call a boolean value" end -- as Redis
  charge(select("#", ...)) -- reached only before level 8
  return after_pcall(pcall(...))
end

-- Lua's own `xpcall` would run the handler of an error in the hook with the hook turned off.
local function after_xpcall(handler, succeeded, ...)
  if succeeded then return counted(true, ...) end
  local handled, result = pcall(handler, caught((...)))
  if handled then return false, result end
  caught(result)
  return false, "error in error handling"
end

function globals.xpcall(...)
  local body, handler = ...
  check_count(2, "xpcall", ...)
  return after_xpcall(handler, pcall(body))
end

local function create(name, body)
  if type(body) ~= "function" or sandbox.builtins[body] then
    bad_argument(1, name, "Lua function expected")
  end
  return sandbox.watch(coroutine.create(body))
end

local function after_resume(succeeded, ...)
  if succeeded then return counted(true, ...) end
  return false, caught((...))
end

local function resume(thread, ...)
  if type(thread) ~= "thread" then bad_argument(1, "resume", "coroutine expected") end
  charge(select("#", ...))
  return after_resume(coroutine.resume(thread, ...))
end

local function unwrap(succeeded, ...)
  if succeeded then return ... end
  raise((...), 1)
end

local function running()
  local thread = coroutine.running()
  return thread ~= sandbox.run.thread and thread or nil
end

globals.coroutine = { resume = resume, running = running, status = coroutine.status }

function globals.coroutine.create(body)
  return create("create", body)
end

function globals.coroutine.wrap(body)
  local thread = create("wrap", body)
  return function(...)
    return unwrap(resume(thread, ...))
  end
end

function globals.coroutine.yield(...)
  if not running() then error("attempt to yield across metamethod/C-call boundary", 0) end
  return coroutine.yield(...)
end
