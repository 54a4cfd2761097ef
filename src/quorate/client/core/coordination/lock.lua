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
-- A contender's lease is written first and removed last. If permissions stop a call halfway, the
-- contender therefore still lapses.

local holders, queue, leases, names = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local action, caller = ARGV[1], ARGV[2]
local call = redis.call

local OTHER_FIELDS = 3 -- of `holders`: limit, token (the last one granted), ttl (the longest)
local MAX_LAPSED = 100 -- leases that one call removes
local MAX_SWEPT = 2 -- other locks that a new lock checks; more than 1, so that they get fewer
local SWEEP_DELAY_MS = 60000
local USAGE = 'ERR expected acquire|try|renew CLIENT:SERIAL TTL-MS LIMIT, or release CLIENT:SERIAL'

local function own_name()
  return string.sub(holders, #'quorate:lock:' + 1, -#':holders' - 1)
end

local function is_candidate(contender)
  return string.find(contender, ' ', 1, true)
end

local function tell_observers()
  call('PUBLISH', 'quorate:lock:' .. own_name() .. ':leader', '')
end

local function grant(contender)
  local token = call('QUORATE.TOKEN')
  call('HSET', holders, contender, token, 'token', token)
  if is_candidate(contender) then tell_observers() end
  return token
end

-- Gives a free place to the first waiter and wakes its client. Returns it and its token, or nil.
local function grant_next()
  local waiter = call('LPOP', queue)
  if not waiter then return nil end
  local token = grant(waiter)
  local client = string.sub(waiter, 1, string.find(waiter, ':', 1, true) - 1)
  call('PUBLISH', 'quorate:grants:' .. client, token .. ' ' .. waiter)
  return waiter, token
end

local function remove_lock()
  call('DEL', holders, queue, leases)
  call('ZREM', names, own_name())
end

-- This is the handover, so it does not look at the clock. If the next waiter is dead, the others
-- call again at the end of its lease.
local function release()
  local was_holder = call('HDEL', holders, caller) == 1
  if not was_holder then call('LREM', queue, 1, caller) end
  if call('ZREM', leases, caller) == 0 then return 0 end
  local successor = was_holder and grant_next()
  if not successor and call('EXISTS', leases) == 0 then remove_lock() end
  if was_holder and is_candidate(caller) and not (successor and is_candidate(successor)) then
    tell_observers()
  end
  return was_holder and 1 or 0
end

if not (caller and string.find(caller, ':', 1, true)) then return redis.error_reply(USAGE) end
if action == 'release' then return release() end

-- ---------------------------------------------------------------- acquire, try and renew

local ttl, limit = tonumber(ARGV[3]), tonumber(ARGV[4])
local is_action = action == 'acquire' or action == 'try' or action == 'renew'
if not (is_action and ttl and ttl >= 1 and limit and limit >= 1) then
  return redis.error_reply(USAGE)
end
local now = call('QUORATE.CLOCK')

local function first_lease_end()
  return tonumber(call('ZRANGE', leases, '0', '0', 'WITHSCORES')[2])
end

local function remove_lapsed()
  for _, lapsed in ipairs(call('ZRANGEBYSCORE', leases, '-inf', now, 'LIMIT', 0, MAX_LAPSED)) do
    -- Observers need no message: they read again at the end of the leader's lease.
    if call('HDEL', holders, lapsed) == 0 then call('LREM', queue, 1, lapsed) end
    call('ZREM', leases, lapsed)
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

-- Removes what has lapsed, and returns the rest. `limit` is nil if the lock is not in use, `token`
-- if the caller is no holder, and `first_end` if there is no lease.
local function read_lock()
  local first_end = first_lease_end()
  local had_lapsed = first_end and first_end <= now
  if had_lapsed then
    remove_lapsed()
    first_end = first_lease_end()
  end
  local fields = call('HMGET', holders, 'limit', 'token', 'ttl', caller)
  local lock = {
    limit = tonumber(fields[1]), last_token = fields[2], longest_ttl = tonumber(fields[3]),
    token = fields[4] or nil, first_end = first_end, had_lapsed = had_lapsed,
  }
  -- Leases that end later than any ttl allows were copied from a cluster with another clock.
  if lock.limit and not (first_end and first_end <= now + lock.longest_ttl) then
    remove_lock()
    return {}
  end
  return lock
end

local function create(lock)
  sweep()
  call('ZADD', names, now + ttl, own_name())
  call('HSET', holders, 'limit', limit, 'token', '0', 'ttl', ttl)
  lock.limit, lock.longest_ttl = limit, ttl
end

-- Gives free places to waiters, which may include the caller. Returns whether a place is left.
local function fill_places(lock)
  if lock.token and not lock.had_lapsed then return false end -- an ordinary renewal needs no count
  if not lock.first_end then return true end
  for _ = 1, lock.limit + OTHER_FIELDS - call('HLEN', holders) do
    local waiter, token = grant_next()
    if not waiter then return true end
    lock.last_token = token
    if waiter == caller then lock.token = token end
  end
  return false
end

-- Begins or renews the caller's lease. If it is no holder, it takes a free place or queues.
local function take_lease(lock, has_place)
  if ttl > lock.longest_ttl then call('HSET', holders, 'ttl', ttl) end
  local is_new = call('ZADD', leases, now + ttl, caller) == 1
  if lock.token then return end
  if has_place then
    lock.token = grant(caller)
  elseif is_new then
    call('RPUSH', queue, caller)
  end
end

local lock = read_lock()
if action == 'renew' and not lock.token then return {'absent', '0', 0} end
if not lock.limit then create(lock) end
local has_place = fill_places(lock)
if lock.limit ~= limit then
  return redis.error_reply('LIMIT it is in use with a limit of ' .. lock.limit .. ', not ' .. limit)
end
local wait = math.max(0, (lock.first_end or now) - now)
if action == 'try' and not (lock.token or has_place) then return {'absent', '0', wait} end
take_lease(lock, has_place)
if lock.token then return {'held', lock.token, 0} end
return {'waiting', lock.last_token, wait}
