-- What level 6 has in place of `calls.lua`. It checks and pays for the words of a command itself.
local sandbox = ...
local python, charge, units_left = sandbox.python, sandbox.charge, sandbox.units_left
local allocate, type, select, call = sandbox.allocate, type, select, python.call_in_resp
local redis, failure, refuse = sandbox.globals.redis, sandbox.failure, sandbox.refuse

local CALL_UNITS, WORD_UNITS, NUMBER_UNITS, MAX_WORDS = 500, 15, 100, 7990

-- Pays for a command, or returns what is wrong with it.
local function check_words(...)
  local words, count = { ... }, select("#", ...)
  local units = CALL_UNITS + WORD_UNITS * count
  for index = 1, count do
    local word = words[index]
    local kind = type(word)
    if kind == "string" then
      units = units + #word / 8
    elseif kind == "number" then
      units = units + (word % 1 == 0 and word * word < 1e36 and NUMBER_UNITS or 5 * NUMBER_UNITS)
    else
      charge(count)
      return failure("Lua redis lib command arguments must be strings or integers")
    end
  end
  allocate(units)
  if count > MAX_WORDS then
    return failure("a command of a script has at most " .. MAX_WORDS .. " words: send it in parts")
  end
  return count == 0 and failure("Please specify at least one argument for this redis lib call")
end

local function caller(raises)
  return function(...)
    local problem = check_words(...)
    if not problem then
      local units, kind, value = call(units_left(), sandbox.run.resp, ...)
      charge(units)
      if not kind then return value end
      if kind == "ok" then return { ok = value } end
      problem = value
    end
    if raises then error(problem) end
    return problem
  end
end

redis.call, redis.pcall = caller(true), caller(false)

function redis.acl_check_cmd(...)
  local problem = check_words(...)
  if problem then error(problem) end
  local units, may = python.may_call(units_left(), ...)
  charge(units)
  if may == nil then refuse("Invalid command passed to redis.acl_check_cmd()") end
  return may
end
