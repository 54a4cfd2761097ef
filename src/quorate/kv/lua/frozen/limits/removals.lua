-- The price of keys that come and go in a table, from level 7 on.
--
-- Lua builds a table again when its unused slots run out, with a power of two of them. If entries
-- come and go, it does not grow by that, so a nearly full table is built again and again.
local sandbox = ...
local charge, type, rawget, frexp, ldexp = sandbox.charge, type, rawget, math.frexp, math.ldexp

local MAX_ARRAY, USAGE_UNITS, REBUILD_UNITS = 0x4000000, 40, 1.5
local ASSUMED_UNITS = 100 -- for whole numbers: how many of them are in the array part is not known

local function is_field(key)
  return type(key) ~= "number" or key < 1 or key > MAX_ARRAY or key % 1 ~= 0
end

-- Describes a table from its first removal on. `emptied` has keys that are known to keep a slot.
local function new_usage(target)
  local size, fields = 0, 0
  for key in sandbox.traverse(target) do
    size, fields = size + 1, is_field(key) and fields + 1 or fields
  end
  charge(USAGE_UNITS)
  return { size = size, fields = fields, peak = size, emptied = false }
end

local function unused_slots(used)
  local _, bits = frexp(used)
  return ldexp(1, bits) - used
end

-- Returns the share of one new key. Level 7 does not count stores by way of `__newindex`.
local function rebuilding_price(usage, key)
  local size, fields = usage.size, usage.fields
  if size < 1 then return 0 end
  local interval = unused_slots(size)
  if fields >= size then return REBUILD_UNITS * size / interval end
  if fields >= 0 and is_field(key) then interval = math.min(interval, unused_slots(fields)) end
  return REBUILD_UNITS * size / interval + math.min(size / 8, ASSUMED_UNITS)
end

-- Comes before a store of nil, and before any store into a table that has had one.
function sandbox.note_store(target, key, value)
  if type(target) ~= "table" or key == nil or key ~= key then return end
  local run, is_absent = sandbox.run, rawget(target, key) == nil
  if not is_absent and value ~= nil then return end
  local usage = run.usages[target] or new_usage(target)
  run.usages[target] = usage
  if is_absent and not (usage.emptied and usage.emptied[key]) then
    if usage.emptied and key ~= usage.size + 1 then charge(rebuilding_price(usage, key)) end
    usage.emptied = false
  end
  local change = value ~= nil and 1 or is_absent and 0 or -1
  usage.size = usage.size + change
  if is_field(key) then usage.fields = usage.fields + change end
  if value == nil then
    run.removed[target] = math.min((run.removed[target] or 0) + 1, 2 * usage.peak)
    usage.emptied = usage.emptied or {}
    usage.emptied[key] = true -- used only before level 8
  elseif usage.size > usage.peak then
    usage.peak = usage.size
  end
end
