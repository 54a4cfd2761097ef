-- Operations on values that are charged by their size, and are the same on every machine.
local sandbox = ...
local allocate, charge = sandbox.allocate, sandbox.charge
local type, tonumber = type, tonumber

local HASHED_BYTES, FREE_BYTES, PYTHON_UNITS = 32, 32768, 60

-- Takes and returns a new string. Once a run has many of its length, see `similar_strings.py`.
function sandbox.made(text)
  if #text < HASHED_BYTES then return text end
  local totals, size = sandbox.run.bytes_by_length, #text
  local total = totals[size] or 0
  totals[size] = total + size
  if total > FREE_BYTES then charge(PYTHON_UNITS + sandbox.python.add_string(text)) end
  return text
end

function sandbox.text(number)
  if number ~= number then return "nan" end -- its sign depends on the processor
  charge(number < 1e20 and number > -1e20 and 60 or 200)
  return number .. ""
end

function sandbox.number(value)
  if type(value) == "string" then charge(20 + 2 * #value) end
  return tonumber(value)
end

-- Lua calls `strcoll` for each zero byte in two strings.
function sandbox.charge_comparison(one, other)
  if type(one) == "string" and type(other) == "string" then
    charge(#one < #other and #one or #other)
  end
end

function sandbox.less(one, other)
  sandbox.charge_comparison(one, other)
  return one < other
end

-- Pays for a list of values, and for the frames that may wait to pass it on.
function sandbox.spread(count)
  if count <= 0 then return end
  local run = sandbox.run
  if count > run.widest then
    charge(run.passes * (count - run.widest) / 4)
    run.widest = count
  end
  allocate(4 * count)
end
