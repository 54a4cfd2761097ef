-- What level 7 adds to the guards and the compiler that it shares with level 6.
local sandbox = ...
local getinfo, select = debug.getinfo, select

local HOLD_UNITS, CODE_BYTES_PER_STEP, COPIES_OF_SOURCE = 40, 4, 6
local FEW_FRAMES = 32

if sandbox.native.reuse_blocks then sandbox.native.reuse_blocks() end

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
