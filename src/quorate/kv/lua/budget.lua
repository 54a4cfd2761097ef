-- The budget of a run from level 7 on, in units of about 10 nanoseconds, and its end by a limit.
local sandbox = ...
local error, sethook = error, debug.sethook

local PERIOD, PERIOD_UNITS = 400, 500
local CHECKPOINT_UNITS = 50000
local SPENT = "the budget is spent" -- `script_host.py` has the text for clients

-- The hook may interrupt `charge`, so only `charge` changes `left`, and all else adds to `counted`.
-- The next checkpoint is due when `left` falls below `mark`.
local left, counted, mark = math.huge, 0, 0
local period_price, reason = PERIOD_UNITS, nil

-- Ends the run. All that catches errors calls `charge`, which raises this one again.
local function halt(why)
  mark, reason = math.huge, reason or why
  error(reason, 0)
end

local function checkpoint()
  if reason or not (left >= counted) then halt(SPENT) end
  mark = math.max(counted, left - CHECKPOINT_UNITS)
  sandbox.make_room(0)
end

local function charge(units)
  left = left - units
  if not (left >= mark) then checkpoint() end
end

local function hook()
  counted, mark = counted + period_price, mark + period_price
  if left < mark then checkpoint() end
end

-- Charges work that was done where no hook runs.
function sandbox.count(units)
  counted, mark = counted + units, mark + units
end

-- Counts the instructions of a new coroutine. Each period is paid at its start.
function sandbox.watch(thread)
  local threads = sandbox.threads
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
  mark = units > CHECKPOINT_UNITS and units - CHECKPOINT_UNITS or 0
end

-- Returns the units that are left, and the reason if the run was halted.
function sandbox.close_budget()
  local threads = sandbox.threads
  for index = #threads, 1, -1 do
    sethook(threads[index])
    threads[index] = nil
  end
  local units = left - counted
  left, counted, mark = math.huge, 0, 0
  return units, reason or units < 0 and SPENT or nil
end

sandbox.charge, sandbox.halt, sandbox.threads = charge, halt, {}
