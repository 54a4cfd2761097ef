-- What level 6 has in place of `results.lua`. It writes the same list.
local sandbox = ...
local charge = sandbox.charge
local type, rawget, next = type, rawget, sandbox.next

local MAX_DEPTH, ITEM_UNITS, TAGGED_UNITS = 32, 60, 250

local function field(value, name, kind)
  local found = rawget(value, name)
  return type(found) == kind and found
end

local function tagged(list, kind, value)
  charge(TAGGED_UNITS + (type(value) == "string" and 2 * #value or 0))
  local length = #list
  list[length + 1] = true -- one by one: only the array part of a table is traversed in order
  list[length + 2] = kind
  list[length + 3] = value
  return length + 3
end

local write

local function write_items(list, kind, items, depth)
  if depth > MAX_DEPTH then
    sandbox.halt("the reply of the script is nested more than " .. MAX_DEPTH .. " deep")
  end
  local place, count = tagged(list, kind, 0), 0
  if kind == "array" then
    for index, item in ipairs(items) do
      write(list, item, depth)
      count = index
    end
  else
    for key, value in next, items do
      write(list, key, depth)
      if kind == "map" then write(list, value, depth) end
      count = count + (kind == "map" and 2 or 1)
    end
  end
  list[place] = count
end

local function write_table(list, value, depth)
  if field(value, "err", "string") then return tagged(list, "err", value.err) end
  if field(value, "ok", "string") then return tagged(list, "ok", value.ok) end
  if field(value, "double", "number") then -- as text, because -0 would arrive as 0
    charge(2 * TAGGED_UNITS)
    local double = value.double
    return tagged(list, "double", double ~= double and "nan" or string.format("%.17g", double))
  end
  if field(value, "big_number", "string") then return tagged(list, "line", value.big_number) end
  local verbatim = field(value, "verbatim_string", "table")
  if verbatim and field(verbatim, "format", "string") and field(verbatim, "string", "string") then
    return write(list, verbatim.string, depth)
  end
  if field(value, "map", "table") then return write_items(list, "map", value.map, depth + 1) end
  if field(value, "set", "table") then return write_items(list, "set", value.set, depth + 1) end
  return write_items(list, "array", value, depth + 1)
end

function write(list, value, depth)
  local kind = type(value)
  if kind == "table" then return write_table(list, value, depth) end
  if kind == "boolean" and sandbox.run.resp == 3 then return tagged(list, "boolean", value) end
  charge(kind == "string" and ITEM_UNITS + #value / 8 or ITEM_UNITS)
  if kind ~= "string" and kind ~= "number" then value = value == true and 1 end
  list[#list + 1] = value
end

function sandbox.flatten(value)
  local list = {}
  write(list, value, 0)
  return list
end
