#!lua flags=allow-oom
-- A semaphore with a queue and leases. A lock has one place; an election is a lock with values.
-- "Locks" in the manual has the rules for a client. Any call may be repeated.
--
-- KEYS  quorate:lock:NAME:holders  hash: contender -> token, and the three fields below
--       quorate:lock:NAME:queue    list of the waiting contenders, in order of arrival
--       quorate:lock:NAME:leases   sorted set: contender -> end of its lease, in cluster time
--       quorate:locks              sorted set: NAME -> when to check whether it is abandoned
-- ARGV  acquire|try|renew CONTENDER TTL-MS LIMIT  ->  {held|waiting|absent, token, ms}
--       release CONTENDER                         ->  1 if it was a holder, else 0
--
-- No key has an expiry, because expiry follows the date, and the date can jump.

local holders, queue, leases, names = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local action, caller = ARGV[1], ARGV[2]
local call = redis.call

local OTHER_FIELDS = 3 -- of `holders`: limit, token (the last one granted), ttl (the longest)
local MAX_LAPSED = 100 -- leases that one call removes
local MAX_SWEPT = 2 -- other locks that a new lock checks; more than 1, so that they get fewer
local SWEEP_DELAY_MS = 60000

local function own_name()
  return string.sub(holders, #'quorate:lock:' + 1, -#':holders' - 1)
end

local function tell_observers(holder)
  if string.find(holder, ' ', 1, true) then
    call('PUBLISH', 'quorate:lock:' .. own_name() .. ':leader', '')
  end
end

local function grant(contender)
  local token = call('QUORATE.TOKEN')
  call('HSET', holders, contender, token, 'token', token)
  tell_observers(contender)
  return token
end

-- Gives a free place to the first waiter and wakes its client. Returns the token; nil if none waits.
local function grant_next()
  local waiter = call('LPOP', queue)
  if not waiter then return nil end
  local token = grant(waiter)
  local client = string.sub(waiter, 1, string.find(waiter, ':', 1, true) - 1)
  call('PUBLISH', 'quorate:grants:' .. client, token .. ' ' .. waiter)
  return token
end

local function remove_lock()
  call('DEL', holders, queue, leases)
  call('ZREM', names, own_name())
end

-- This is the handover, so it does not look at the clock. If the next waiter is dead, the others
-- call again at the end of its lease.
if action == 'release' then
  if call('ZREM', leases, caller) == 0 then return 0 end
  local was_holder = call('HDEL', holders, caller)
  if was_holder == 1 and grant_next() then return 1 end
  if was_holder == 0 then call('LREM', queue, 1, caller) end
  if call('EXISTS', leases) == 0 then remove_lock() end
  if was_holder == 1 then tell_observers(caller) end
  return was_holder
end

local ttl, limit = tonumber(ARGV[3]), tonumber(ARGV[4])
local is_action = action == 'acquire' or action == 'try' or action == 'renew'
if not (is_action and ttl and ttl >= 1 and limit and limit >= 1 and string.find(caller, ':', 1, true))
then
  return redis.error_reply('ERR expected acquire|try|renew CLIENT:SERIAL TTL-MS LIMIT, or release')
end
local now = call('QUORATE.CLOCK')

local function first_lease_end()
  return tonumber(call('ZRANGE', leases, '0', '0', 'WITHSCORES')[2])
end

local function remove_lapsed()
  for _, lapsed in ipairs(call('ZRANGEBYSCORE', leases, '-inf', now, 'LIMIT', 0, MAX_LAPSED)) do
    call('ZREM', leases, lapsed)
    -- Observers need no message: they read again at the end of the leader's lease.
    if call('HDEL', holders, lapsed) == 0 then call('LREM', queue, 1, lapsed) end
  end
end

-- Removes other locks if all their contenders have died, since no call of their own will come.
local function sweep()
  for _, name in ipairs(call('ZRANGEBYSCORE', names, '-inf', now, 'LIMIT', 0, MAX_SWEPT)) do
    local prefix = 'quorate:lock:' .. name
    local keys = {prefix .. ':holders', prefix .. ':queue', prefix .. ':leases'}
    if redis.acl_check_cmd('DEL', unpack(keys))
      and redis.pcall('ZCOUNT', keys[3], now + 1, '+inf') == 0
    then
      call('DEL', unpack(keys))
      call('ZREM', names, name)
    else
      call('ZADD', names, now + SWEEP_DELAY_MS, name)
    end
  end
end

local first_end = first_lease_end()
local has_lapsed = first_end and first_end <= now
if has_lapsed then
  remove_lapsed()
  first_end = first_lease_end()
end

local fields = call('HMGET', holders, 'limit', 'token', 'ttl', caller)
local places, last_token, longest_ttl = tonumber(fields[1]), fields[2], tonumber(fields[3])
local token = fields[4]

-- Leases that end later than any ttl allows were copied from a cluster with another clock.
if places and not (first_end and first_end <= now + longest_ttl) then
  remove_lock()
  places, token, first_end = nil, nil, nil
end

if action == 'renew' and not token then return {'absent', '0', 0} end

if not places then
  sweep()
  call('ZADD', names, now + ttl, own_name())
  call('HSET', holders, 'limit', limit, 'token', '0', 'ttl', ttl)
  places, longest_ttl = limit, ttl
end

-- Fills the places of lapsed holders. A holder's ordinary renewal has none to count.
local free = 0
if has_lapsed or not token then free = places + OTHER_FIELDS - call('HLEN', holders) end
while free > 0 and first_end do
  local granted = grant_next()
  if not granted then break end
  free, last_token = free - 1, granted
  token = token or call('HGET', holders, caller)
end

if places ~= limit then
  return redis.error_reply('LIMIT it is in use with a limit of ' .. places .. ', not ' .. limit)
end

local wait = math.max(0, (first_end or now + ttl) - now)
if action == 'try' and not token and free <= 0 then return {'absent', '0', wait} end
if ttl > longest_ttl then call('HSET', holders, 'ttl', ttl) end
local is_new = call('ZADD', leases, now + ttl, caller) == 1
if not token and free > 0 then
  token = grant(caller)
elseif not token and is_new then
  call('RPUSH', queue, caller)
end
if token then return {'held', token, 0} end
return {'waiting', last_token, wait}
