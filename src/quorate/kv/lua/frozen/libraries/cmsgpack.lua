-- The library `cmsgpack` (lua-cmsgpack 0.4.0). As in Redis, it knows neither "bin" nor "ext".
-- It is priced by formula (`priced_calls.lua`).

local sandbox = ...
local arguments, bytes = sandbox.arguments, sandbox.bytes
local charge, priced, traverse = sandbox.charge, sandbox.priced, sandbox.traverse
local build, fail, PRICES = priced.build, priced.fail, sandbox.PRICES
local from_word, to_integer = bytes.from_word, bytes.to_integer
local byte, char, sub, select, type = string.byte, string.char, string.sub, select, type

-- The prices in both directions. A key and its value are two items.
local TABLE, ITEM, WIDE_NUMBER = PRICES.TABLE, PRICES.ITEM, PRICES.WIDE_NUMBER
local NOTED_ENTRY = 100 -- for each entry that `removals.lua` has to see

local PART_ITEMS = 2048 -- between two pause points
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
  local is_whole = value % 1 == 0 and value < TWO_63 and value >= -TWO_63
  if is_whole and value >= -32 and value < 128 then return BYTES[value % 256] end
  priced.work(WIDE_NUMBER)
  if not is_whole then
    local single, is_exact = bytes.from_float(value)
    return is_exact and "\202" .. single or "\203" .. bytes.from_double(value)
  end
  local tag = value < 0 and 0xd0 or 0xcc
  if value >= -128 and value < 256 then return char(tag, value % 256) end
  if value >= -TWO_31 and value < TWO_32 then return tagged(tag + 1, value) end
  return BYTES[tag + 3] .. bytes.from_long(value)
end

-- Returns the count at which the next pause is due.
local function pause_after(count)
  sandbox.python.pause()
  return count + PART_ITEMS
end

-- Returns the number of entries, and whether their keys are the numbers from 1 on.
local function measure(entries)
  local count, highest, pause_at = 0, 0, PART_ITEMS
  for key in traverse(entries) do
    count = count + 1
    if count == pause_at then pause_at = pause_after(count) end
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

local pause_at_piece

-- Writes a value to the pieces from `at` on; returns the next free position.
local function write(value, pieces, at, depth)
  if at > pause_at_piece then pause_at_piece = pause_after(at) end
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
    build(TABLE + (is_array and ITEM or 2 * ITEM) * count)
    pieces[at] = count < 16 and BYTES[(is_array and 0x90 or 0x80) + count]
      or tagged(is_array and 0xdc or 0xde, count)
    at, depth = at + 1, depth + 1
    if is_array then
      for index = 1, count do at = write(value[index], pieces, at, depth) end
    else
      for key, entry in traverse(value) do
        at = write(entry, pieces, write(key, pieces, at, depth), depth)
      end
    end
    return at
  else
    pieces[at] = value == true and "\195" or value == false and "\194" or "\192"
  end
  return at + 1
end

local function pack(values, count)
  local is_done, data = priced.offer(sandbox.native.write_msgpack, values, count)
  if is_done then return data end
  local pieces, at = {}, 1
  pause_at_piece = PART_ITEMS
  build(ITEM * count)
  for position = 1, count do at = write(values[position], pieces, at, 0) end
  return priced.join(pieces, at - 1)
end

function library.pack(...)
  local count = select("#", ...)
  charge(30 + 2 * count)
  if count == 0 then sandbox.bad_argument(0, "pack", "MessagePack pack needs input.") end
  if 2 * count > MAX_VALUES then
    sandbox.bad_argument(0, "pack", "Too many arguments for MessagePack pack.")
  end
  return (priced.call(pack, { ... }, count))
end

-- By tag. Each takes the data, the position after the tag, and the depth. It returns a value and
-- the position after it.
local READERS = {}

local function read(data, at, depth)
  build(ITEM)
  local tag = byte(data, at) or fail(MISSING)
  if tag < 0x80 then return tag, at + 1 end
  if tag < 0xa0 or tag >= 0xc0 then return READERS[tag](data, at + 1, depth) end
  local last = at + tag - 0xa0 -- of a short string
  if last > #data then fail(MISSING) end
  return sub(data, at + 1, last), last + 1
end

local function read_string(data, at, _, size)
  if at + size - 1 > #data then fail(MISSING) end
  return priced.cut(data, at, at + size - 1), at + size
end

local function new_table(depth)
  if depth == MAX_UNPACK_DEPTH then sandbox.halt("MessagePack nested too deeply") end
  build(TABLE)
  return {}
end

local function read_array(data, at, depth, size)
  local entries = new_table(depth)
  for index = 1, size do entries[index], at = read(data, at, depth + 1) end
  return entries, at
end

local function read_map(data, at, depth, size)
  local entries, nils, key, value = new_table(depth), 0, nil, nil
  for _ = 1, size do
    key, at = read(data, at, depth + 1)
    value, at = read(data, at, depth + 1)
    if key == nil then priced.abort(sandbox.raise, "table index is nil") end
    if key ~= key then priced.abort(sandbox.raise, "table index is NaN") end
    if type(key) == "table" then priced.abort(sandbox.check_key, key) end
    if value == nil then nils = nils + 1 end
    if nils > PRICES.FREE_NILS then
      build(NOTED_ENTRY)
      sandbox.charge_store(entries, key, value)
    end
    entries[key] = value
  end
  return entries, at
end

local function constant(value)
  return function(_, at) return value, at end
end

local function with_size(size, read_content)
  return function(data, at, depth) return read_content(data, at, depth, size) end
end

local function with_size_of(width, read_content)
  return function(data, at, depth)
    if at + width - 1 > #data then fail(MISSING) end
    return read_content(data, at + width, depth, to_integer(data, at, width))
  end
end

local function number_of(width, convert, is_signed)
  return function(data, at)
    if at + width - 1 > #data then fail(MISSING) end
    priced.work(WIDE_NUMBER)
    return convert(data, at, width, is_signed), at + width
  end
end

for tag = 0xc0, 0xdf do READERS[tag] = function() fail("Bad data format in input.") end end
for size = 0, 15 do
  READERS[0x80 + size] = with_size(size, read_map)
  READERS[0x90 + size] = with_size(size, read_array)
end
READERS[0xc0], READERS[0xc2], READERS[0xc3] = constant(nil), constant(false), constant(true)
READERS[0xca], READERS[0xcb] = number_of(4, bytes.to_float), number_of(8, bytes.to_double)
for step, width in ipairs({ 1, 2, 4, 8 }) do
  READERS[0xcb + step] = number_of(width, to_integer, width == 8) -- Redis reads 0xcf with a sign
  READERS[0xcf + step] = number_of(width, to_integer, true)
end
for step, width in ipairs({ 1, 2, 4 }) do
  READERS[0xd8 + step] = with_size_of(width, read_string)
end
READERS[0xdc], READERS[0xdd] = with_size_of(2, read_array), with_size_of(4, read_array)
READERS[0xde], READERS[0xdf] = with_size_of(2, read_map), with_size_of(4, read_map)
for value = -32, -1 do READERS[value % 256] = constant(value) end

-- Returns a list of results, with the next offset at index 0, and their number in `count`.
local function read_values(data, limit, offset)
  if offset < 0 or limit < 0 then
    local request = "offset of " .. arguments.int(offset) .. " and limit of " .. #data
    fail("Invalid request to unpack with " .. request .. ".")
  elseif offset > #data then
    fail("Start offset " .. arguments.int(offset) .. " greater than input length " .. #data .. ".")
  end
  local reads_all, values, count, at = limit == 0 and offset == 0, {}, 0, offset + 1
  if reads_all then
    local is_done, value = priced.offer(sandbox.native.read_msgpack, data)
    -- A survey counts `values`, so it has to be filled as it is without C.
    if is_done then values[1], count, at = value, 1, #data + 1 end
  end
  while at <= #data and (reads_all or count < limit) do
    count = count + 1
    if count + 4 > MAX_VALUES then
      local advice = "use unpack_one or unpack_limit instead."
      fail("stack overflow (too many return values at once; " .. advice .. ")")
    end
    values[count], at = read(data, at, 0)
  end
  values[0], values.count = at > #data and -1 or at - 1, count
  return values
end

-- Returns a list of results with its first and last index.
local function results_of(data, limit, offset)
  local values = priced.call(read_values, data, limit, offset)
  sandbox.spread(values.count + 1)
  return values, limit == 0 and offset == 0 and 1 or 0, values.count
end

function library.unpack(...)
  return unpack(results_of(arguments.string(..., 1, "unpack", select("#", ...)), 0, 0))
end

function library.unpack_one(...)
  local count, data, offset = select("#", ...), ...
  offset = offset == nil and 0 or arguments.long(offset, 2, "unpack_one", count)
  return unpack(results_of(arguments.string(data, 1, "unpack_one", count), 1, offset))
end

function library.unpack_limit(...)
  local count, data, limit, offset = select("#", ...), ...
  limit = arguments.long(limit, 2, "unpack_limit", count)
  offset = offset == nil and 0 or arguments.long(offset, 3, "unpack_limit", count)
  return unpack(results_of(arguments.string(data, 1, "unpack_limit", count), limit, offset))
end
