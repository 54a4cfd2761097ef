-- The budget of a run from level 7 on, in units of about 10 nanoseconds, and its end by a limit.
local sandbox = ...
local error, insert, sethook = error, table.insert, debug.sethook

local PERIOD, PERIOD_UNITS = 400, 500
local CHECKPOINT_UNITS, STACK_UNITS = 50000, 4000
local BYTES_PER_UNIT, SMALL_UNITS = 8, 8192 -- less memory is left to the next checkpoint
local SPENT = "the budget is spent" -- `scripting/host.py` has the text for clients

-- The hook may interrupt a change to `left`, so all that it leads to adds to `counted` instead.
-- The next checkpoint is due when `left` falls below `mark`.
local left, counted, mark = math.huge, 0, 0
local period_price, reason, opened, claimed = PERIOD_UNITS, nil, 0, 0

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

-- Like `charge`, for work that takes memory with each unit.
function sandbox.allocate(units)
  left = left - units
  if not (left >= mark) then checkpoint() end
  if units > SMALL_UNITS then sandbox.make_room(units * BYTES_PER_UNIT) end
  claimed = claimed + units
end

local function hook()
  counted, mark = counted + period_price, mark + period_price
  if left < mark then checkpoint() end
end

-- The stack of one coroutine is bounded, but a script may fill many.
local function coroutine_hook()
  claimed = claimed + STACK_UNITS
  hook()
end

-- Charges a survey, which runs without a hook. It is no part of `units_spent`.
function sandbox.charge_survey(units)
  counted, mark, opened = counted + units, mark + units, opened - units
end

-- Counts the instructions of a new coroutine. Each period is paid at its start.
function sandbox.watch(thread)
  local threads = sandbox.threads
  left = left - period_price
  insert(threads, thread) -- in one instruction, for a survey changes the list
  sethook(thread, #threads == 1 and hook or coroutine_hook, "", PERIOD)
  return thread
end

-- Makes each further instruction two units dearer.
function sandbox.raise_price()
  period_price = period_price + 2 * PERIOD
end

function sandbox.units_left()
  return left - counted
end

function sandbox.units_spent()
  return opened - left + counted
end

function sandbox.claimed_bytes()
  return claimed * BYTES_PER_UNIT
end

function sandbox.open_budget(units)
  left, period_price, reason, opened, claimed = units, PERIOD_UNITS, nil, units, 0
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
