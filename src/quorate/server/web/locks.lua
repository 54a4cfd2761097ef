-- Describes some locks at one instant, for the web console. The client's `lock.lua` has their keys.
--
-- KEYS  quorate:locks
-- ARGV  PATTERN MAX-LOCKS MAX-SCANS SCAN-COUNT MAX-CONTENDERS MAX-TEXT-BYTES
-- ->    {locks, how many could not be read, 1 if more names may match}
--
-- A text is {its beginning, its size}. A contender is {id, value or nil, token or nil, ms left}.

local MAX_UNREADABLE = 500 -- checking a lock costs far more than scanning its name

local names, pattern, scan_count = KEYS[1], ARGV[1], ARGV[4]
local max_locks, max_scans = tonumber(ARGV[2]), tonumber(ARGV[3])
local max_contenders, max_text_bytes = tonumber(ARGV[5]), tonumber(ARGV[6])
local call = redis.call
local now = call('QUORATE.CLOCK')

local function text(whole)
  return {string.sub(whole, 1, max_text_bytes), #whole}
end

local function describe_contender(leases, contender, token)
  local space = string.find(contender, ' ', 1, true)
  local id = space and string.sub(contender, 1, space - 1) or contender
  local value = space and text(string.sub(contender, space + 1)) or false
  return {text(id), value, token, (call('ZSCORE', leases, contender) or now) - now}
end

local function first_holders(holders, leases)
  local found, cursor = {}, '0'
  repeat
    local scanned = call('HSCAN', holders, cursor, 'COUNT', max_contenders)
    local fields = scanned[2]
    cursor = scanned[1]
    for at = 1, #fields, 2 do
      local is_contender = string.find(fields[at], ':', 1, true)
      if is_contender and #found < max_contenders then
        found[#found + 1] = describe_contender(leases, fields[at], fields[at + 1])
      end
    end
  until cursor == '0' or #found == max_contenders
  return found
end

-- Returns nil if the user may not read the lock. It asks first, since ACL LOG records each refusal.
local function describe_lock(name)
  local prefix = 'quorate:lock:' .. name
  local holders, queue, leases = prefix .. ':holders', prefix .. ':queue', prefix .. ':leases'
  if not (redis.acl_check_cmd('HGET', holders, 'limit')
    and redis.acl_check_cmd('LRANGE', queue, 0, 0)
    and redis.acl_check_cmd('ZSCORE', leases, ''))
  then
    return nil
  end
  local waiters, waiting = {}, call('LLEN', queue)
  for place, waiter in ipairs(call('LRANGE', queue, 0, max_contenders - 1)) do
    waiters[place] = describe_contender(leases, waiter, false)
  end
  local limit, holding = tonumber(call('HGET', holders, 'limit')), call('ZCARD', leases) - waiting
  return {text(name), limit or 0, holding, first_holders(holders, leases), waiting, waiters}
end

local locks, unreadable, cursor = {}, 0, '0'
for _ = 1, max_scans do
  local scanned = call('ZSCAN', names, cursor, 'MATCH', pattern, 'COUNT', scan_count)
  cursor = scanned[1]
  for at = 1, #scanned[2], 2 do
    if #locks == max_locks or unreadable == MAX_UNREADABLE then return {locks, unreadable, 1} end
    local has_run, lock = pcall(describe_lock, scanned[2][at]) -- a key may have another type
    if has_run and lock then locks[#locks + 1] = lock else unreadable = unreadable + 1 end
  end
  if cursor == '0' then return {locks, unreadable, 0} end
end
return {locks, unreadable, 1}
