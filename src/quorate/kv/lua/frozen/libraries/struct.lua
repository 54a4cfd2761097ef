-- The library `struct`, with the sizes and the byte order of x86-64 on every machine.

local sandbox = ...
local arguments, bytes = sandbox.arguments, sandbox.bytes
local bad_argument, charge, fail = sandbox.bad_argument, sandbox.charge, sandbox.fail
local byte, find, rep, reverse = string.byte, string.find, string.rep, string.reverse
local allocate, sub, select, band = sandbox.allocate, string.sub, select, sandbox.globals.bit.band

local MAX_INTEGER_SIZE = 32
local MAX_VALUES = 8000 -- arguments and results of a function of C

local SIZES = {
  b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1, s = 0,
}
local IS_SIGNED = { b = true, h = true, i = true, l = true }

local library = {}
sandbox.globals.struct = library

local function new_reader(name, count, source)
  charge(50)
  source = arguments.string(source, 1, name, count)
  return { name = name, source = source, at = 1, alignment = 1, is_little = true }
end

local function read_number(reader, default)
  local number
  while true do
    local digit = (byte(reader.source, reader.at) or 0) - 48
    if digit < 0 or digit > 9 then return number or default end
    number, reader.at = (number or 0) * 10 + digit, reader.at + 1
    if number > 0x7fffffff then fail("integral size overflow") end
  end
end

-- Returns the next option of the format and the size of its field.
local function read_option(reader)
  local option = sub(reader.source, reader.at, reader.at)
  if option == "" or option == "\0" then return nil end
  reader.at = reader.at + 1
  local size = SIZES[option] or 0
  if option == "c" or option == "i" or option == "I" then size = read_number(reader, size) end
  if size > MAX_INTEGER_SIZE and option ~= "c" then
    fail("integral size " .. size .. " is larger than limit of " .. MAX_INTEGER_SIZE)
  end
  return option, size
end

-- Applies an option that has no field.
local function configure(reader, option)
  if option == "<" or option == ">" then
    reader.is_little = option == "<"
  elseif option == "!" then
    reader.alignment = read_number(reader, 8)
    if math.frexp(reader.alignment) ~= 0.5 then
      fail("alignment " .. reader.alignment .. " is not a power of 2")
    end
  elseif option ~= " " then
    bad_argument(1, reader.name, "invalid format option '" .. option .. "'")
  end
end

local function padding(reader, offset, option, size)
  if size > reader.alignment then size = reader.alignment end
  if size <= 1 or option == "c" then return 0 end
  return band(size - band(offset, size - 1), size - 1)
end

local function pack_field(reader, option, size, value, position)
  if option == "c" or option == "s" then
    value = arguments.string(value, position, "pack", position)
    if #value < size then bad_argument(position + 1, "pack", "string too short") end
    allocate(15 + (size == 0 and #value or size) / 8)
    return option == "s" and value .. "\0" or size == 0 and value or sub(value, 1, size)
  end
  local field
  if option == "f" or option == "d" then
    value = arguments.number(value, position, "pack", position)
    field = option == "f" and bytes.from_float(value) or bytes.from_double(value)
  else
    field = bytes.from_long(arguments.unsigned(value, position, "pack", position))
    field = size > 8 and rep("\0", size - 8) .. field or sub(field, 9 - size)
  end
  return reader.is_little and reverse(field) or field
end

function library.pack(...)
  local count, values = select("#", ...), { ... }
  charge(2 * count)
  local reader, pieces, offset, position = new_reader("pack", count, values[1]), {}, 0, 1
  for option, size in read_option, reader do
    if SIZES[option] then
      local gap, field = padding(reader, offset, option, size), "\0"
      if option ~= "x" then
        position = position + 1
        field = pack_field(reader, option, size, values[position], position)
      end
      pieces[#pieces + 1] = gap > 0 and rep("\0", gap) .. field or field
      offset = offset + gap + #field
    else
      configure(reader, option)
    end
  end
  return (bytes.join(pieces, #pieces))
end

local function unpack_number(reader, option, field)
  if reader.is_little then field = reverse(field) end
  if option == "f" then return bytes.to_float(field, 1) end
  if option == "d" then return bytes.to_double(field, 1) end
  if field == "" then return 0 end
  local size = #field < 8 and #field or 8
  return bytes.to_integer(field, #field - size + 1, size, IS_SIGNED[option])
end

local function check_room(data, offset, size)
  if offset < 0 or size < 0 or offset + size > #data then
    bad_argument(2, "unpack", "data string too short")
  end
end

function library.unpack(...)
  local count, source, data, start = select("#", ...), ...
  local reader, values = new_reader("unpack", count, source), {}
  data = arguments.string(data, 2, "unpack", count)
  local offset = start == nil and 0 or arguments.long(start, 3, "unpack", count) - 1
  if offset == -1 then bad_argument(3, "unpack", "offset must be 1 or greater") end
  for option, size in read_option, reader do
    offset = offset + padding(reader, offset, option, size)
    check_room(data, offset, size)
    if count + #values + 2 > MAX_VALUES then fail("stack overflow (too many results)") end
    if option == "s" then
      size = sandbox.patterns.find_plain(data, "\0", offset + 1)
      size = (size or fail("unfinished string in data")) - offset - 1
    elseif option == "c" and size == 0 then
      size = #values > 0 and sandbox.number(table.remove(values))
      size = arguments.unsigned(size or fail("format 'c0' needs a previous size"))
      check_room(data, offset, size)
    end
    if not SIZES[option] then
      configure(reader, option)
    elseif option ~= "x" then
      allocate(15 + size / 8)
      local field = sandbox.made(sub(data, offset + 1, offset + size))
      local is_text = option == "c" or option == "s"
      values[#values + 1] = is_text and field or unpack_number(reader, option, field)
    end
    offset = offset + size + (option == "s" and 1 or 0)
  end
  values[#values + 1] = offset + 1
  sandbox.spread(#values)
  return unpack(values)
end

function library.size(...)
  local reader, offset = new_reader("size", select("#", ...), ...), 0
  for option, size in read_option, reader do
    if option == "s" or option == "c" and size == 0 then
      local spelled = option == "s" and "s" or "c0"
      bad_argument(1, "size", "option '" .. spelled .. "' has no fixed size")
    end
    offset = offset + padding(reader, offset, option, size) + size
    if not find(option, "[0-9A-Za-z]") then configure(reader, option) end
  end
  return offset
end
