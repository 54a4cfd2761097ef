#!lua flags=allow-oom
-- Returns the leader of an election as {token, value, ms left of its lease}, or nil.
--
-- KEYS  quorate:lock:NAME:holders and quorate:lock:NAME:leases, which lock.lua describes.
--
-- It changes nothing, but is sent as a write: only a write sees the exact cluster time.

local holders, leases = KEYS[1], KEYS[2]
local fields = redis.call('HGETALL', holders)
for i = 1, #fields, 2 do
  local holder, token = fields[i], fields[i + 1]
  local space = string.find(holder, ' ', 1, true)
  if space then
    local left = (tonumber(redis.call('ZSCORE', leases, holder)) or 0) - redis.call('QUORATE.CLOCK')
    if left > 0 and left <= tonumber(redis.call('HGET', holders, 'ttl')) then
      return {token, string.sub(holder, space + 1), left}
    end
  end
end
return nil
