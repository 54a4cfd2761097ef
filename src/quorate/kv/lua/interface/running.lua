-- Closes the libraries, and runs scripts and functions. Loaded last.
local sandbox = ...
local freeze, flatten, text_of = sandbox.freeze, sandbox.flatten, sandbox.text_of
local gcinfo, resume, select, unpack = gcinfo, coroutine.resume, select, unpack

local MAX_UNPACKED, MIN_GARBAGE_KIB, STEP_KIB = 1000, 512, 8

local STRICT = {}

function STRICT.__index(_, name)
  name = text_of(name)
    or sandbox.fail("Second argument to luaProtectedTableError must be a string or number")
  sandbox.fail("Script attempted to access nonexistent global variable '" .. name .. "'")
end

local function new_globals(globals)
  for name, value in next, sandbox.globals do globals[name] = value end
  globals._G = globals
  return freeze(setmetatable(globals, STRICT))
end

-- No script can get hold of an environment: it sees the globals behind it.
local function new_environment(metatable)
  local environment = {} -- used only before level 8
  environment = sandbox.environment -- one for all, since it has the counter
  for name, guard in next, sandbox.guards do environment["?" .. name] = guard end
  return setmetatable(environment, metatable)
end

local script_globals = new_globals({ KEYS = false, ARGV = false })
local function_globals = new_globals({})
local loading_globals = { redis = setmetatable(sandbox.redis_while_loading, STRICT) }
loading_globals.server = loading_globals.redis
freeze(setmetatable(loading_globals, STRICT))
getmetatable("").__index = sandbox.globals.string
freeze(getmetatable(""))

local library_view = {}
local script_environment = new_environment({ __index = script_globals })
local library_environment = new_environment(library_view)

local collect_at = 0

-- Runs one whole cycle of the collector, which is off at all other times.
function sandbox.collect()
  repeat
    local is_done = collectgarbage("step", STEP_KIB)
    collectgarbage("stop")
    sandbox.python.pause_collection()
  until is_done
end

local function tidy(is_forced)
  if is_forced or gcinfo() > collect_at then
    sandbox.collect()
    collect_at = 2 * gcinfo() + MIN_GARBAGE_KIB
  end
end

-- Each call loads the library again, so that its variables hold nothing of an earlier call.
local function load_library(body, is_quiet)
  local run, registered = sandbox.run, {}
  local holding = registered
  run.environment, run.registered, run.is_quiet = library_environment, registered, is_quiet
  library_view.__index = loading_globals
  body()
  library_view.__index = function_globals
  run.registered, run.is_quiet = nil, nil
  return registered
end

local tasks = {}

function tasks.script(body, _, keys, arguments)
  script_globals.KEYS, script_globals.ARGV = keys, arguments
  return flatten((body()))
end

function tasks.call(body, name, keys, arguments)
  local entry = load_library(body, true)[name] or sandbox.refuse("Function not found")
  return flatten((entry.callback(keys, arguments)))
end

function tasks.keep(body, _, _, arguments)
  return flatten(sandbox.keep_functions(body, load_library(body, true), tonumber(arguments[1])))
end

function tasks.call_kept(body, name, keys, arguments)
  library_view.__index = function_globals
  return flatten((sandbox.kept_function(body, name)(keys, arguments)))
end

function tasks.inspect(body)
  local list = {}
  for index, entry in ipairs(load_library(body, false)) do
    list[index] = { entry.function_name, entry.description or false, entry.flags or {} }
  end
  return flatten(list)
end

local function describe(problem, thread, name)
  problem = sandbox.caught(problem)
  local text
  if type(problem) == "table" then
    text = text_of(rawget(problem, "err")) or "ERR unknown error"
  else
    text = "ERR " .. sandbox.globals.tostring(problem)
  end
  sandbox.charge(#text)
  local frame = name and sandbox.frame(thread, 1)
  if frame then
    text = string.match(text, "^%Z*") .. " script: " .. name .. ", on " .. frame.source .. ":"
      .. frame.currentline .. "."
  end
  return flatten({ err = text })
end

-- Takes nil and two tables, or the slots of `KEYS` and then the slots of both. Returns both.
local function split_words(key_slots, ...)
  if not key_slots then return ... end
  return { unpack({ ... }, 1, key_slots) }, { select(key_slots + 1, ...) }
end

-- Returns the units that are left, the text of a limit or nil, and the flat result. A short list
-- follows as single values, after a nil. `gross_units` is the budget before the source and the
-- words were paid for. Since level 8, `frame.lua` replaces this function.
local function run(task, body, longest_code, max_bytes, name, gross_units, units, ...)
  local keys, arguments = split_words(...)
  sandbox.open_budget(units)
  local thread = sandbox.take_thread(tasks[task])
  sandbox.run = {
    thread = thread, environment = script_environment, longest_code = longest_code, resp = 2,
    max_bytes = max_bytes, gross_units = gross_units, widest = 0, passes = 0,
    removed = {}, usages = {}, bytes_by_length = {},
  }
  local succeeded, result = resume(thread, body, name, keys, arguments)
  if not succeeded then succeeded, result = pcall(describe, result, thread, name) end
  local left, limit = sandbox.close_budget()
  sandbox.release_thread(thread, gross_units - left)
  sandbox.run, script_globals.KEYS, script_globals.ARGV = false, false, false
  thread, keys, arguments = nil, nil, nil
  tidy()
  if limit and not sandbox.is_fatal(limit) then return left, limit, nil end
  if limit or not succeeded then error(limit or result, 0) end
  if #result > MAX_UNPACKED then return left, nil, result end
  return left, nil, nil, unpack(result)
end

local function compile(source, is_library)
  tidy()
  local name = is_library and "@user_function" or "@user_script"
  local environment = is_library and library_environment or script_environment
  local steps, problem, body, longest_code = sandbox.compile(source, name, environment)
  return steps, problem, body, longest_code
end

run = sandbox.make_run(describe, tidy, split_words, tasks, script_globals, library_view)
sandbox.collect = sandbox.keeping_weak_entries(sandbox.collect)

-- Python leaves these two alone. They decide the order of strings and the decimal point.
os.setlocale("C", "collate")
os.setlocale("C", "numeric")
collectgarbage("collect") -- so that no cycle is under way
tidy()
sandbox.run = false
if sandbox.mark_permanent then sandbox.mark_permanent({ sandbox, run }) end
return compile, run, tidy
