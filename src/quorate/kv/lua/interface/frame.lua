-- What surrounds a run from level 8 on. It takes the place of `run` in `interface/running.lua`.
--
-- Most runs are short, and note nothing about their objects. Their table `sandbox.run` and their
-- coroutine serve the next run too.
local sandbox = ...
local open_budget, close_budget = sandbox.open_budget, sandbox.close_budget
local environment, shared = sandbox.environment, sandbox.shared
local flatten = sandbox.twin("flatten", sandbox.flatten)
local resume, yield, next, type, unpack = coroutine.resume, coroutine.yield, next, type, unpack

local MAX_UNPACKED, SHORT_RUN_UNITS = 1000, 30000

-- What the twins need at hand (`native/twins.h`).
local USAGES, BYTES_BY_LENGTH = 2, 3
for index, value in ipairs({ false, false, false, sandbox.frozen, sandbox.LINKS, { false } }) do
  shared[index] = value
end

local run, thread, totals, is_used
local tasks, script_globals, view -- of `running.lua`
local number, list -- the result is one of these

local NOTING = {
  __newindex = function(notes, key, value)
    is_used = true
    setmetatable(notes, nil)[key] = value
  end,
}

local function perform(task, body, name, keys, arguments)
  local holding, holding = keys, arguments
  if task ~= "script" then
    list = tasks[task](body, name, keys, arguments)
    return
  end
  view.__index, script_globals.KEYS, script_globals.ARGV = script_globals, keys, arguments
  local value = body()
  if type(value) == "number" then number = value else list = flatten(value) end
end

local function serve()
  while true do perform(yield()) end
end

local function renew_totals()
  totals = {}
  run.bytes_by_length, shared[BYTES_BY_LENGTH] = totals, totals
end

local function renew()
  thread, is_used = sandbox.create_thread(serve), false
  resume(thread)
  run = setmetatable({
    thread = thread, environment = environment, longest_code = 0, resp = 2, max_bytes = 0,
    gross_units = 0, widest = 0, passes = 0, unfinished_bytes = 0, bytes_by_length = false,
    removed = setmetatable({}, NOTING), usages = setmetatable({}, NOTING),
  }, NOTING)
  sandbox.threads, shared[USAGES] = { thread }, run.usages
  script_globals.KEYS, script_globals.ARGV = false, false
  sandbox.choose_concats("quick")
  sandbox.choose_stores(false)
  renew_totals()
end

-- Takes the parts of `running.lua`, and returns its new `run`.
function sandbox.make_run(describe, tidy, split_words, ...)
  tasks, script_globals, view = ...
  renew()
  local untidy_units = 0
  return function(task, body, longest_code, max_bytes, name, gross_units, units, key_slots, ...)
    local keys, arguments = ...
    if key_slots then keys, arguments = split_words(key_slots, ...) end
    local notes = run
    notes.longest_code, notes.max_bytes, notes.gross_units = longest_code, max_bytes, gross_units
    sandbox.run, notes.resp, notes.widest, notes.passes = notes, 2, 0, 0
    open_budget(units)
    local succeeded, result = resume(thread, task, body, name, keys, arguments)
    if succeeded then
      result, list = list, nil
    else
      is_used, succeeded, result = true, pcall(describe, result, thread, name)
    end
    local left, limit = close_budget()
    sandbox.run, untidy_units = false, untidy_units + gross_units - left
    if is_used or gross_units - left > SHORT_RUN_UNITS then
      renew()
    elseif next(totals) then
      renew_totals()
    end
    if untidy_units > SHORT_RUN_UNITS then
      untidy_units, notes, keys, arguments = 0, nil, nil, nil
      tidy()
    end
    if limit and not sandbox.is_fatal(limit) then return left, limit, nil end
    if limit or not succeeded then error(limit or result, 0) end
    if not result then return left, nil, nil, number end
    if #result > MAX_UNPACKED then return left, nil, result end
    return left, nil, nil, unpack(result)
  end
end
