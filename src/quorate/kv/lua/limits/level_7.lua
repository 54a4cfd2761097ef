-- What level 7 adds to the guards, the compiler and the runs that it shares with level 6.
local sandbox = ...
local getinfo, select = debug.getinfo, select
local status, yield = coroutine.status, coroutine.yield

local HOLD_UNITS, CODE_BYTES_PER_STEP, COPIES_OF_SOURCE = 40, 4, 6
local FEW_FRAMES = 32
local SHORT_RUN_UNITS = 30000 -- an overflow takes 16,000 calls of at least two instructions

-- The coroutine of a short run serves the next run. Its stack overflows at the depth at which a new
-- one would, because a short run cannot have made it overflow before.
-- It shows no old values either: Lua clears the registers of a function when it calls it.
local spare, task, result

-- Reads `task` after the `yield` in `serve`, when it is that of the new run.
local function perform(...)
  return task(...)
end

local function serve()
  while true do result = perform(yield(result)) end
end

-- A new coroutine runs as far as a used one has, so that both count the same instructions.
function sandbox.take_thread(next_task)
  local thread = spare
  if not thread then
    thread = sandbox.create_thread(serve)
    coroutine.resume(thread)
  end
  spare, task = nil, next_task
  return sandbox.watch(thread)
end

function sandbox.release_thread(thread, units)
  spare, result = units < SHORT_RUN_UNITS and status(thread) == "suspended" and thread, nil
end

-- Only frames that are still under way can pass values on, so a short stack has few of them.
local pass_on = sandbox.guards.pass_on
function sandbox.guards.pass_on(added)
  local run = sandbox.run
  run.most_added = math.max(run.most_added or 0, added)
  local bound = FEW_FRAMES * run.most_added
  if run.passes > 2 * bound and not run.bodies and not getinfo(FEW_FRAMES, "") then
    run.passes = bound
  end
  pass_on(added)
end

-- Lua does not show the values of `...` in a frame.
function sandbox.guards.hold(...)
  local count = select("#", ...)
  if count == 0 then return end
  local closure, values = getinfo(2, "f").func, { ... }
  sandbox.allocate(HOLD_UNITS + 2 * count)
  local run = sandbox.run
  run.varargs = run.varargs or {}
  run.varargs[closure] = run.varargs[closure] or {}
  table.insert(run.varargs[closure], values)
end

-- The name of the locale, which the compiler puts aside, must not stay in a register. Code that a
-- script has loaded counts until its end.
local compile = sandbox.compile
function sandbox.compile(source, ...)
  local run = sandbox.run
  if run then sandbox.allocate(COPIES_OF_SOURCE * #source / 8) end
  local steps, problem, body, longest = sandbox.uncounted(compile, source, ...)
  if run and body then run.code_bytes = (run.code_bytes or 0) + CODE_BYTES_PER_STEP * steps end
  return steps, problem, body, longest
end
