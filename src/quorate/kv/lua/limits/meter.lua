-- The budget of a run from level 8 on, in units of about 10 nanoseconds, and its end by a limit.
--
-- A script's code takes the price of its instructions from the global `?period` (`counting.py`),
-- and calls `tick` when that is used up. Everything else pays with `charge` or `allocate`. All
-- prices are multiples of a power of two, so sums are exact in any order.
local sandbox = ...
local error = error

local PERIOD_UNITS, NEST_UNITS, CHECKPOINT_UNITS = 600, 48, 50000
local BYTES_PER_UNIT, SMALL_UNITS = 8, 8192 -- less memory is left to the next checkpoint
local CALLING_RATE = 8
local SPENT = "the budget is spent" -- `scripting/host.py` has the text for clients

local environment = {}

-- The units until the next checkpoint, those after it, and those that have taken memory.
local near, far, claimed = math.huge, 0, 0
local granted, rate, opened, reason = 0, 1, 0, nil

local function force_checkpoint()
  near, far = -1, near + far + 1
end

-- Ends the run. All that catches errors calls `charge`, which raises this one again.
local function halt(why)
  reason = reason or why
  force_checkpoint()
  error(reason, 0)
end

local function checkpoint()
  local left = near + far
  if reason or not (left >= 0) then halt(SPENT) end
  near = left < CHECKPOINT_UNITS and left or CHECKPOINT_UNITS
  far = left - near
  sandbox.make_room(0)
end

local function charge(units)
  near = near - units
  if not (near >= 0) then checkpoint() end
end

-- Like `charge`, for work that takes memory with each unit.
function sandbox.allocate(units)
  near = near - units
  if not (near >= 0) then checkpoint() end
  if units > SMALL_UNITS then sandbox.make_room(units * BYTES_PER_UNIT) end
  claimed = claimed + units
end

-- A survey is no part of `units_spent`.
function sandbox.charge_survey(units)
  near, opened = near - units, opened - units
end

-- Pays for the instructions so far. The next ones begin with a `tick`.
local function end_period()
  near = near - (granted - environment["?period"]) * rate
  granted, environment["?period"] = 0, 0
end

local function tick()
  end_period()
  if sandbox.check_depth() then granted, environment["?period"] = PERIOD_UNITS, PERIOD_UNITS end
  if not (near >= 0) then checkpoint() end
end

-- Comes before a library calls a function that the script has chosen (`stacks.lua`).
function sandbox.nest()
  local units = environment["?period"] - NEST_UNITS
  environment["?period"] = units
  if units < 0 then tick() end
end

-- Adds the plain price to that of each further instruction.
function sandbox.raise_price()
  rate = rate + 1
end

-- For a run in which the cheapest instructions may call a library.
function sandbox.raise_price_to_calls()
  rate = math.max(rate, CALLING_RATE)
end

function sandbox.units_left()
  return near + far
end

function sandbox.units_spent()
  return opened - near - far
end

function sandbox.claimed_bytes()
  return claimed * BYTES_PER_UNIT
end

function sandbox.open_budget(units)
  near = units < CHECKPOINT_UNITS and units or CHECKPOINT_UNITS
  far, claimed, rate, opened, reason = units - near, 0, 1, units, nil
  granted, environment["?period"] = PERIOD_UNITS, PERIOD_UNITS
end

-- Returns the units that are left, and the reason if the run was halted.
function sandbox.close_budget()
  local left = near + far - (granted - environment["?period"]) * rate
  return left, reason or left < 0 and SPENT or nil
end

-- The C reads and writes the upvalues of this function.
local function counters()
  return near, far, claimed
end

sandbox.shared = {}
local make_twin = sandbox.native.open_twins and sandbox.native.open_twins(sandbox, counters)

-- Returns the twin in C of a function (`native/twins.h`), or without the C that function.
function sandbox.twin(name, original)
  return make_twin and assert(make_twin(name, original)) or original
end

sandbox.charge, sandbox.halt, sandbox.tick, sandbox.end_period = charge, halt, tick, end_period
sandbox.environment, sandbox.PERIOD_UNITS = environment, PERIOD_UNITS
