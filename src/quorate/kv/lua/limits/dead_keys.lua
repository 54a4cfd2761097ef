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

-- Also notes a store in the tables to which `__newindex` passes it on.
local function store_by_links(target, key, value)
  sandbox.check_store(target, key, value)
  for _ = 1, MAX_LINKS do
    sandbox.charge(LINK_UNITS)
    local inner = sandbox.metamethod(target, "__newindex")
    if type(inner) ~= "table" or rawget(target, key) ~= nil then return end
    target = inner
    sandbox.charge_store(target, key, value)
  end
end

function sandbox.choose_stores(has_links)
  environment["?store"] = has_links and store_by_links or guards.store
  environment["?store_at_constant"] = has_links and store_by_links or guards.store_at_constant
end
