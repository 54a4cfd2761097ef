-- Errors that look as if the libraries were written in C.
local sandbox = ...
local charge = sandbox.charge
local getinfo, running = debug.getinfo, coroutine.running

local FRAME_UNITS, ERROR_UNITS = 80, 200
local MAX_LEVEL = 4000

-- Describes a frame of the script's own code; the innermost is number 1.
function sandbox.frame(thread, number)
  for level = 0, MAX_LEVEL do
    charge(FRAME_UNITS + level / 8)
    local frame = getinfo(thread, level, "Sl")
    if not frame then return nil end
    if frame.currentline > 0 and frame.source ~= "=sandbox" then
      if number == 1 then return frame end
      number = number - 1
    end
  end
end

function sandbox.position(number)
  local frame = sandbox.frame(running(), number)
  return frame and frame.short_src .. ":" .. frame.currentline .. ": " or ""
end

function sandbox.fail(text)
  error(sandbox.position(1) .. text, 0)
end

function sandbox.bad_argument(number, name, text)
  sandbox.fail("bad argument #" .. number .. " to '" .. name .. "' (" .. text .. ")")
end

-- Takes each error that was caught. Returns it as a script may see it, unless the run must end.
function sandbox.caught(problem)
  if type(problem) == "userdata" and not rawequal(problem, sandbox.null) then
    sandbox.halt(problem) -- an exception of Python
  end
  charge(ERROR_UNITS)
  if type(problem) ~= "string" then return problem end
  local _, prefix = string.find(string.sub(problem, 1, 20), "^sandbox:%d+: ")
  if prefix then problem = string.sub(problem, prefix + 1) end
  -- To name a variable, Lua reads the function from its start.
  charge(#problem / 2 + 2 * sandbox.run.longest_code)
  return problem
end
