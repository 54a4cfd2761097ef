-- From level 7 on, strings and lists may be too long for one call into C. This cuts such calls into
-- parts with pause points, before the libraries take them.
local sandbox = ...
local python, pause = sandbox.python, sandbox.python.pause
local concat, match, rep, sub = table.concat, string.match, string.rep, string.sub
local select, floor, min = select, math.floor, math.min

local PART_BYTES, PART_ITEMS = 262144, 16384
local MAX_STACKED_WORDS = 7990 -- lupa needs the rest of the 8,000 slots that a C function has
local MAX_SAMPLED_BYTES = sandbox.MAX_SAMPLED_BYTES

function table.concat(list, separator, first, last)
  first, last = first or 1, last or #list
  if last - first < PART_ITEMS then return concat(list, separator, first, last) end
  local parts = {}
  for at = first, last, PART_ITEMS do
    parts[#parts + 1] = concat(list, separator, at, min(at + PART_ITEMS - 1, last))
    pause()
  end
  return concat(parts, separator)
end

function string.rep(text, times)
  if times < 2 or #text * times <= PART_BYTES then return rep(text, times) end
  local half = string.rep(text, floor(times / 2))
  pause()
  return times % 2 == 0 and half .. half or half .. half .. text
end

local function in_parts(convert, is_reversed)
  return function(text)
    if #text <= PART_BYTES then return convert(text) end
    local parts, count = {}, math.ceil(#text / PART_BYTES)
    for index = 1, count do
      local part = convert(sub(text, (index - 1) * PART_BYTES + 1, index * PART_BYTES))
      parts[is_reversed and count + 1 - index or index] = part
      pause()
    end
    return concat(parts)
  end
end
string.reverse = in_parts(string.reverse, true)
python.lower, python.upper = in_parts(python.lower), in_parts(python.upper)

-- Takes a pattern such as "^[a-z]*()", and returns the position after its match.
function sandbox.skip(text, pattern)
  if #text <= PART_BYTES then return match(text, pattern) end
  for at = 0, #text - 1, PART_BYTES do
    local part = sub(text, at + 1, at + PART_BYTES)
    local after = match(part, pattern)
    if after <= #part then return at + after end
    pause()
  end
  return #text + 1
end

for _, name in ipairs({ "call", "may_call" }) do
  local call, call_with_list = python[name], python.call_with_list
  python[name] = function(...)
    if select("#", ...) <= MAX_STACKED_WORDS then return call(...) end
    return call_with_list(call, { ... })
  end
end

local add_string = python.add_string
function python.add_string(text)
  if #text <= MAX_SAMPLED_BYTES then return add_string(text) end
  return python.add_huge_string(#text)
end
