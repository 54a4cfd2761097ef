-- What level 6 has in place of `budget.lua`, `memory.lua` and `long_calls.lua`: one budget for work
-- and memory, in units of about 10 nanoseconds or 8 bytes.
local sandbox = ...
local error, sethook = error, debug.sethook

local PERIOD, PERIOD_UNITS = 400, 500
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

sandbox.charge, sandbox.allocate, sandbox.halt, sandbox.skip = charge, charge, halt, string.match
