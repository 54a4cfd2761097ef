-- Matches the patterns of the string library (Lua 5.1 Reference Manual, §5.4.1).
--
-- The matcher of C cannot be interrupted, has no limit on its stack, and asks the locale. This one
-- is written in Lua, so the budget counts each of its steps.
--
-- A pattern is compiled to a chain of items. A mistake becomes an item too, because Lua reports it
-- only if a match gets that far.

local sandbox = ...
local allocate, charge, fail = sandbox.allocate, sandbox.charge, sandbox.fail
local byte, find, sub, setmetatable = string.byte, string.find, string.sub, setmetatable

local MAX_CAPTURES = 32
local MAX_REPETITIONS = sandbox.MAX_REPETITIONS -- each is a level of recursion
local SEARCH_STEP = 16384 -- work that a search for plain text does between two charges

local PERCENT, DASH, CARET, DOT, DOLLAR, OPEN, CLOSE, OPEN_SET, CLOSE_SET = byte("%-^.$()[]", 1, -1)
local REPETITIONS = { [byte("*")] = "*", [byte("+")] = "+", [byte("?")] = "?", [DASH] = "-" }

local patterns = {}
sandbox.patterns = patterns

-- Sets of bytes: for ".", for a byte, and for a byte after "%".
local ANY, LITERAL, ESCAPED = {}, {}, {}
for code = 0, 255 do
  ANY[code], LITERAL[code] = true, { [code] = true, text = string.char(code) }
  ESCAPED[code] = LITERAL[code]
end
for letter, ranges in pairs({
  a = "AZaz", c = "\0\31\127\127", d = "09", l = "az", p = "!/:@[`{~",
  s = "\t\r  ", u = "AZ", w = "09AZaz", x = "09AFaf", z = "\0\0",
}) do
  local members, others = {}, {}
  for at = 1, #ranges, 2 do
    for code = byte(ranges, at), byte(ranges, at + 1) do members[code] = true end
  end
  for code = 0, 255 do others[code] = not members[code] end
  ESCAPED[byte(letter)], ESCAPED[byte(letter) - 32] = members, others
end

-- A set in brackets looks each byte up in its source when it first meets it.
local BRACKETS = {}
function BRACKETS.__index(set, code)
  local source, at, last, is_listed = set.source, set.first, set.last, false
  while at <= last and not is_listed do
    local first, second, third = byte(source, at, at + 2)
    if first == PERCENT then
      is_listed, at = ESCAPED[second][code] or false, at + 2
    elseif second == DASH and at + 2 <= last then
      is_listed, at = first <= code and code <= third, at + 3
    else
      is_listed, at = first == code, at + 1
    end
  end
  set[code] = is_listed ~= set.is_negated
  return set[code]
end

-- Returns the set that begins at a position and the position after it, or nil and the mistake.
local function read_set(source, at, code, following)
  if code == DOT then return ANY, at + 1 end
  if code == PERCENT then
    if not following then return nil, "malformed pattern (ends with '%')" end
    return ESCAPED[following], at + 2
  end
  if code ~= OPEN_SET then return LITERAL[code], at + 1 end
  local is_negated = following == CARET
  local first = at + (is_negated and 2 or 1)
  at, code = first, byte(source, first)
  repeat
    if not code then return nil, "malformed pattern (missing ']')" end
    at = at + (code == PERCENT and 2 or 1)
    code = byte(source, at)
  until code == CLOSE_SET
  allocate(40)
  local set = { source = source, first = first, last = at - 1, is_negated = is_negated }
  set.text = false
  return setmetatable(set, BRACKETS), at + 1
end

-- Returns the kind of an item, its operand and the position after it. `captures` has the state of
-- each capture so far: "open", "text" or "position".
local function read_item(source, at, captures)
  local code, following, third, fourth = byte(source, at, at + 3)
  if code == OPEN then
    if #captures == MAX_CAPTURES then return "mistake", "too many captures" end
    captures[#captures + 1] = following == CLOSE and "position" or "open"
    return "open", #captures, at + (following == CLOSE and 2 or 1)
  elseif code == CLOSE then
    for index = #captures, 1, -1 do
      if captures[index] == "open" then
        captures[index] = "text"
        return "close", index, at + 1
      end
    end
    return "mistake", "invalid pattern capture"
  elseif code == DOLLAR and not following then
    return "end", false, at + 1
  elseif code == PERCENT and following then
    local letter = LITERAL[following].text
    if letter == "b" then
      if not fourth then return "mistake", "unbalanced pattern" end
      return "balance", { third, fourth }, at + 4
    elseif letter == "f" then
      if third ~= OPEN_SET then return "mistake", "missing '[' after '%f' in pattern" end
      local set, after = read_set(source, at + 2, third, fourth)
      if not set then return "mistake", after end
      return "frontier", set, after
    elseif following >= 48 and following <= 57 then
      local state = captures[following - 48]
      if state == "text" then return "again", following - 48, at + 2 end
      if state == "position" then return "one", {}, at + 2 end -- never matches
      return "mistake", "invalid capture index"
    end
  end
  local set, after = read_set(source, at, code, following)
  if not set then return "mistake", after end
  local repetition = REPETITIONS[byte(source, after) or 0]
  return repetition or "one", set, repetition and after + 1 or after, repetition
end

local function compile(source)
  allocate(60 + #source / 8)
  source = sub(source, 1, (find(source, "\0", 1, true) or 0) - 1)
  local is_anchored, captures, head, repetitions = byte(source) == CARET, {}, {}, 0
  local last, at = head, is_anchored and 2 or 1
  while at and at <= #source do
    local kind, operand, after, repeats = read_item(source, at, captures)
    repetitions = repetitions + (repeats and 1 or 0)
    if repetitions > MAX_REPETITIONS then sandbox.halt("pattern too complex") end
    last[3] = { kind, operand, false }
    last, at = last[3], after
  end
  local first = head[3]
  while first and first[1] == "open" do first = first[3] end
  local start = first and (first[1] == "one" or first[1] == "+") and first[2]
  return { items = head[3], is_anchored = is_anchored, captures = captures, start = start }
end

-- Compiles each pattern once in a run.
function patterns.compile(source)
  local compiled = sandbox.run.patterns or {}
  local pattern = compiled[source] or compile(source)
  sandbox.run.patterns, compiled[source] = compiled, pattern
  return pattern
end

-- Where the captures of the latest match begin, and the positions after them.
local starts, ends = {}, {}

local function skip_balanced(text, at, opening, closing)
  if byte(text, at) ~= opening then return nil end
  local depth = 1
  for index = at + 1, #text do
    local code = byte(text, index)
    if code == closing then
      depth = depth - 1
      if depth == 0 then return index + 1 end
    elseif code == opening then
      depth = depth + 1
    end
  end
end

local function skip_capture(text, at, index)
  local size = ends[index] - starts[index]
  allocate(30 + size / 4)
  return sub(text, at, at + size - 1) == sub(text, starts[index], ends[index] - 1) and at + size
end

local function skip_members(text, at, set)
  if set ~= ANY then
    for index = at, #text do
      if not set[byte(text, index)] then return index end
    end
  end
  return #text + 1
end

-- Returns the position after a match that begins exactly at `at`.
local function match(text, at, item)
  while item and at do
    local kind, operand = item[1], item[2]
    item = item[3]
    if kind == "one" then
      if at > #text or not operand[byte(text, at)] then return nil end
      at = at + 1
    elseif kind == "close" then
      ends[operand] = at
    elseif kind == "open" then
      starts[operand] = at
    elseif kind == "+" or kind == "*" then
      for index = skip_members(text, at, operand), kind == "+" and at + 1 or at, -1 do
        local after = match(text, index, item)
        if after then return after end
      end
      return nil
    elseif kind == "end" then
      return at > #text and at
    elseif kind == "-" then
      for index = at, #text do
        local after = match(text, index, item)
        if after or operand ~= ANY and not operand[byte(text, index)] then return after end
      end
      at = #text + 1
    elseif kind == "?" then
      local after = at <= #text and operand[byte(text, at)] and match(text, at + 1, item)
      if after then return after end
    elseif kind == "frontier" then
      if operand[byte(text, at - 1) or 0] or not operand[byte(text, at) or 0] then return nil end
    elseif kind == "balance" then
      at = skip_balanced(text, at, operand[1], operand[2])
    elseif kind == "again" then
      at = skip_capture(text, at, operand)
    else
      fail(operand)
    end
  end
  return at
end

-- Returns where plain text first occurs from `at` on. The distance is not known in advance, so a
-- short search is charged afterwards, and a long one goes in growing steps.
local function find_plain(text, wanted, at)
  local size = #wanted
  local price = size == 1 and 1 / 64 or 1 + size / 256
  if size <= 1 or (#text - at) * price <= SEARCH_STEP then
    local found = find(text, wanted, at, true)
    charge(((found or #text + 1) - at + 1) * price)
    return found
  end
  local step = 4
  while at + size - 1 <= #text do
    charge(15 + (step + size) / 8 + step * price)
    local found = find(sub(text, at, at + step + size - 2), wanted, 1, true)
    if found then return at + found - 1 end
    at = at + step
    if 4 * step * price <= SEARCH_STEP then step = 4 * step end
  end
end
patterns.find_plain = find_plain

local function find_member(text, at, set)
  if set.text then return (find_plain(text, set.text, at)) end
  for index = at, #text do
    if set[byte(text, index)] then return index end
  end
end

-- Returns where the first match from `at` on begins, and the position after it.
function patterns.search(pattern, text, at)
  local items, start = pattern.items, not pattern.is_anchored and pattern.start
  local last = pattern.is_anchored and at or #text + 1
  while at <= last do
    if start then
      at = find_member(text, at, start)
      if not at then return nil end
    end
    local after = match(text, at, items)
    if after then return at, after end
    at = at + 1
  end
end

-- Returns a capture of the latest match. Number 0 is the whole match, and so is number 1 in a
-- pattern without captures.
local function capture(pattern, text, at, after, index)
  local state = pattern.captures[index]
  if state == "text" then
    at, after = starts[index], ends[index]
  elseif state == "position" then
    return starts[index]
  elseif state or index > 1 then
    fail(state and "unfinished capture" or "invalid capture index")
  end
  allocate(5 + (after - at) / 8)
  return (sandbox.made(sub(text, at, after - 1)))
end
patterns.capture = capture

-- Returns the captures of the latest match from `index` on.
local function captures(pattern, text, at, after, index)
  local value = capture(pattern, text, at, after, index)
  if index >= #pattern.captures then return value end
  return value, captures(pattern, text, at, after, index + 1)
end
patterns.captures = captures
