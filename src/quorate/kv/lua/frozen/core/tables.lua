-- The rules for writing to tables.
local sandbox = ...
local fail, charge, note_store = sandbox.fail, sandbox.charge, sandbox.note_store
local type, next, rawget, metatable_of = type, next, rawget, debug.getmetatable

local FREE_GAP = 64

local frozen, builtins = {}, {}

-- Such keys would be ordered by their addresses, which also decide `#` of a table with holes.
local BY_ADDRESS = { table = true, ["function"] = true, thread = true, userdata = true }
local LINKS = { __index = true, __newindex = true, __eq = true }

-- Makes a table read-only, and all that it leads to.
function sandbox.freeze(value)
  if type(value) == "function" then builtins[value] = true end
  if type(value) == "table" and not frozen[value] then
    frozen[value] = true
    sandbox.freeze(metatable_of(value))
    for _, inner in next, value do sandbox.freeze(inner) end
  end
  return value
end

function sandbox.refuse_write()
  fail("Attempt to modify a readonly table")
end

function sandbox.check_writable(target)
  if frozen[target] then sandbox.refuse_write() end
end

function sandbox.check_key(key)
  if BY_ADDRESS[type(key)] then
    fail("a " .. type(key) .. " cannot be the key of a table: use tostring(key)")
  end
end

-- One instruction follows a whole chain of metatables. Each table that can be in the middle of a
-- chain raises the price: `links` is true for those, and false for the ends. So does a
-- metamethod in C, which has no instructions to count.
local function check_link(event, target)
  if type(target) ~= "table" and not builtins[target] then return end
  if event == "__newindex" then sandbox.check_writable(target) end
  local links = sandbox.run.links or {}
  sandbox.run.links = links
  if not links[target] then
    links[target] = builtins[target] or metatable_of(target) ~= nil
    if links[target] then sandbox.raise_price() end
  end
end

-- Lua's `next` walks over empty slots: those of removed entries, and the nils of a constructor. A
-- traversal pays for them at its start, and whenever it does not go on from its last key.
function sandbox.next(target, key)
  local run = sandbox.run
  local gap = run.widest + (run.removed[target] or 0)
  if gap <= FREE_GAP then return next(target, key) end
  run.last_keys = run.last_keys or {}
  if key == nil or key ~= run.last_keys[target] then charge(gap / 8) end
  local found, value = next(target, key)
  run.last_keys[target] = found
  if found == nil then return nil end
  return found, value
end

-- Like `pairs`, for a whole traversal during which no code of the script runs.
function sandbox.traverse(target)
  local run = sandbox.run
  local gap = run.widest + (run.removed[target] or 0)
  if gap > FREE_GAP then charge(gap / 8) end
  return next, target
end

function sandbox.charge_store(target, key, value)
  if value == nil or sandbox.run.usages[target] then note_store(target, key, value) end
end

function sandbox.check_store(target, key, value)
  if frozen[target] then sandbox.refuse_write() end
  if BY_ADDRESS[type(key)] then sandbox.check_key(key) end
  if LINKS[key] then check_link(key, value) end
  if value == nil or sandbox.run.usages[target] then note_store(target, key, value) end
end

function sandbox.set_metatable(target, metatable)
  sandbox.check_writable(target)
  if metatable then
    for event in next, LINKS do check_link(event, rawget(metatable, event)) end
  end
  setmetatable(target, metatable)
  local links = sandbox.run.links
  if links and links[target] == false then check_link("__index", target) end
  return target
end

function sandbox.metamethod(value, event)
  local metatable = metatable_of(value)
  return metatable and rawget(metatable, event)
end

sandbox.builtins, sandbox.frozen, sandbox.LINKS = builtins, frozen, LINKS
sandbox.FREE_GAP = FREE_GAP
