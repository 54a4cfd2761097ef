-- What level 8 adds to the guards and libraries that it shares with level 7.
local sandbox = ...
local guards, globals, twin = sandbox.guards, sandbox.globals, sandbox.twin
local charge, environment, type = sandbox.charge, sandbox.environment, type

local COMPARISON_UNITS, PART_ITEMS = 20, 4096
local METAMETHOD_UNITS, HANDLE_UNITS, STATUS_UNITS = 30, 150, 15
local CLOCK_UNITS, UNITS_PER_US = 20, 80 -- as `max-work-ms` counts them

------------------------------------------------------------------------ guards and libraries

guards.tick = sandbox.tick
globals.server, globals.os = globals.redis, {}

-- Returns the work of this run in seconds.
function globals.os.clock()
  charge(CLOCK_UNITS)
  return math.floor(sandbox.units_spent() / UNITS_PER_US) / 1e6
end

-- Returns the function with which `table.sort` compares, and one to call after the sort.
function sandbox.priced_order(list, is_less)
  local usages, note_moves = sandbox.run.usages, sandbox.watch_moves(list)
  return is_less and function(one, other)
    if usages[list] then note_moves(one == nil or other == nil) end
    charge(COMPARISON_UNITS)
    return is_less(one, other)
  end or function(one, other)
    local kind = type(one)
    if kind == "table" then note_moves(false) end -- `__lt` is code of the script
    local are_strings = kind == "string" and type(other) == "string"
    charge(COMPARISON_UNITS + (are_strings and (#one < #other and #one or #other) or 0))
    return one < other
  end, note_moves
end

-- These two get only strings, and tables with a metatable. A metamethod may be a library function
-- that leaves its price to the instruction of a call.
local STRING, metatable_of = getmetatable(""), debug.getmetatable
function guards.operand(value)
  charge(metatable_of(value) == STRING and 20 + 2 * #value or METAMETHOD_UNITS)
end

function guards.compare(one, other)
  local are_strings = type(one) == "string" and type(other) == "string"
  charge(are_strings and (#one < #other and #one or #other) or METAMETHOD_UNITS)
end

-- `__concat` calls a script back, so a run with metatables does without the twins of these guards.
local CONCATS = {}
for _, name in ipairs({ "concat", "concat_two", "concat_three" }) do
  CONCATS["?" .. name] = { plain = guards[name], quick = twin("concat", guards[name]) }
end

function sandbox.choose_concats(kind)
  for name, concat in next, CONCATS do environment[name] = concat[kind] end
end

guards.store_at_constant = twin("store", guards.store_at_constant)
for library, names in pairs({
  [guards] = "made modulo operand store",
  [globals] = "tonumber",
  [globals.math] = "ceil floor max min",
  [globals.redis] = "call pcall",
  [globals.table] = "insert",
}) do
  for name in string.gmatch(names, "%S+") do library[name] = twin(name, library[name]) end
end

------------------------------------------------------------------------ coroutines

-- A coroutine that has failed keeps its stack, with values that no survey can see. So a script gets
-- only a *handle*: a coroutine that never runs, and has the real one as its body in `run.bodies`.
local create, status = sandbox.create_thread, coroutine.status
local function nothing() end
local FINISHED = create(nothing)
coroutine.resume(FINISHED)

-- Takes a new coroutine, and returns its handle.
function sandbox.watch(thread)
  local run, handle = sandbox.run, create(nothing)
  run.handles = run.handles or {}
  run.handles[thread], run.bodies[handle] = handle, thread
  table.insert(sandbox.threads, thread)
  sandbox.allocate(HANDLE_UNITS)
  return handle
end

function sandbox.thread_of(handle)
  return sandbox.run.bodies[handle] or FINISHED
end

function globals.coroutine.status(handle)
  if type(handle) ~= "thread" then sandbox.bad_argument(1, "status", "coroutine expected") end
  charge(STATUS_UNITS)
  return status(sandbox.thread_of(handle))
end

local survey = sandbox.survey
function sandbox.survey(max_bytes)
  local run, threads = sandbox.run, sandbox.threads
  for index = 1, run.handles and #threads or 0 do
    local thread = threads[index]
    local handle = run.handles[thread]
    if handle and status(thread) == "dead" then run.bodies[handle], run.handles[thread] = nil end
  end
  return survey(max_bytes)
end

------------------------------------------------------------------------ weak tables

local set_metatable = sandbox.set_metatable
function sandbox.set_metatable(target, metatable)
  local run = sandbox.run
  if not run.modes then
    run.modes = setmetatable({}, { __mode = "k" })
    sandbox.choose_concats("plain")
  end
  if metatable then run.modes[metatable] = false end
  return set_metatable(target, metatable)
end

local function swap_modes(modes)
  local count = 0
  for metatable, other in next, modes do
    local mode = rawget(metatable, "__mode")
    if other or type(mode) == "string" then modes[metatable], metatable.__mode = mode, other end
    count = count + 1
    if count % PART_ITEMS == 0 then sandbox.python.pause_collection() end
  end
end

-- No table of a script is weak during a collection: our own registers would decide what it keeps.
function sandbox.keeping_weak_entries(collect)
  return function()
    local run = sandbox.run or {}
    local modes = run.modes or {}
    run.collections = (run.collections or 0) + 1 -- for `dead_keys.lua`
    swap_modes(modes)
    collect()
    swap_modes(modes)
  end
end
