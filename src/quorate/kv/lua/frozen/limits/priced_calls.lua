-- Calls whose work and memory are priced by formula, from level 7 on.
--
-- Such a call runs in a coroutine that has no hook and that no survey enters. So only the prices
-- that it names belong to the level, and its instructions, registers and caches may change freely.
-- It must run no code of a script, and must not return or name anything that depends on a cache.
local sandbox = ...
local charge, pause, PRICES = sandbox.charge, sandbox.python.pause, sandbox.PRICES
local resume, yield = coroutine.resume, coroutine.yield
local sub, concat_at_once = string.sub, table.concat

local INSTALMENT, HASHED_BYTES = PRICES.INSTALMENT, PRICES.HASHED_BYTES
local LONG_STRING_BYTE = PRICES.LONG_STRING_BYTE
local CALL_UNITS, SHORT_RUN_UNITS = 100, 500000
local BYTES_PER_UNIT = 2 -- what `memory.lua` expects any work to allocate
local BUFFER_BYTES, SMALL_BYTES, PART_ITEMS = 8192, 131072, 16384

local priced = {}
sandbox.priced = priced

-- Of the latest call: the units that are not charged yet, those of them that have taken no memory,
-- and what `pcall` has returned.
local owed, owed_for_work, succeeded, outcome

priced.thread = sandbox.create_thread(function()
  while true do succeeded, outcome = pcall(yield()) end
end)
resume(priced.thread)

-- Runs only at the start of a call and at an instalment. Within a cheaper call the answer must not
-- change, since the charges of `made` come at the end if C does the work.
local function note_length_of(run)
  priced.is_short_run = run.gross_units - sandbox.units_left() <= SHORT_RUN_UNITS
end

-- Pays for work that builds the result. Its memory counts as held until the call ends.
local function build(units)
  owed = owed + units
  if owed < INSTALMENT then return end
  local run = sandbox.run
  run.unfinished_bytes = run.unfinished_bytes + (owed - owed_for_work) * BYTES_PER_UNIT
  units, owed, owed_for_work = owed, 0, 0
  charge(units)
  note_length_of(run)
end
priced.build = build

-- Pays for work that takes no memory.
function priced.work(units)
  owed_for_work = owed_for_work + units
  build(units)
end

-- Like `string.sub`.
function priced.cut(text, first, last)
  local size = last - first + 1
  if size >= HASHED_BYTES then build(LONG_STRING_BYTE * size) end
  return (sandbox.made(sub(text, first, last)))
end

-- Takes and returns a new string that is only a piece of a result. Pieces may share a hash too.
-- C makes none, so they are free in a short run, and a long run leaves such work to Lua.
function priced.piece(text)
  if #text < HASHED_BYTES or priced.is_short_run then return text end
  return (sandbox.made(text))
end

-- Joins the first `count` strings of a list. The price depends only on the result.
function priced.join(pieces, count)
  local size = 0
  for first = 1, count, PART_ITEMS do
    if first > 1 then pause() end
    for index = first, count - first < PART_ITEMS and count or first + PART_ITEMS - 1 do
      size = size + #pieces[index]
    end
  end
  if size >= HASHED_BYTES then build(LONG_STRING_BYTE * size) end
  if size > SMALL_BYTES then sandbox.make_room(size) end -- Python has a copy
  local concat = size <= BUFFER_BYTES and concat_at_once or sandbox.join_in_parts
  return (sandbox.made(concat(pieces, "", 1, count)))
end

-- Offers the whole work of a call to a twin in C (`native/codecs.h`), which may be nil. Returns
-- whether that has done it, and the result. Such work costs less than an instalment, so the charges
-- have the order that they would have in Lua: first those of `made` and `charge`, then the rest.
-- Work that a twin declines is not paid for, so that twin gets no further offer in this run.
--
-- Lua limits the nesting of calls from C, and each round of a `for ... in` is such a call. The twin
-- runs deeper than the Lua ever does, so that it cannot succeed where the Lua would meet the limit.
-- `resume` has a stricter check, so the Lua of a twin must not use it.
function priced.offer(twin, input, count)
  local run = sandbox.run
  if not twin or run[twin] == "declined" then return false end
  local free_removals = sandbox.FREE_GAP - run.widest
  local _, _, _, units, result, charges =
    pcall(pcall, pcall, twin, input, count, priced.is_short_run, run.removed, free_removals)
  if type(units) ~= "number" then
    run[twin] = "declined"
    return false
  end
  for index = 1, charges and #charges or 0 do
    local due = charges[index]
    if type(due) == "string" then sandbox.made(due) else charge(due) end
  end
  build(units)
  return true, result
end

-- Ends the call with the error of `raise(argument)`, which needs the stack of the script.
function priced.abort(raise, argument)
  error({ raise = raise, argument = argument })
end

function priced.fail(text)
  priced.abort(sandbox.fail, text)
end

-- Returns the one result of `body`.
function priced.call(body, first, second, third)
  local run = sandbox.run
  owed, owed_for_work, run.unfinished_bytes = 0, 0, 0
  note_length_of(run)
  local is_resumed, problem = resume(priced.thread, body, first, second, third)
  local result = outcome
  outcome, run.unfinished_bytes = nil, 0
  if not is_resumed then sandbox.halt(problem) end -- too many calls of C are nested
  if not succeeded and type(result) ~= "table" then sandbox.halt(result) end
  charge(CALL_UNITS + owed)
  if not succeeded then result.raise(result.argument) end
  return result
end
