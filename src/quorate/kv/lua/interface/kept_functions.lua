-- Keeps a library's function between calls, so that a call need not load the library (level 11).
--
-- No call may see a trace of an earlier one. So a function is kept only if it reaches nothing but
-- immutable values and functions of its library, and its variables are reset after each call.
-- Whether it is kept depends on the library's text alone, and so is the same on all nodes.
local sandbox = ...
local getinfo, getupvalue, setupvalue = debug.getinfo, debug.getupvalue, debug.setupvalue

local MAX_VARIABLES, VARIABLE_BYTES = 500, 8
local IS_IMMUTABLE = {
  ["nil"] = true, boolean = true, number = true, string = true, ["function"] = true,
}

-- By compiled library and name: the variables that a function reaches, grouped by closure.
local kept = setmetatable({}, { __mode = "k" })

-- Returns a closure's variables with their size, or false if one of them may hold state.
local function variables_of(closure)
  local info = getinfo(closure, "Su")
  if info.source ~= "@user_function" then return false end -- such as an iterator of `gmatch`
  local variables = { closure = closure, count = info.nups }
  local bytes = VARIABLE_BYTES * (1 + info.nups)
  for index = 1, info.nups do
    local _, value = getupvalue(closure, index)
    if not IS_IMMUTABLE[type(value)] then return false end
    variables[index], bytes = value, bytes + (type(value) == "string" and #value or 0)
  end
  return variables, bytes
end

-- Takes the functions of a library that was just loaded, and returns the names of those it keeps.
-- Its work and memory are in proportion to `room`, the length of the library's text.
function sandbox.keep_functions(body, registered, room)
  local known, names = {}, {}

  local function reach(callback)
    local reached, closures, seen, count = {}, { callback }, { [callback] = true }, 0
    for number, closure in ipairs(closures) do
      local variables, bytes = known[closure], 1
      if variables == nil then variables, bytes = variables_of(closure) end
      known[closure], room = variables, room - (bytes or 1)
      count = count + (variables and variables.count or math.huge)
      if count > MAX_VARIABLES or room < 0 then return nil end
      reached[number] = variables
      for index = 1, variables.count do
        local value = variables[index]
        if type(value) == "function" and not seen[value] then
          seen[value], closures[#closures + 1] = true, value
        end
      end
    end
    return reached
  end

  kept[body] = {}
  for _, entry in ipairs(registered) do
    local name, reached = entry.function_name, reach(entry.callback)
    if reached then kept[body][name], names[#names + 1] = reached, name end
  end
  return names
end

function sandbox.kept_function(body, name)
  return kept[body][name][1].closure
end

function sandbox.reset_function(body, name)
  for _, variables in ipairs(kept[body][name]) do
    for index = 1, variables.count do setupvalue(variables.closure, index, variables[index]) end
  end
end
