-- Counts by formula the memory that a script can reach, and collects all other memory.
--
-- It runs only at counted points, because a collection shrinks stacks and forgets removed keys,
-- which a script could notice. All that was reached is held meanwhile, so weak tables lose nothing.
local sandbox = ...
local python, pause = sandbox.python, sandbox.python.pause
local getinfo, getlocal, getupvalue = debug.getinfo, debug.getlocal, debug.getupvalue
local type, next, metatable_of = type, next, debug.getmetatable

-- An object has its entry in `seen` included, and a long string that in `similar_strings.py`.
local OBJECT_BYTES = { string = 80, table = 120, ["function"] = 100, thread = 1200 }
local ITEM_BYTES, FIELD_BYTES, FRAME_BYTES, LONG_STRING_BYTES = 24, 56, 80, 160
local SURVEY_UNITS, VALUE_UNITS, OBJECT_UNITS, PAUSE_UNITS = 100000, 10, 30, 30000
local HASHED_BYTES, MAX_TAIL_CALLS, SMALL_RESULT_BYTES = 32, 100, 65536

-- What a run notes about objects, with the object as the key.
local NOTES = { "bodies", "last_keys", "links", "names", "removed", "usages" }

-- The libraries. They hold leftovers of earlier runs, which must not count.
local permanent = {}

local function mark_permanent(value)
  if type(value) ~= "table" and type(value) ~= "function" or permanent[value] then return end
  permanent[value] = true
  if type(value) == "table" then
    mark_permanent(metatable_of(value))
    for _, inner in next, value do mark_permanent(inner) end
  else
    for index = 1, getinfo(value, "u").nups do
      mark_permanent((select(2, getupvalue(value, index))))
    end
  end
end

local function depth_of(thread)
  local low, high = -1, 1
  while getinfo(thread, high, "") do low, high = high, 2 * high end
  while high - low > 1 do
    local middle = math.floor((low + high) / 2)
    if getinfo(thread, middle, "") then low = middle else high = middle end
  end
  return high
end

-- Returns the bytes and the units of all that the run reaches, and the set of its objects. It stops
-- beyond `max_bytes` or the budget.
local function walk(run, max_bytes)
  local seen, waiting, count = { [coroutine.running()] = true }, {}, 0
  local bytes, units, pause_at, max_units = 0, SURVEY_UNITS, 0, sandbox.units_left()
  local is_over = false

  local function reach(value)
    units = units + VALUE_UNITS
    if units > pause_at then
      pause_at, is_over = units + PAUSE_UNITS, bytes > max_bytes or units > max_units
      pause()
    end
    local kind = type(value)
    local size = OBJECT_BYTES[kind]
    if not size or seen[value] or permanent[value] or is_over then return end
    seen[value], bytes, units = true, bytes + size, units + OBJECT_UNITS
    if kind ~= "string" then
      count = count + 1
      waiting[count] = value
    elseif #value < HASHED_BYTES then
      bytes = bytes + #value
    else
      bytes, units = bytes + #value + LONG_STRING_BYTES, units + python.add_string(value)
    end
  end

  local function visit_table(entries)
    local length = 0
    for key, value in next, entries do
      if key == length + 1 then
        length, bytes = key, bytes + ITEM_BYTES
      else
        bytes = bytes + FIELD_BYTES
        reach(key)
      end
      reach(value)
    end
    local metatable, usage = metatable_of(entries), run.usages[entries]
    if metatable then reach(metatable) end
    if usage then reach(usage) end
  end

  local function visit_function(closure)
    for index = 1, math.huge do
      local name, value = getupvalue(closure, index)
      if not name then return end
      bytes = bytes + FIELD_BYTES
      reach(value)
    end
  end

  -- Each tail call has left a level without variables. To find a level, Lua walks down to it.
  local function visit_thread(thread)
    local frames, empty = 0, 0
    reach(run.bodies and run.bodies[thread])
    for level = 0, depth_of(thread) - 1 do
      local index, name, value = 1, getlocal(thread, level, 1)
      empty = name and 0 or empty + 1
      while name do
        reach(value)
        index, bytes = index + 1, bytes + ITEM_BYTES
        name, value = getlocal(thread, level, index)
      end
      local closure = empty < MAX_TAIL_CALLS and getinfo(thread, level, "f").func
      if closure then frames, bytes = frames + 1, bytes + FRAME_BYTES end
      units = units + (index + 1) * frames / 8
      reach(closure)
      if is_over then return end
    end
  end

  local visit = { table = visit_table, ["function"] = visit_function, thread = visit_thread }
  for _, thread in ipairs(sandbox.threads) do
    if coroutine.status(thread) ~= "dead" then reach(thread) end
  end
  while count > 0 and not is_over do
    local object = waiting[count]
    count = count - 1
    visit[type(object)](object)
  end
  return bytes, units, seen
end

local function forget_others(run, seen)
  run.patterns = nil
  for _, name in ipairs(NOTES) do
    local notes, count = run[name] or {}, 0
    for key in next, notes do
      if type(key) ~= "string" and not (seen[key] or permanent[key]) then notes[key] = nil end
      count = count + 1
      if count % PAUSE_UNITS == 0 then pause() end
    end
  end
  local threads, kept = sandbox.threads, 0
  for index = 1, #threads do
    local thread = threads[index]
    threads[index] = nil
    if coroutine.status(thread) == "dead" then
      debug.sethook(thread)
    else
      kept = kept + 1
      threads[kept] = thread
    end
  end
end

-- Returns the bytes that the run holds, or some number above `max_bytes`.
function sandbox.survey(max_bytes)
  python.clear_strings()
  local bytes, units, seen = walk(sandbox.run, max_bytes)
  sandbox.count(units)
  if bytes <= max_bytes and sandbox.units_left() >= 0 then
    forget_others(sandbox.run, seen)
    sandbox.collect()
  end
  return bytes
end

-- The name of the locale, which the compiler puts aside, must not stay in a register.
local compile = sandbox.compile
function sandbox.compile(...)
  return sandbox.uncounted(compile, ...)
end

-- Python copies a string for each place in the result at which it stands.
local flatten = sandbox.flatten
function sandbox.flatten(value)
  local list, bytes = flatten(value), 0
  for index = 1, #list do
    local item = list[index]
    bytes = bytes + (type(item) == "string" and FIELD_BYTES + #item or FIELD_BYTES)
  end
  if bytes > SMALL_RESULT_BYTES then sandbox.make_room(bytes) end
  return list
end

sandbox.mark_permanent = mark_permanent
