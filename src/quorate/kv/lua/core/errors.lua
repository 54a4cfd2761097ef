-- Errors that look as if the libraries were written in C.
local sandbox = ...
local charge = sandbox.charge
local getinfo, running = debug.getinfo, coroutine.running

local FRAME_UNITS, ERROR_UNITS = 80, 200
local MAX_LEVEL = 4000

-- Lua's error for a failed allocation, and what stands for that text if a script raises it.
local NO_MEMORY, QUOTED_NO_MEMORY = "not enough memory", {}

function sandbox.raise(problem)
  error(problem == NO_MEMORY and QUOTED_NO_MEMORY or problem, 0)
end

-- Tells an exception of Python or a lack of memory. Other nodes do not meet it, so it must stop
-- this one, and never become a result.
function sandbox.is_fatal(problem)
  return problem == NO_MEMORY or type(problem) == "userdata" and not rawequal(problem, sandbox.null)
end

-- Describes a frame of the script's own code or of its `pcall`, and returns its level too. The
-- innermost is number 1.
function sandbox.frame(thread, number)
  for level = 0, MAX_LEVEL do
    charge(FRAME_UNITS + level / 8)
    local frame = getinfo(thread, level, "Slf")
    if not frame then return nil end
    local is_pcall = frame.func == sandbox.globals.pcall and thread == running()
    if is_pcall or frame.currentline > 0 and frame.source ~= "=sandbox" then
      if number == 1 then return not is_pcall and frame, level end
      number = number - 1
    end
  end
end

local function position_of(frame)
  return frame and frame.short_src .. ":" .. frame.currentline .. ": " or ""
end

function sandbox.position(number)
  return position_of(sandbox.frame(running(), number))
end

function sandbox.fail(text)
  error(sandbox.position(1) .. text, 0)
end

-- As in Lua, the function has the name by which it was called, and `self` is not counted.
function sandbox.bad_argument(number, name, text)
  local frame, level = sandbox.frame(running(), 1)
  local called = frame and getinfo(level - 2, "n") or { name = "?" }
  if called.name and called.name ~= "" then name = called.name end
  local is_method = called.namewhat == "method"
  if is_method then number = number - 1 end
  local problem = is_method and number == 0 and "calling '" .. name .. "' on bad self"
    or "bad argument #" .. number .. " to '" .. name .. "'"
  error(position_of(frame) .. problem .. " (" .. text .. ")", 0)
end

-- Takes each error that was caught. Returns it as a script may see it, unless the run must end.
function sandbox.caught(problem)
  if sandbox.is_fatal(problem) then sandbox.halt(problem) end
  charge(ERROR_UNITS)
  if problem == QUOTED_NO_MEMORY then return NO_MEMORY end
  if type(problem) ~= "string" then return problem end
  local _, prefix = string.find(string.sub(problem, 1, 20), "^sandbox:%d+: ")
  if prefix then problem = string.sub(problem, prefix + 1) end
  -- To name a variable, Lua reads the function from its start.
  charge(#problem / 2 + 2 * sandbox.run.longest_code)
  return problem
end
