-- What level 6 has in place of the other `first_files` in `host.py`. It has one budget for work and
-- memory, in units of about 10 nanoseconds or 8 bytes.
local sandbox = ...
local error, sethook, type, rawget = error, debug.sethook, type, rawget

local PERIOD, PERIOD_UNITS = 400, 500
local MAX_ARRAY, USAGE_UNITS, REBUILD_UNITS, ASSUMED_INTERVAL = 0x40000, 40, 1.5, 12
local SPENT = "script exceeds its budget of work and memory: do less in one script"

local left, period_price, reason = math.huge, PERIOD_UNITS, nil
local threads = {}

-- What the hook has counted. It may interrupt `charge`, which would overwrite a change to `left`.
local counted = 0

-- Ends the run. All that catches errors calls `charge`, which raises this one again.
local function halt(why)
  left, reason = counted - 1, reason or why
  error(reason, 0)
end

local function charge(units)
  left = left - units
  if not (left >= counted) then halt(SPENT) end
end

local function hook()
  counted = counted + period_price
  if left < counted then halt(SPENT) end
end

-- Counts the instructions of a new coroutine. Each period is paid at its start.
function sandbox.watch(thread)
  left = left - period_price
  threads[#threads + 1] = thread
  sethook(thread, hook, "", PERIOD)
  return thread
end

-- A new coroutine has a new stack, which overflows at the same depth every time.
function sandbox.take_thread(task)
  return sandbox.watch(coroutine.create(task))
end

function sandbox.release_thread() end

-- Makes each further instruction two units dearer.
function sandbox.raise_price()
  period_price = period_price + 2 * PERIOD
end

function sandbox.units_left()
  return left - counted
end

function sandbox.open_budget(units)
  left, period_price, reason = units, PERIOD_UNITS, nil
end

-- Returns the units that are left, and the reason if the run was halted.
function sandbox.close_budget()
  for index = #threads, 1, -1 do
    sethook(threads[index])
    threads[index] = nil
  end
  local units = left - counted
  left, counted = math.huge, 0
  return units, reason or units < 0 and SPENT or nil
end

local function may_be_in_array(key)
  return type(key) == "number" and key >= 1 and key <= MAX_ARRAY
end

-- Describes a table from its first removal on. `emptied` has keys that are known to keep a slot.
local function new_usage(target)
  local size, has_array = 0, false
  for key in sandbox.traverse(target) do
    size, has_array = size + 1, has_array or may_be_in_array(key)
  end
  charge(USAGE_UNITS)
  return { size = size, has_array = has_array, emptied = false }
end

-- Lua builds a table again when its unused slots run out, with a power of two of them. If entries
-- come and go, it does not grow by that, so a nearly full table is built again and again. Returns
-- the share of one new key. How full a table with an array part is, is not known.
local function rebuilding_price(usage)
  if usage.size < 1 then return 0 end -- stores by way of `__newindex` are not counted
  local _, bits = math.frexp(usage.size)
  local interval = math.ldexp(1, bits) - usage.size
  if usage.has_array and interval > ASSUMED_INTERVAL then interval = ASSUMED_INTERVAL end
  return REBUILD_UNITS * usage.size / interval
end

-- Comes before a store of nil, and before any store into a table that has had one.
function sandbox.note_store(target, key, value)
  if type(target) ~= "table" or key == nil or key ~= key then return end
  local run, is_absent = sandbox.run, rawget(target, key) == nil
  if not is_absent and value ~= nil then return end
  local usage = run.usages[target] or new_usage(target)
  run.usages[target] = usage
  if not is_absent then
    usage.size = usage.size - 1
  elseif not (usage.emptied and usage.emptied[key]) then
    local extends_list = key == usage.size + 1
    if usage.emptied and not extends_list then charge(rebuilding_price(usage)) end
    usage.emptied, usage.has_array = false, usage.has_array or may_be_in_array(key)
  end
  if value == nil then
    run.removed[target] = (run.removed[target] or 0) + 1
    usage.emptied = usage.emptied or {}
    usage.emptied[key] = true
  else
    usage.size = usage.size + 1
  end
end

sandbox.charge, sandbox.allocate, sandbox.halt, sandbox.skip = charge, charge, halt, string.match
