-- The limit on the memory of a run, from level 7 on. Lua's real heap decides nothing.
--
-- The work of a run bounds what it has allocated. When that bound says that the limit may be
-- reached, `survey.lua` counts what the script still holds, and collects the rest.
local sandbox = ...
local python = sandbox.python
local create, resume = coroutine.create, coroutine.resume

local WORK_BYTES = 2 -- what any work may allocate with each unit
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
  run.bodies = run.bodies or {}
  run.bodies[thread] = body
  return thread
end
sandbox.create_thread = create

-- Returns a bound for all that the run has allocated so far. It is a pause point.
local function allocated_bytes()
  local command_units, reply_bytes = python.checkpoint()
  local units = sandbox.units_spent() - command_units
  return units * WORK_BYTES + sandbox.claimed_bytes() + reply_bytes
end

-- Ends the run unless this many more bytes fit. A run may pass its limit by a quarter unnoticed:
-- near the limit it would else do nothing but surveys.
function sandbox.make_room(bytes)
  local run, allocated = sandbox.run, allocated_bytes()
  local limit, held = run.max_bytes, run.held_bytes or 0
  local room = math.max(limit - held, limit / 4)
  local allowed = math.min(room, MIN_GARBAGE_BYTES + GARBAGE_RATIO * held)
  if allocated - (run.surveyed_bytes or 0) + bytes > allowed then
    run.surveyed_bytes = allocated
    run.held_bytes = bytes > limit and 0 or sandbox.survey(limit - bytes)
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
