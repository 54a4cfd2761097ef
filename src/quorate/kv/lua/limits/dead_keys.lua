-- Keeps addresses out of `next` with a removed key, from level 8 on.
--
-- A collection leaves only the address of a removed key in its slot, and `next` accepts any string
-- that has this address later. So after a collection, `next` takes only those removed keys that
-- `removals.lua` has held meanwhile: the ones since the table's last new key. For all others, Lua's
-- manual leaves `next` undefined.
local sandbox = ...
local guards, environment, type, rawget = sandbox.guards, sandbox.environment, type, rawget

local MAX_LINKS, LINK_UNITS = 100, 30 -- Lua follows no longer chain

function sandbox.check_next(target, key)
  if type(target) ~= "table" or rawget(target, key) ~= nil then return end
  if type(key) == "number" or key == true then return end
  local usage = sandbox.run.usages[target]
  if not (usage and usage.emptied and usage.emptied[key]) then error("invalid key to 'next'", 0) end
end

-- Comes before a new key that `removals.lua` may miss. It can take the slot of a removed one.
local function forget_removals(target)
  local usage = sandbox.run.usages[target]
  if usage and usage.emptied and next(usage.emptied) ~= nil then usage.emptied = {} end
end

function sandbox.note_move(target, key)
  if rawget(target, key) == nil then forget_removals(target) end
end

-- Returns a function to call between the moves of a sort. They may make new keys once the sort has
-- met a hole, or a comparison has added a key.
function sandbox.watch_moves(list)
  local usages = sandbox.run.usages
  local holding = usages[list] and usages[list].emptied
  return function(has_hole)
    if has_hole then holding = nil end
    if usages[list] and usages[list].emptied ~= holding then forget_removals(list) end
  end
end

-- Also notes a store in the tables to which `__newindex` passes it on. A collection may come
-- between a note and the store, so a removed string counts as a new key.
local function store_by_links(target, key, value)
  local is_string = type(key) == "string"
  if is_string and type(target) == "table" then sandbox.note_move(target, key) end
  sandbox.check_store(target, key, value)
  for _ = 1, MAX_LINKS do
    sandbox.charge(LINK_UNITS)
    local inner = sandbox.metamethod(target, "__newindex")
    if type(inner) ~= "table" or rawget(target, key) ~= nil then return end
    target = inner
    if is_string then sandbox.note_move(target, key) end
    sandbox.charge_store(target, key, value)
  end
end

function sandbox.choose_stores(has_links)
  environment["?store"] = has_links and store_by_links or guards.store
  environment["?store_at_constant"] = has_links and store_by_links or guards.store_at_constant
end
