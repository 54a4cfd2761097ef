-- Quicker forms of the guards and functions that nearly every script uses, from level 7 on. Level 6
-- counts each instruction of the shared forms, so those cannot change.
--
-- `type` looks its result up among all strings, and takes twice as long as `metatable_of`. A table
-- may borrow the metatable of strings: it then pays as a string does, and has no metamethod.
local sandbox = ...
local guards, globals = sandbox.guards, sandbox.globals
local allocate, charge, frozen = sandbox.allocate, sandbox.charge, sandbox.frozen
local metatable_of, rawset, select, type, unpack = debug.getmetatable, rawset, select, type, unpack

local STRING, LINKS, MAX_UNPACKED = metatable_of(""), sandbox.LINKS, sandbox.MAX_UNPACKED

guards.metatable_of = metatable_of

function guards.operand(value)
  if metatable_of(value) == STRING then charge(20 + 2 * #value) end
end

local concat = guards.concat
function guards.concat_two(one, other)
  if metatable_of(one) ~= STRING or metatable_of(other) ~= STRING then return concat(one, other) end
  allocate(30 + (#one + #other) / 8)
end

function guards.concat_three(one, other, third)
  if metatable_of(one) ~= STRING or metatable_of(other) ~= STRING
    or metatable_of(third) ~= STRING then
    return concat(one, other, third)
  end
  allocate(30 + (#one + #other + #third) / 8)
end

-- A constant is no object, so the type of the key needs no check.
local store = guards.store
function guards.store_at_constant(target, key, value)
  if value == nil or frozen[target] or LINKS[key] or sandbox.run.usages[target] then
    store(target, key, value)
  end
end

-- An error names a function as the script has called it. A tail call would hide that name.
local function returned(...)
  return ...
end

local unpack_range = globals.unpack
function globals.unpack(...)
  local list, first, last = ...
  if first ~= nil or last ~= nil or type(list) ~= "table" or #list > MAX_UNPACKED then
    return returned(unpack_range(...))
  end
  sandbox.spread(#list)
  return unpack(list)
end

local insert = globals.table.insert
function globals.table.insert(...)
  local list, value = ...
  local appends = value and select("#", ...) == 2 and type(list) == "table"
  if not appends or frozen[list] or sandbox.run.usages[list] then
    insert(...)
  else
    rawset(list, #list + 1, value)
  end
end

for name, direction in pairs({ max = 1, min = -1 }) do
  local of_any = globals.math[name]
  globals.math[name] = function(...)
    local one, other = ...
    if select("#", ...) ~= 2 or type(one) ~= "number" or type(other) ~= "number" then
      return (of_any(...))
    end
    return other * direction > one * direction and other or one
  end
end
