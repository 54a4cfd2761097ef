-- Counts by formula the memory that a script can reach, and collects all other memory.
--
-- It runs only at counted points, because a collection shrinks stacks and forgets removed keys,
-- which a script could notice. The entries of weak tables are held meanwhile.
local sandbox = ...
local python, pause = sandbox.python, sandbox.python.pause
local getinfo, getlocal, getupvalue = debug.getinfo, debug.getlocal, debug.getupvalue
local type, next, metatable_of = type, next, debug.getmetatable

-- An object has its entry in `seen` included, and a long string that in `similar_strings.py`.
local OBJECT_BYTES = { string = 80, table = 120, ["function"] = 100, thread = 1200 }
local ITEM_BYTES, FIELD_BYTES, FRAME_BYTES, LONG_STRING_BYTES = 24, 56, 80, 240
local SURVEY_UNITS, VALUE_UNITS, OBJECT_UNITS, PAUSE_UNITS = 100000, 10, 30, 30000
local LONG_STRING_UNITS, PROBE_UNITS = 150, 80
local PAUSE_OBJECTS, SEEN_AT_ONCE = 4096, 130000
local FEW_SLOTS, HASHED_BYTES, MAX_SIMILAR, MAX_TAIL_CALLS = 64, 32, 32, 100

-- What a run notes about objects. They are the keys, so the order of these tables must not matter.
local NOTES = { "bodies", "last_keys", "links", "names", "removed", "usages", "varargs" }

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

-- Returns the slots that a constructor has filled with nil. `next` takes any key of the array part.
local function empty_slots(entries, length, widest)
  local slots, probe = 0, 2 * length + FEW_SLOTS
  while probe <= widest and rawget(entries, probe) == nil and pcall(next, entries, probe) do
    slots, probe = probe, 2 * probe
  end
  return slots
end

-- Returns the bytes and the units of all that the run reaches, the set of its objects, and the
-- number of frames of each function with `...`. It stops beyond `max_bytes` or the budget.
local function walk(run, max_bytes)
  local seen, waiting, count = { [coroutine.running()] = true, [run] = true }, {}, 0
  local kept = {} -- the values of weak tables
  run.kept, seen[sandbox.priced.thread] = kept, true
  for _, name in ipairs(NOTES) do seen[run[name] or run] = true end
  local bytes = (run.code_bytes or 0) + (run.unfinished_bytes or 0) -- of `priced_calls.lua`
  local units, pause_at = SURVEY_UNITS, 0
  local max_units, is_over, held = sandbox.units_left(), false, {}

  -- A table grows without a pause, so `seen` is a chain of several.
  local objects, chained_at = 0, SEEN_AT_ONCE
  local function see(object)
    seen[object], objects = true, objects + 1
    if objects >= chained_at then
      seen = setmetatable({}, { __index = seen })
      chained_at = objects + math.max(SEEN_AT_ONCE, objects / 4)
    end
  end

  -- Many strings with one hash would make `seen` slow.
  local function reach_long_string(text)
    local similar, is_new = 1, true
    if #text > sandbox.MAX_SAMPLED_BYTES then
      python.add_huge_string(#text)
    else
      similar, is_new = python.note_string(text)
      units = units + LONG_STRING_UNITS + #text / 16
    end
    if is_new then bytes = bytes + LONG_STRING_BYTES + #text end
    if similar <= MAX_SIMILAR then see(text) end
  end

  local function reach(value)
    units = units + VALUE_UNITS
    if units > pause_at then
      pause_at, is_over = units + PAUSE_UNITS, bytes > max_bytes or units > max_units
      pause()
    end
    local kind = type(value)
    local size = OBJECT_BYTES[kind]
    if not size or seen[value] or permanent[value] or is_over then return end
    if kind == "string" and #value >= HASHED_BYTES then return reach_long_string(value) end
    see(value)
    bytes, units = bytes + size, units + OBJECT_UNITS
    if kind == "string" then
      bytes = bytes + #value
    else
      count = count + 1
      waiting[count] = value
    end
  end

  local function visit_table(entries)
    local length, metatable, usage = 0, metatable_of(entries), run.usages[entries]
    local is_weak = metatable and rawget(metatable, "__mode")
    for key, value in next, entries do
      if key == length + 1 then
        length, bytes = key, bytes + ITEM_BYTES
      else
        bytes = bytes + FIELD_BYTES
        reach(key)
      end
      reach(value)
      if is_weak then kept[#kept + 1] = value end
    end
    if run.widest >= 2 * length + FEW_SLOTS then
      local slots = empty_slots(entries, length, run.widest)
      bytes, units = bytes + ITEM_BYTES * slots, units + PROBE_UNITS + slots
    end
    if metatable then reach(metatable) end
    if usage then -- the slots of removed entries may still be there
      bytes = bytes + ITEM_BYTES * (usage.peak - usage.size)
      reach(usage)
    end
  end

  local function visit_function(closure)
    for index = 1, math.huge do
      local name, value = getupvalue(closure, index)
      if not name then return end
      bytes = bytes + FIELD_BYTES
      reach(value)
    end
  end

  -- The calls of a function that are under way are taken to be its latest ones.
  local function reach_varargs(closure)
    local calls = run.varargs and run.varargs[closure]
    if not calls then return end
    held[closure] = (held[closure] or 0) + 1
    reach(calls[#calls + 1 - held[closure]])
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
      reach_varargs(closure)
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
    if count % PAUSE_OBJECTS == 0 then pause() end -- an empty one reaches nothing
  end
  return bytes, units, seen, held
end

local function forget_others(run, seen, held)
  run.patterns = nil
  for closure, calls in next, run.varargs or {} do
    local latest = {}
    for index = math.max(1, #calls + 1 - (held[closure] or 0)), #calls do
      latest[#latest + 1] = calls[index]
    end
    run.varargs[closure] = latest
  end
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

local function count_and_forget(max_bytes)
  python.clear_strings()
  local bytes, units, seen, held = walk(sandbox.run, max_bytes)
  sandbox.charge_survey(units)
  if bytes <= max_bytes and sandbox.units_left() >= 0 then
    forget_others(sandbox.run, seen, held)
    return bytes, true
  end
  return bytes, false
end

-- Returns the bytes that the run holds, or some number above `max_bytes`.
function sandbox.survey(max_bytes)
  local bytes, is_complete = sandbox.uncounted(count_and_forget, max_bytes)
  if is_complete then sandbox.uncounted(sandbox.collect) end
  return bytes
end

sandbox.mark_permanent = mark_permanent
