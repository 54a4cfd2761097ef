-- The limit on the memory of a run, from level 7 on. Lua's real heap decides nothing.
--
-- The work of a run bounds what it has allocated. When that bound says that the limit may be
-- reached, `survey.lua` counts what the script still holds, and collects the rest.
local sandbox = ...
local python, charge, units_left = sandbox.python, sandbox.charge, sandbox.units_left
local create, resume = coroutine.create, coroutine.resume

-- Bytes for each unit: of any work, of `allocate`, and of work that may fill many stacks.
local WORK_BYTES, ALLOCATED_BYTES, STACK_BYTES = 2, 8, 64
local SMALL_UNITS = 8192 -- left to the next checkpoint
local MIN_GARBAGE_BYTES, GARBAGE_RATIO = 64 * 1024 * 1024, 4

local function finish(succeeded, ...)
  if not succeeded then sandbox.halt((...)) end
  return ...
end

-- Calls a function where no hook runs. Its registers stay out of the stacks that are surveyed.
function sandbox.uncounted(body, ...)
  local thread = create(body)
  debug.sethook(thread)
  return finish(resume(thread, ...))
end

-- A survey has to find the function of a coroutine that has not begun.
function coroutine.create(body)
  local thread, run = create(body), sandbox.run
  if run then
    run.bodies = run.bodies or {}
    run.bodies[thread] = body
  end
  return thread
end

-- Returns a bound for all that the run has allocated so far.
local function allocated_bytes(run, command_units, reply_bytes)
  local units = run.units - units_left() - command_units
  return units * (run.bodies and STACK_BYTES or WORK_BYTES) + run.allocated * ALLOCATED_BYTES
    + reply_bytes
end

-- Ends the run unless this many more bytes fit. It is a pause point.
function sandbox.make_room(bytes)
  local run, command_units, reply_bytes = sandbox.run, python.checkpoint()
  local limit, held = run.max_bytes, run.held_bytes
  local grown = allocated_bytes(run, command_units, reply_bytes) - run.surveyed_bytes + bytes
  local allowed = math.min(limit - held, math.max(MIN_GARBAGE_BYTES, GARBAGE_RATIO * held))
  if grown > math.max(allowed, limit / GARBAGE_RATIO) then
    run.held_bytes = bytes > limit and 0 or sandbox.uncounted(sandbox.survey, limit - bytes)
    run.surveyed_bytes = allocated_bytes(run, command_units, reply_bytes)
    if run.held_bytes + bytes > limit then sandbox.halt(python.too_much_memory(limit)) end
  end
  python.check_memory(bytes)
end

-- For Python. After false, the next `charge` ends the run.
function sandbox.make_room_for_reply(bytes)
  local fits, problem = pcall(sandbox.make_room, bytes)
  if not fits then pcall(sandbox.halt, problem) end
  return fits
end

-- Like `charge`, for work that makes 8 bytes with each unit.
function sandbox.allocate(units)
  charge(units)
  if units > SMALL_UNITS then sandbox.make_room(units * ALLOCATED_BYTES) end
  local run = sandbox.run
  run.allocated = run.allocated + units
end
