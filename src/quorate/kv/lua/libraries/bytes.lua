-- Builds strings, and converts between numbers and their bytes, the highest byte first.

local sandbox = ...
local allocate, charge = sandbox.allocate, sandbox.charge
local byte, char, concat = string.byte, string.char, table.concat
local frexp, ldexp, huge = math.frexp, math.ldexp, math.huge

local TWO_31, TWO_32, TWO_52 = 0x80000000, 4294967296, 4503599627370496
local NAN = huge - huge

local bytes = {}
sandbox.bytes = bytes

-- Joins the first `count` strings of a list.
function bytes.join(pieces, count)
  local size = 0
  for index = 1, count do size = size + #pieces[index] end
  allocate(15 + 3 * count + size / 4)
  return (sandbox.made(concat(pieces, "", 1, count)))
end

-- Returns the lowest 4 bytes of an integer.
local function from_word(value)
  local low, half, three = value % 0x100, value % 0x10000, value % 0x1000000
  local top = (value % TWO_32 - three) / 0x1000000
  return char(top, (three - half) / 0x10000, (half - low) / 0x100, low)
end
bytes.from_word = from_word

local function to_word(text, at)
  local first, second, third, fourth = byte(text, at, at + 3)
  return ((first * 256 + second) * 256 + third) * 256 + fourth
end

-- Returns the lowest 8 bytes of an integer.
function bytes.from_long(value)
  charge(40)
  return from_word((value - value % TWO_32) / TWO_32) .. from_word(value)
end

-- Reads 1 to 8 bytes. Only the last addition can round.
function bytes.to_integer(text, at, size, is_signed)
  local value = byte(text, at)
  if is_signed and value > 127 then value = value - 256 end
  local last = at + size - (size > 4 and 5 or 1)
  for index = at + 1, last do value = value * 256 + byte(text, index) end
  return size > 4 and value * TWO_32 + to_word(text, last + 1) or value
end

local function split_sign(value)
  if value < 0 or value == 0 and 1 / value < 0 then return TWO_31, -value end
  return 0, value
end

-- Returns the nearest number of single precision, and whether it is exact. The bits of NaN depend
-- on the processor, so it is always written as 0/0 is on x86-64.
function bytes.from_float(value)
  if value ~= value then return "\255\192\0\0", false end
  local sign, size = split_sign(value)
  if size == 0 then return from_word(sign), true end
  local _, exponent = frexp(size)
  if size == huge or exponent > 128 then return from_word(sign + 0x7f800000), size == huge end
  if exponent < -125 then exponent = -125 end
  local scaled = ldexp(size, 24 - exponent)
  local rounded = scaled + TWO_52 - TWO_52
  return from_word(sign + (exponent + 125) * 0x800000 + rounded), rounded == scaled
end

function bytes.from_double(value)
  charge(40)
  if value ~= value then return "\255\248\0\0\0\0\0\0" end
  local sign, size = split_sign(value)
  if size == 0 then return from_word(sign) .. "\0\0\0\0" end
  if size == huge then return from_word(sign + 0x7ff00000) .. "\0\0\0\0" end
  local _, exponent = frexp(size)
  if exponent < -1021 then exponent = -1021 end
  local scaled = ldexp(size, 53 - exponent)
  local high = (scaled - scaled % TWO_32) / TWO_32
  return from_word(sign + (exponent + 1021) * 0x100000 + high) .. from_word(scaled)
end

local function compose(word, exponent, fraction, max_exponent, hidden_bit, bias)
  local size
  if exponent == max_exponent then
    size = fraction == 0 and huge or NAN
  elseif exponent == 0 then
    size = ldexp(fraction, 1 - bias)
  else
    size = ldexp(fraction + hidden_bit, exponent - bias)
  end
  return word < TWO_31 and size or -size
end

function bytes.to_float(text, at)
  local word = to_word(text, at)
  local fraction = word % 0x800000
  return compose(word, (word % TWO_31 - fraction) / 0x800000, fraction, 255, 0x800000, 150)
end

function bytes.to_double(text, at)
  local word = to_word(text, at)
  local high = word % 0x100000
  local fraction = high * TWO_32 + to_word(text, at + 4)
  return compose(word, (word % TWO_31 - high) / 0x100000, fraction, 2047, TWO_52, 1075)
end
