-- Keeps a library's function between calls, so that a call need not load the library (level 11).
--
-- No call may see a trace of an earlier one. So a function is kept only if it reaches nothing but
-- immutable values and functions of its library, and its variables are reset after each call.
-- Whether it is kept depends on the library's text alone, and so is the same on all nodes.
local sandbox = ...
local getinfo, getupvalue, setupvalue = debug.getinfo, debug.getupvalue, debug.setupvalue

local MAX_VARIABLES, MAX_STRING_BYTES = 1000, 16 * 1024

-- By compiled library and name.
local kept = setmetatable({}, { __mode = "k" })

-- Returns the variables that a function can reach, or nil if one of them may hold state.
local function variables_of(callback)
  local variables, closures, seen, bytes = {}, { callback }, { [callback] = true }, 0
  for _, closure in ipairs(closures) do
    local info = getinfo(closure, "Su")
    if info.source ~= "@user_function" then return nil end -- such as an iterator of `gmatch`
    for index = 1, info.nups do
      local _, value = getupvalue(closure, index)
      local kind = type(value)
      if kind == "function" then
        if not seen[value] then seen[value], closures[#closures + 1] = true, value end
      elseif kind == "string" then
        bytes = bytes + #value
      elseif kind ~= "number" and kind ~= "boolean" and kind ~= "nil" then
        return nil
      end
      variables[#variables + 1] = { closure, index, value }
    end
    if #variables > MAX_VARIABLES or bytes > MAX_STRING_BYTES then return nil end
  end
  return variables
end

-- Takes the function of a library that was just loaded. Returns whether it can be kept.
function sandbox.keep_function(body, name, callback)
  local variables = variables_of(callback)
  if not variables then return false end
  kept[body] = kept[body] or {}
  kept[body][name] = { callback = callback, variables = variables }
  return true
end

function sandbox.kept_function(body, name)
  return kept[body][name].callback
end

function sandbox.reset_function(body, name)
  for _, variable in ipairs(kept[body][name].variables) do
    setupvalue(variable[1], variable[2], variable[3])
  end
end
