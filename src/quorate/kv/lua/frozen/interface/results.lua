-- Writes what a script returns as a flat list, for `read_result` in `conversion.py`.
--
-- A string, a number and false (null) stand for themselves. All else is true, a kind and a value.
-- For an array, a map or a set, the value is the number of the items that follow.
local sandbox = ...
local charge = sandbox.charge
local type, rawget, next, metatable_of = type, rawget, sandbox.next, debug.getmetatable

local MAX_DEPTH, ITEM_UNITS, TAGGED_UNITS = 32, 60, 250
local ITEM_BYTES, SMALL_BYTES = 56, 65536

-- Python copies a string for each place in the result at which it stands.
local text_bytes = 0

local function field(value, name, kind)
  local found = rawget(value, name)
  return type(found) == kind and found
end

-- Each function that writes takes the list and its length, and returns the new length.
local function tagged(list, length, kind, value)
  local size = type(value) == "string" and #value or 0
  charge(TAGGED_UNITS + 2 * size)
  text_bytes = text_bytes + size
  list[length + 1] = true -- one by one: only the array part of a table is traversed in order
  list[length + 2] = kind
  list[length + 3] = value
  return length + 3
end

local write

local function write_items(list, length, kind, items, depth)
  if depth > MAX_DEPTH then
    sandbox.halt("the reply of the script is nested more than " .. MAX_DEPTH .. " deep")
  end
  length = tagged(list, length, kind, 0)
  local place, count = length, 0
  if kind == "array" then
    local is_plain, item = not metatable_of(items), rawget(items, 1)
    while item ~= nil do
      if type(item) == "string" then -- saves a call
        length, text_bytes = length + 1, text_bytes + #item
        list[length] = item
      else
        length = write(list, length, item, depth)
      end
      count = count + 1
      if is_plain then item = items[count + 1] else item = rawget(items, count + 1) end
    end
  else
    for key, value in next, items do
      length = write(list, length, key, depth)
      if kind == "map" then length = write(list, length, value, depth) end
      count = count + (kind == "map" and 2 or 1)
    end
  end
  charge(ITEM_UNITS * count)
  list[place] = count
  return length
end

-- Returns nil for a table without a field that makes it a reply of its own kind.
local function write_by_field(list, length, value, depth)
  if field(value, "err", "string") then return tagged(list, length, "err", value.err) end
  if field(value, "ok", "string") then return tagged(list, length, "ok", value.ok) end
  if field(value, "double", "number") then -- as text, because -0 would arrive as 0
    charge(2 * TAGGED_UNITS)
    local double = value.double
    local text = double ~= double and "nan" or string.format("%.17g", double)
    return tagged(list, length, "double", text)
  end
  if field(value, "big_number", "string") then
    return tagged(list, length, "line", value.big_number)
  end
  local verbatim = field(value, "verbatim_string", "table")
  if verbatim and field(verbatim, "format", "string") and field(verbatim, "string", "string") then
    return write(list, length, verbatim.string, depth)
  end
  local kind = field(value, "map", "table") and "map" or field(value, "set", "table") and "set"
  return kind and write_items(list, length, kind, value[kind], depth + 1) or nil
end

local function may_have_field(value)
  return metatable_of(value) or value.err or value.ok or value.double or value.big_number
    or value.verbatim_string or value.map or value.set
end

function write(list, length, value, depth)
  local kind = type(value)
  if kind == "string" then
    text_bytes = text_bytes + #value
  elseif kind == "table" then
    return may_have_field(value) and write_by_field(list, length, value, depth)
      or write_items(list, length, "array", value, depth + 1)
  elseif kind == "boolean" and sandbox.run.resp == 3 then
    return tagged(list, length, "boolean", value)
  elseif kind ~= "number" then
    value = value == true and 1
  end
  list[length + 1] = value
  return length + 1
end

function sandbox.flatten(value)
  if type(value) == "number" then return { value } end
  text_bytes = 0
  local list = { false } -- the slot saves most results a resize
  local bytes = write(list, 0, value, 0) * ITEM_BYTES + text_bytes
  charge(text_bytes / 8)
  if bytes > SMALL_BYTES then sandbox.make_room(bytes) end
  return list
end
