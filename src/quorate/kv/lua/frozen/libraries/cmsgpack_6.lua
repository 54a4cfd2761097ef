-- The library `cmsgpack` (lua-cmsgpack 0.4.0). As in Redis, it knows neither "bin" nor "ext".

local sandbox = ...
local arguments, bytes = sandbox.arguments, sandbox.bytes
local allocate, charge, fail = sandbox.allocate, sandbox.charge, sandbox.fail
local from_word, to_integer = bytes.from_word, bytes.to_integer
local byte, char, sub, select, type = string.byte, string.char, string.sub, select, type

local MAX_PACK_DEPTH = 16 -- deeper tables are packed as nil
local MAX_UNPACK_DEPTH = 1000
local MAX_VALUES = 8000 -- arguments and results of a function of C
local TWO_31, TWO_32, TWO_63 = 0x80000000, 4294967296, 9223372036854775808
local MISSING = "Missing bytes in input."

local BYTES = {}
for code = 0, 255 do BYTES[code] = char(code) end

local library = {
  _NAME = "cmsgpack",
  _VERSION = "lua-cmsgpack 0.4.0",
  _COPYRIGHT = "Copyright (C) 2012, Salvatore Sanfilippo",
  _DESCRIPTION = "MessagePack C implementation for Lua",
}
sandbox.globals.cmsgpack = library

-- Returns a tag with a number of 16 bits, or the next tag with one of 32 bits.
local function tagged(tag, value)
  if value > 0xffff or value < -0x8000 then return BYTES[tag + 1] .. from_word(value) end
  local low = value % 256
  return char(tag, (value - low) / 256 % 256, low)
end

local function pack_number(value)
  if value % 1 ~= 0 or value >= TWO_63 or value < -TWO_63 then
    local single, is_exact = bytes.from_float(value)
    return is_exact and "\202" .. single or "\203" .. bytes.from_double(value)
  end
  if value >= -32 and value < 128 then return BYTES[value % 256] end
  local tag = value < 0 and 0xd0 or 0xcc
  if value >= -128 and value < 256 then return char(tag, value % 256) end
  if value >= -TWO_31 and value < TWO_32 then return tagged(tag + 1, value) end
  return BYTES[tag + 3] .. bytes.from_long(value)
end

-- Returns the number of entries, and whether their keys are the numbers from 1 on.
local function measure(entries)
  local count, highest = 0, 0
  for key in sandbox.traverse(entries) do
    count = count + 1
    if highest then
      if key == count or type(key) == "number" and key > 0 and key % 1 == 0 then
        if key > highest then highest = key end
      else
        highest = nil
      end
    end
  end
  return count, highest == count
end

-- Writes a value to the pieces from `at` on; returns the next free position.
local function write(value, pieces, at, depth)
  local kind = type(value)
  if kind == "string" then
    local size = #value
    pieces[at] = size < 32 and BYTES[0xa0 + size] or size < 256 and char(0xd9, size)
      or tagged(0xda, size)
    pieces[at + 1] = value
    return at + 2
  elseif kind == "number" then
    pieces[at] = pack_number(value)
  elseif kind == "table" and depth < MAX_PACK_DEPTH then
    local count, is_array = measure(value)
    pieces[at] = count < 16 and BYTES[(is_array and 0x90 or 0x80) + count]
      or tagged(is_array and 0xdc or 0xde, count)
    at, depth = at + 1, depth + 1
    if is_array then
      for index = 1, count do at = write(value[index], pieces, at, depth) end
    else
      for key, entry in sandbox.traverse(value) do
        at = write(entry, pieces, write(key, pieces, at, depth), depth)
      end
    end
    return at
  else
    pieces[at] = value == true and "\195" or value == false and "\194" or "\192"
  end
  return at + 1
end

function library.pack(...)
  local count, values, pieces, at = select("#", ...), { ... }, {}, 1
  charge(30 + 2 * count)
  if count == 0 then sandbox.bad_argument(0, "pack", "MessagePack pack needs input.") end
  if 2 * count > MAX_VALUES then
    sandbox.bad_argument(0, "pack", "Too many arguments for MessagePack pack.")
  end
  for position = 1, count do at = write(values[position], pieces, at, 0) end
  return (bytes.join(pieces, at - 1))
end

-- For each tag its kind, and either the number that it contains or the width of the one after it.
local KINDS, NUMBERS, WIDTHS = {}, {}, {}
for kind, range in pairs({ map = { 0x80, 15 }, array = { 0x90, 15 }, string = { 0xa0, 31 } }) do
  for size = 0, range[2] do KINDS[range[1] + size], NUMBERS[range[1] + size] = kind, size end
end
for value = -32, 127 do KINDS[value % 256], NUMBERS[value % 256] = "value", value end
KINDS[0xc0], KINDS[0xc2], KINDS[0xc3] = "value", "value", "value"
NUMBERS[0xc2], NUMBERS[0xc3] = false, true
for first, row in pairs({
  [0xca] = { "value", 4, 8, 1, 2, 4, 8, 1, 2, 4, 8 }, -- float, double, unsigned, signed
  [0xd9] = { "string", 1, 2, 4 },
  [0xdc] = { "array", 2, 4 },
  [0xde] = { "map", 2, 4 },
}) do
  for index = 2, #row do
    KINDS[first + index - 2], WIDTHS[first + index - 2] = row[1], row[index]
  end
end
local FLOATS = { [0xca] = bytes.to_float, [0xcb] = bytes.to_double }

-- Returns a value and the position after it.
local function read(data, at, depth)
  local tag = byte(data, at) or fail(MISSING)
  local kind, number, width = KINDS[tag], NUMBERS[tag], WIDTHS[tag]
  at = at + 1
  if width then
    if at + width - 1 > #data then fail(MISSING) end
    -- Redis reads 0xcf, the unsigned integer of 64 bits, with a sign.
    number = (FLOATS[tag] or to_integer)(data, at, width, tag >= 0xcf and tag <= 0xd3)
    at = at + width
  end
  if kind == "value" then return number, at end
  if kind == "string" then
    local last = at + number - 1
    if last > #data then fail(MISSING) end
    if not width then return sub(data, at, last), last + 1 end
    allocate(number / 8)
    return sandbox.made(sub(data, at, last)), last + 1
  end
  if not kind then fail("Bad data format in input.") end
  if depth == MAX_UNPACK_DEPTH then sandbox.halt("MessagePack nested too deeply") end
  charge(15)
  local entries = {}
  depth = depth + 1
  if kind == "array" then
    for index = 1, number do entries[index], at = read(data, at, depth) end
  else
    local has_nil = false
    for _ = 1, number do
      local key, value
      key, at = read(data, at, depth)
      value, at = read(data, at, depth)
      if key == nil then error("table index is nil", 0) end
      if key ~= key then error("table index is NaN", 0) end
      if type(key) == "table" then sandbox.check_key(key) end
      has_nil = has_nil or value == nil
      if has_nil then sandbox.charge_store(entries, key, value) end
      entries[key] = value
    end
  end
  return entries, at
end

-- Returns a list of results with its first and last index. Index 0 has the next offset.
local function read_values(data, limit, offset)
  if offset < 0 or limit < 0 then
    local request = "offset of " .. arguments.int(offset) .. " and limit of " .. #data
    fail("Invalid request to unpack with " .. request .. ".")
  elseif offset > #data then
    fail("Start offset " .. arguments.int(offset) .. " greater than input length " .. #data .. ".")
  end
  local reads_all, values, count, at = limit == 0 and offset == 0, {}, 0, offset + 1
  while at <= #data and (reads_all or count < limit) do
    count = count + 1
    if count + 4 > MAX_VALUES then
      local advice = "use unpack_one or unpack_limit instead."
      fail("stack overflow (too many return values at once; " .. advice .. ")")
    end
    values[count], at = read(data, at, 0)
  end
  values[0] = at > #data and -1 or at - 1
  sandbox.spread(count + 1)
  return values, reads_all and 1 or 0, count
end

function library.unpack(...)
  return unpack(read_values(arguments.string(..., 1, "unpack", select("#", ...)), 0, 0))
end

function library.unpack_one(...)
  local count, data, offset = select("#", ...), ...
  offset = offset == nil and 0 or arguments.long(offset, 2, "unpack_one", count)
  return unpack(read_values(arguments.string(data, 1, "unpack_one", count), 1, offset))
end

function library.unpack_limit(...)
  local count, data, limit, offset = select("#", ...), ...
  limit = arguments.long(limit, 2, "unpack_limit", count)
  offset = offset == nil and 0 or arguments.long(offset, 3, "unpack_limit", count)
  return unpack(read_values(arguments.string(data, 1, "unpack_limit", count), limit, offset))
end
