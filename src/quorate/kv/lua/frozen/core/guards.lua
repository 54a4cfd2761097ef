-- What `instrumentation.py` calls before an instruction that counting alone does not make safe.
local sandbox = ...
local charge, number, metamethod = sandbox.charge, sandbox.number, sandbox.metamethod
local allocate, type, select, floor = sandbox.allocate, type, select, math.floor

local guards = {
  builtins = sandbox.builtins,
  charge = allocate,
  compare = sandbox.charge_comparison,
  made = sandbox.made,
  select = select,
  spread = sandbox.spread,
  store = sandbox.check_store,
  store_global = sandbox.refuse_write,
}

-- Arithmetic reads a string as a number.
function guards.operand(value)
  if type(value) == "string" then charge(20 + 2 * #value) end
end

function guards.operands(one, other)
  if type(one) == "string" then charge(20 + 2 * #one) end
  if type(other) == "string" then charge(20 + 2 * #other) end
end

-- These two return the result, or leave a metamethod or an error to the instruction.
function guards.power(base, exponent)
  if base == "?same" then -- see `compiler.py`
    return exponent
      or sandbox.fail("attempt to perform arithmetic on a " .. type(exponent) .. " value")
  end
  base, exponent = number(base), number(exponent)
  return base and exponent and sandbox.globals.math.pow(base, exponent)
end

-- In C, some processors multiply and subtract with a single rounding.
function guards.modulo(dividend, divisor)
  if type(dividend) ~= "number" or type(divisor) ~= "number" then
    dividend, divisor = number(dividend), number(divisor)
  end
  return dividend and divisor and dividend - floor(dividend / divisor) * divisor
end

-- Pays for a part of `..`, and returns its text if it is a number.
local function part(value)
  local kind = type(value)
  if kind == "string" then
    allocate(4 + #value / 8)
  elseif kind == "number" then
    return sandbox.text(value)
  end
end

local function is_text(value)
  return type(value) == "string" or type(value) == "number"
end

local function join_pair(one, other)
  if is_text(one) and is_text(other) then
    return (sandbox.made((part(one) or one) .. (part(other) or other)))
  end
  local method = metamethod(one, "__concat") or metamethod(other, "__concat")
  if method then return (method(one, other)) end
  if is_text(one) then one = other end
  sandbox.fail("attempt to concatenate a " .. type(one) .. " value")
end

-- Takes the parts of `a .. b .. c`. Returns nothing if the instruction may join them, or else the
-- result in a list: NaN has a sign, and what `__concat` returns would be joined free of charge.
function guards.concat(...)
  local parts, count = { ... }, select("#", ...)
  local units, is_special = 30, false
  for index = 1, count do
    local value = parts[index]
    local kind = type(value)
    if kind == "string" then
      units = units + #value / 8
    elseif kind == "number" and value < 1e20 and value > -1e20 then
      units = units + 60
    elseif kind == "number" or metamethod(value, "__concat") then
      is_special = true
    end
  end
  allocate(units)
  if not is_special then return nil end
  local result = parts[count]
  for index = count - 1, 1, -1 do result = join_pair(parts[index], result) end
  return { result }
end

function guards.varargs(...)
  sandbox.spread(select("#", ...))
end

-- `return x, f()` moves all values that `f` returns, and adds some.
function guards.pass_on(added)
  local run = sandbox.run
  run.passes = run.passes + added
  charge((added * run.widest + run.passes) / 4)
end

sandbox.guards = guards
