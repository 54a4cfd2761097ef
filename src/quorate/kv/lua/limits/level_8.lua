-- What level 8 adds to the guards and libraries that it shares with level 7.
local sandbox = ...
local guards, globals, twin = sandbox.guards, sandbox.globals, sandbox.twin
local charge, environment, type = sandbox.charge, sandbox.environment, type

local COMPARISON_UNITS, PART_ITEMS = 20, 4096
local CLOCK_UNITS, UNITS_PER_US = 20, 80 -- as `max-work-ms` counts them

------------------------------------------------------------------------ guards and libraries

guards.tick = sandbox.tick
globals.server, globals.os = globals.redis, {}

-- Returns the work of this run in seconds.
function globals.os.clock()
  charge(CLOCK_UNITS)
  return math.floor(sandbox.units_spent() / UNITS_PER_US) / 1e6
end

-- Returns the function with which `table.sort` compares.
function sandbox.priced_order(is_less)
  return is_less and function(one, other)
    charge(COMPARISON_UNITS)
    return is_less(one, other)
  end or function(one, other)
    local are_strings = type(one) == "string" and type(other) == "string"
    charge(COMPARISON_UNITS + (are_strings and (#one < #other and #one or #other) or 0))
    return one < other
  end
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
