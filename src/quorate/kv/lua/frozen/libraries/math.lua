-- The library `math`. Only functions with exactly defined results come from the C library; the
-- others are in elementary.py.

local sandbox = ...
local charge, calculate = sandbox.charge, sandbox.python.calculate
local to_number, to_int = sandbox.arguments.number, sandbox.arguments.int
local abs, floor, frexp, ldexp, huge = math.abs, math.floor, math.frexp, math.ldexp, math.huge
local select, type = select, type

local TWO_24, TWO_31, TWO_32, TWO_53 = 0x1000000, 0x80000000, 4294967296, 9007199254740992
local DEGREE = math.pi / 180
local ELEMENTARY_PRICE = 1400

local library = { pi = math.pi, huge = huge }
sandbox.globals.math = library

local function unary(name, apply)
  library[name] = function(...)
    local value = ...
    if type(value) ~= "number" then value = to_number(value, 1, name, select("#", ...)) end
    return apply(value)
  end
end

local function binary(name, to_second, apply)
  library[name] = function(...)
    local count, first, second = select("#", ...), ...
    second = to_second(second, 2, name, count)
    return (apply(to_number(first, 1, name, count), second))
  end
end

for name in string.gmatch("abs ceil floor modf sqrt", "[^ ]+") do unary(name, math[name]) end
unary("deg", function(angle) return angle / DEGREE end)
unary("rad", function(angle) return angle * DEGREE end)
binary("ldexp", to_int, ldexp)

unary("frexp", function(value)
  if abs(value) < huge then return frexp(value) end
  return value, 0
end)

local function remainder(dividend, divisor)
  charge(abs(dividend / divisor) < TWO_53 and 20 or 1200) -- a step for each bit of the quotient
  return math.fmod(dividend, divisor)
end
binary("fmod", to_number, remainder)
binary("mod", to_number, remainder)

for name in string.gmatch("exp log log10 sin cos tan asin acos atan sinh cosh tanh", "[^ ]+") do
  unary(name, function(value)
    charge(ELEMENTARY_PRICE)
    local result = calculate(name, value)
    return result == value and value or result -- keeps the sign of a zero
  end)
end

binary("atan2", to_number, function(height, width)
  if height == 0 and width == width then
    if width > 0 or 1 / width > 0 then return height end
    return 1 / height > 0 and math.pi or -math.pi
  end
  charge(ELEMENTARY_PRICE)
  return calculate("atan2", height, width)
end)

binary("pow", to_number, function(base, exponent)
  if exponent == 0 or base == 1 then return 1 end
  if exponent == 2 then return base * base end
  if exponent == 0.5 and base > 0 then return math.sqrt(base) end
  if exponent % 1 == 0 then
    local times = abs(exponent)
    if base == 2 and times < TWO_24 then return ldexp(1, exponent) end
    if base == 0 and times % 2 == 1 then return exponent > 0 and base or 1 / base end
    if base % 1 == 0 and times < 53 then
      local product = base
      for _ = 2, times do product = product * base end
      if abs(product) < TWO_53 then return exponent > 0 and product or 1 / product end
    end
  end
  charge(ELEMENTARY_PRICE)
  return calculate("pow", base, exponent)
end)

for name, direction in pairs({ max = 1, min = -1 }) do
  library[name] = function(...)
    local count, best, other = select("#", ...), ...
    local values = count > 2 and { ... }
    best = to_number(best, 1, name, count)
    for position = 2, count do
      if values then other = values[position] end
      other = to_number(other, position, name, count)
      if other * direction > best * direction then best = other end
    end
    return best
  end
end

-- The generator is lrand48 of POSIX, as in Redis. Its 48 bits are multiplied in halves.
local function next_fraction()
  local run = sandbox.run
  local state = run.random or sandbox.python.seed()
  local low = state % TWO_24
  local high = ((state - low) / TWO_24 * 0xECE66D + low * 0x5DE) % TWO_24
  run.random = (high * TWO_24 + low * 0xECE66D + 11) % (TWO_24 * TWO_24)
  return floor(run.random / 0x20000) % (TWO_31 - 1) / (TWO_31 - 1)
end

function library.random(...)
  local fraction, count, first, second = next_fraction(), select("#", ...), ...
  if count == 0 then return fraction end
  if count > 2 then sandbox.fail("wrong number of arguments") end
  local low, high = 1, to_int(first, 1, "random", count)
  if count == 2 then low, high = high, to_int(second, 2, "random", count) end
  if low > high then sandbox.bad_argument(count, "random", "interval is empty") end
  local size = (high - low + 1 + TWO_31) % TWO_32 - TWO_31 -- overflows as in Redis
  return floor(fraction * size) + low
end

function library.randomseed(...)
  sandbox.run.random = to_int(..., 1, "randomseed", select("#", ...)) % TWO_32 * 0x10000 + 0x330E
end
