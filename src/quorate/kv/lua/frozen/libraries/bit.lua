-- The library `bit` (Lua BitOp 1.0.2): operations on 32 bits, with signed results.

local sandbox = ...
local to_number, bytes = sandbox.arguments.number, sandbox.bytes
local select, type = select, type

local TWO_31, TWO_32, TWO_52 = 0x80000000, 4294967296, 4503599627370496
local ROUNDER = 1.5 * TWO_52

local POWERS = {}
for exponent = 0, 32 do POWERS[exponent] = math.ldexp(1, exponent) end

-- The conjunctions of all numbers of 4 bits.
local AND = {}
for left = 0, 15 do
  AND[left] = { [0] = 0 }
  for right = 1, 15 do
    AND[left][right] = 2 * AND[math.floor(left / 2)][math.floor(right / 2)] + left * right % 2
  end
end

local library = {}
sandbox.globals.bit = library

-- BitOp adds a constant and takes the lowest 32 bits of the double. Returns them without sign.
local function to_bits(value, position, name, count)
  if type(value) ~= "number" then value = to_number(value, position, name, count) end
  value = value + ROUNDER
  if value >= TWO_52 and value < 2 * TWO_52 then return value % TWO_32 end
  return bytes.to_integer(bytes.from_double(value), 5, 4)
end

local function signed(value)
  return (value + TWO_31) % TWO_32 - TWO_31
end

local function conjunction(left, right)
  local result, weight = 0, 1
  while left > 0 and right > 0 do
    local left_digit, right_digit = left % 16, right % 16
    result = result + AND[left_digit][right_digit] * weight
    left = (left - left_digit) / 16
    right = (right - right_digit) / 16
    weight = weight * 16
  end
  return result
end

for name, apply in pairs({
  tobit = function(bits) return bits end,
  bnot = function(bits) return -1 - bits end,
  bswap = function(bits) return bytes.to_integer(string.reverse(bytes.from_word(bits)), 1, 4) end,
}) do
  library[name] = function(...)
    return signed(apply(to_bits(..., 1, name, select("#", ...))))
  end
end

for name, apply in pairs({
  band = conjunction,
  bor = function(left, right) return left + right - conjunction(left, right) end,
  bxor = function(left, right) return left + right - 2 * conjunction(left, right) end,
}) do
  library[name] = function(...)
    local count, bits, other = select("#", ...), ...
    local values = count > 2 and { ... }
    bits = to_bits(bits, 1, name, count)
    for position = count, 2, -1 do
      if values then other = values[position] end
      bits = apply(bits, to_bits(other, position, name, count))
    end
    return signed(bits)
  end
end

local function rotate_right(bits, power)
  local low = bits % power
  return (bits - low) / power + low * (TWO_32 / power)
end

for name, apply in pairs({
  lshift = function(bits, power) return bits * power % TWO_32 end,
  rshift = function(bits, power) return (bits - bits % power) / power end,
  arshift = function(bits, power) return (signed(bits) - bits % power) / power end,
  rol = function(bits, power) return rotate_right(bits, TWO_32 / power) end,
  ror = rotate_right,
}) do
  library[name] = function(...)
    local count, bits, places = select("#", ...), ...
    bits = to_bits(bits, 1, name, count)
    return signed(apply(bits, POWERS[to_bits(places, 2, name, count) % 32]))
  end
end

function library.tohex(...)
  local count, bits, digits = select("#", ...), ...
  bits = to_bits(bits, 1, "tohex", count)
  digits = count < 2 and 8 or signed(to_bits(digits, 2, "tohex", count))
  sandbox.charge(30)
  local text = string.format(digits < 0 and "%08X" or "%08x", bits)
  return string.sub(text, 9 - math.min(math.abs(digits), 8))
end
