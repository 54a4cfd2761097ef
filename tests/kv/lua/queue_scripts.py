"""Scripts in the shape of those that job queues run on a backlog."""

RESERVE = """
local text = redis.call('LPOP', KEYS[1])
local job = cjson.decode(text)
job.attempts = job.attempts + 1
local reserved = cjson.encode(job)
redis.call('ZADD', KEYS[2], 90, reserved)
return {text, reserved}"""
"""As Laravel takes a job."""

MIGRATE = """
local due = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', 'inf')
redis.call('ZREMRANGEBYRANK', KEYS[1], 0, #due - 1)
for first = 1, #due, 100 do
  redis.call('RPUSH', KEYS[2], unpack(due, first, math.min(first + 99, #due)))
  for _ = first, math.min(first + 99, #due) do redis.call('RPUSH', KEYS[2] .. ':notify', 1) end
end
return #due"""
"""As Laravel moves due jobs."""

PROMOTE = """
local ids = redis.call('ZRANGEBYSCORE', KEYS[1], 0, 'inf', 'LIMIT', 0, 1000)
redis.call('ZREM', KEYS[1], unpack(ids))
for _, id in ipairs(ids) do
  local key = 'bull:mail:' .. id
  local priority = tonumber(redis.call('HGET', key, 'priority')) or 0
  local count = redis.call('INCR', 'bull:mail:pc')
  redis.call('ZADD', KEYS[2], priority * 0x100000000 + count % 0x100000000, id)
  redis.call('RPUSH', 'bull:mail:events', cmsgpack.pack({event = 'waiting', jobId = id}))
  redis.call('HSET', key, 'delay', 0)
end
return #ids"""
"""As BullMQ promotes delayed jobs."""

CLEAN = """
local ids, removed = redis.call('ZRANGE', KEYS[1], 0, 9999), {}
for _, id in ipairs(ids) do
  local key = 'bull:mail:' .. id
  local times = redis.call('HMGET', key, 'finishedOn', 'processedOn', 'timestamp')
  if tonumber(times[3]) and not redis.call('GET', key .. ':lock') then
    redis.call('HMGET', key, 'parentKey', 'parent')
    redis.call('HGET', key, 'deid')
    redis.call('DEL', key, key .. ':logs', key .. ':dependencies', key .. ':processed',
      key .. ':failed', key .. ':unsuccessful')
    table.insert(removed, id)
  end
end
for first = 1, #removed, 7000 do
  redis.call('ZREM', KEYS[1], unpack(removed, first, math.min(first + 6999, #removed)))
end
return #removed"""
"""As BullMQ removes old jobs."""

REQUEUE = """
local ids = redis.call('ZRANGE', KEYS[1], 0, -1)
for _, id in ipairs(ids) do
  local exists = redis.call('HEXISTS', 'bull:mail:' .. id, 'data')
  if exists == 1 then redis.call('RPUSH', KEYS[2], id) end
  redis.call('SADD', 'acks', id)
  redis.call('ZREM', KEYS[1], id)
end
return #ids"""
"""As Dramatiq and Sidekiq take back the jobs of a dead worker."""
