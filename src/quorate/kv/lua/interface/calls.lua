-- The functions of `redis` that take a command. `bridge.py` checks its words and finds its price.
local sandbox = ...
local python, charge, units_left = sandbox.python, sandbox.charge, sandbox.units_left
local redis, type, select = sandbox.globals.redis, type, select

local MAX_STACKED_WORDS = 256 -- lupa copies all earlier arguments for each further one
local SMALL_BYTES, UNMEASURED_UNITS = 65536, 500000

-- Makes room for Python's copy of the words, and then calls Python.
local function send_measured(send, ...)
  local words, count, bytes = { ... }, select("#", ...), 0
  for index = 1, count do
    local word = words[index]
    if type(word) == "string" then
      bytes = bytes + #word
    elseif word == nil then
      words[index] = false -- a traversal would skip it
    end
  end
  if bytes > SMALL_BYTES then sandbox.make_room(bytes) end
  if count <= MAX_STACKED_WORDS then return send(units_left(), ...) end
  return python.call_with_list(send, units_left(), words)
end

-- Returns the reply to a script. A short array arrives as single values.
local function receive(raises, units, kind, ...)
  charge(units)
  if not kind then return ... end
  if kind == "array" then return { ... } end
  if kind == "ok" then return { ok = ... } end
  local problem = kind == "err" and ... or sandbox.failure(...)
  if raises then error(problem) end
  return problem
end

-- Each 8 bytes of a string have cost about a unit or more. So no word is longer than the work so
-- far allows, and a few words of a short run take at most 4 MB: they need not be measured.
local function caller(send, raises)
  return function(...)
    local left, count = units_left(), select("#", ...)
    local most_units = count * (sandbox.run.gross_units - left)
    if most_units <= UNMEASURED_UNITS and count <= MAX_STACKED_WORDS then
      return receive(raises, send(left, ...))
    end
    return receive(raises, send_measured(send, ...))
  end
end

redis.call, redis.pcall = caller(python.call, true), caller(python.call, false)
redis.acl_check_cmd = caller(python.check_call, true)

local setresp = redis.setresp
function redis.setresp(...)
  setresp(...)
  python.set_resp(sandbox.run.resp)
end
