-- Checks and converts the arguments of library functions.
--
-- Each check takes the value, its position, the name of the function, and the number of arguments,
-- which tells "nil" from "no value". C leaves open what integer a number out of range becomes;
-- here it becomes on every machine what it becomes in Redis on x86-64.

local sandbox = ...
local type = type

local TWO_31, TWO_32, TWO_63 = 0x80000000, 4294967296, 9223372036854775808

local arguments = {}
sandbox.arguments = arguments

local function refuse(expected, value, position, name, count)
  local found = position > count and "no value" or type(value)
  sandbox.bad_argument(position, name, expected .. " expected, got " .. found)
end

function arguments.check(expected, value, position, name, count)
  if type(value) ~= expected then refuse(expected, value, position, name, count) end
end

function arguments.string(value, position, name, count)
  local kind = type(value)
  if kind == "string" then return value end
  if kind ~= "number" then refuse("string", value, position, name, count) end
  return (sandbox.text(value))
end

local function number(value, position, name, count)
  local kind = type(value)
  if kind == "number" then return value end
  return kind == "string" and sandbox.number(value)
    or refuse("number", value, position, name, count)
end
arguments.number = number

-- Returns a signed integer of 64 bits.
local function long(value, position, name, count)
  if type(value) ~= "number" then value = number(value, position, name, count) end
  if value >= 0 and value < TWO_63 then return value - value % 1 + 0 end
  if value < 0 and value > -TWO_63 then return value + -value % 1 end
  return -TWO_63
end
arguments.long = long

-- Returns a signed integer of 32 bits.
function arguments.int(value, position, name, count)
  value = long(value, position, name, count) % TWO_32
  return value < TWO_31 and value or value - TWO_32
end

-- Returns an integer that stands for its lowest 64 bits.
function arguments.unsigned(value, position, name, count)
  value = number(value, position, name, count)
  if value >= TWO_63 then return value < 2 * TWO_63 and value or 0 end
  return (long(value))
end
