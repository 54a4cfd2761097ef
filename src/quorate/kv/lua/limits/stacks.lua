-- Keeps our own frames and variables out of all that a script can notice, from level 8 on.
--
-- Depth: a script is stopped before Lua's own limits, so the libraries always have room, whether
-- they are Lua or C. Only a function that calls a script back (`nest`), compiles, or asks for
-- `need_frames` lies within what is measured. It must keep its number of frames and calls from C.
--
-- Memory: of our own variables, a survey counts only those with the name `holding`, and adds those
-- with the name `holding_bytes`. A function that calls a script back must hold all its arguments
-- in this way, because any number of its calls can be under way.
local sandbox = ...
local charge, environment, python = sandbox.charge, sandbox.environment, sandbox.python
local getinfo, getlocal, getupvalue = debug.getinfo, debug.getlocal, debug.getupvalue
local getfenv, running, pcall, type = debug.getfenv, coroutine.running, pcall, type

-- Lua allows 200 nested calls from C. It allows 16,384 frames, and 20,000 after an overflow.
local MAX_FRAMES, FRAMES_AFTER_OVERFLOW, SPARE_CALLS, FEW_LEVELS = 15000, 20000, 9, 130
-- Each frame or call from C costs at least 12 units; a library adds up to 3 after its `nest`.
local PERIOD_DEPTH = sandbox.PERIOD_UNITS / 12 + 3
local UNCHECKED_PERIODS, DEEP_UNITS, MEASURING_UNITS = 8, 300, 100000
local MAX_LEVEL, FREE_LEVELS, LEVEL_UNITS, VISIT_UNITS = 4000, 200, 80, 40
local ITEM_BYTES, FRAME_BYTES, PAUSE_LEVELS, OWN_VARIABLES = 24, 80, 16, 16
local HOLD_UNITS, COPY_UNITS = 40, 8

local function is_of_script(value)
  return getfenv(value) == environment
end

------------------------------------------------------------------------ depth

local function fits(descend, count)
  local succeeded, problem = pcall(descend, count)
  if not succeeded and sandbox.is_fatal(problem) then sandbox.halt(problem) end
  return succeeded
end

local function nest_calls(count)
  if count == 1 then return end
  for _ in nest_calls, count - 1 do end -- an iterator is called from C
end

local free_frames

local function fill_stack(count)
  free_frames = count
  fill_stack(count + 1)
end

-- Raises an error unless this many frames fit. Returns how many more do, as far as that is known.
-- The levels of `getinfo` include finished tail calls, so only an overflow shows the true depth.
local function check_frames(count)
  if not getinfo(MAX_FRAMES - count, "") then return 0 end
  sandbox.allocate(MEASURING_UNITS)
  fits(fill_stack, 1)
  fits(fill_stack, 1)
  local spare = MAX_FRAMES - count - (FRAMES_AFTER_OVERFLOW - free_frames)
  if spare < 0 then error("stack overflow", 4) end
  return spare
end

-- Comes before a library recurses deeply.
function sandbox.need_frames(count)
  charge(DEEP_UNITS)
  check_frames(count)
end

-- Raises an error if calls are nested too deeply. Returns whether a whole period has room.
function sandbox.check_depth()
  local run, thread = sandbox.run, running()
  if thread == run.thread and not getinfo(FEW_LEVELS, "") then return true end
  sandbox.allocate(DEEP_UNITS) -- a script may fill the stacks of many coroutines
  run.safe_periods = run.safe_periods or setmetatable({}, { __mode = "k" })
  local periods = run.safe_periods[thread] or 0
  if periods < 1 then periods = UNCHECKED_PERIODS + check_frames(0) / PERIOD_DEPTH end
  run.safe_periods[thread] = periods - 1
  if fits(nest_calls, SPARE_CALLS + PERIOD_DEPTH) then return true end
  if not fits(nest_calls, SPARE_CALLS) then error("C stack overflow", 0) end
  return false
end

------------------------------------------------------------------------ errors

-- A tail call keeps the frame of its caller only for C. So none of our functions gets one.
sandbox.guards.builtins = setmetatable({}, {
  __index = function(_, callee)
    if getfenv(callee) == environment then return false end
    return type(callee) ~= "table" or not is_of_script(sandbox.metamethod(callee, "__call"))
  end,
})

-- Returns the level of the innermost library function that holds a value, or 0. Below it, a stack
-- is the same with and without the C.
local function first_holder(thread)
  for level = 0, FREE_LEVELS do
    for index = 1, math.huge do
      local name = getlocal(thread, level, index)
      if name == "holding" then return level end
      if not name then break end
    end
  end
  return 0
end

-- As in `errors.lua`, but the frames of the library that has failed are free.
function sandbox.frame(thread, number)
  charge(4 * LEVEL_UNITS)
  local level, paid, last_free = 0, 0, FREE_LEVELS
  while paid <= MAX_LEVEL do
    local frame = getinfo(thread, level, "Slf")
    if not frame then return nil end
    local is_pcall = frame.func == sandbox.globals.pcall and thread == running()
    local counts = is_pcall or is_of_script(frame.func)
    if level == FREE_LEVELS and paid == 0 then last_free = level + first_holder(thread) end
    if counts or paid > 0 or level > last_free then
      charge(LEVEL_UNITS + paid / 8)
      paid = paid + 1
    end
    if counts then
      if number == 1 then return not is_pcall and frame, level end
      number = number - 1
    end
    level = level + 1
  end
end

------------------------------------------------------------------------ memory

-- Returns its arguments in a list, if there are any. Lua does not show the values of `...`.
function sandbox.hold(...)
  local count = select("#", ...)
  if count == 0 then return nil end
  sandbox.allocate(HOLD_UNITS + 2 * count)
  return { ... }
end
sandbox.guards.hold = sandbox.hold

-- The values of the table `arg` stay on the stack, even if the script removes them from it.
function sandbox.guards.hold_arg(values)
  sandbox.allocate(HOLD_UNITS + COPY_UNITS * values.n)
  local copy = {}
  for index = 1, values.n do copy[index] = values[index] or false end
  return copy
end

-- Replaces how `survey.lua` visits threads and functions. `add` takes bytes and units, and returns
-- whether the survey is over.
function sandbox.hide_own_code(visit, reach, add)
  local function reach_if_held(name, value)
    if name == "holding" then reach(value) end
    if name == "holding_bytes" then add(value, 0) end
    return name
  end

  local visit_upvalues = visit["function"]
  visit["function"] = function(closure)
    if is_of_script(closure) then return visit_upvalues(closure) end
    local index = 1
    while reach_if_held(getupvalue(closure, index)) do index = index + 1 end
  end

  -- `counting.py` notes the number of a function's own registers in place of its last line.
  local function visit_registers(thread, level, closure, frames)
    local count = getinfo(closure, "S").lastlinedefined
    for index = 1, count do
      local _, value = getlocal(thread, level, index)
      reach(value)
    end
    add(FRAME_BYTES + ITEM_BYTES * count, LEVEL_UNITS + (count + 2) * frames / 8)
    reach(closure)
    -- Below a metamethod, the registers of the guards would keep their last values alive.
    repeat count = count + 1 until not debug.setlocal(thread, level, count, nil)
  end

  -- To find a level, Lua walks down to it. `reach` has the pause points.
  function visit.thread(thread)
    local bodies, handles, frames = sandbox.run.bodies, sandbox.run.handles, 0
    reach(bodies and bodies[thread])
    reach(handles and handles[thread])
    for level = 0, math.huge do
      local frame = getinfo(thread, level, "f")
      if not frame then return end
      if is_of_script(frame.func) then
        frames = frames + 1
        visit_registers(thread, level, frame.func, frames)
      elseif frame.func then
        local index = 1
        while reach_if_held(getlocal(thread, level, index)) do
          if frame.func == table.sort then reach((select(2, getlocal(thread, level, index)))) end
          index = index + 1
        end
        if frames > 0 then -- it has called the script, so it is there with and without the C
          frames = frames + 1
          add(0, LEVEL_UNITS + OWN_VARIABLES * frames / 8)
        end
        if level % PAUSE_LEVELS == PAUSE_LEVELS - 1 then python.pause_collection() end
      elseif frames > 0 then -- a finished tail call
        add(0, VISIT_UNITS + frames / 8)
        reach(nil)
      end
      if add(0, 0) then return end
    end
  end
end
