-- From level 7 on, strings and lists may be too long for one call into C. This cuts such calls into
-- parts with pause points, before the libraries take them.
local sandbox = ...
local python, pause = sandbox.python, sandbox.python.pause
local concat, match, rep, sub = table.concat, string.match, string.rep, string.sub
local floor, reverse = math.floor, string.reverse

local PART_BYTES, BUFFER_BYTES, PART_ITEMS, FEW_ITEMS = 262144, 8192, 16384, 64
local MAX_SAMPLED_BYTES = sandbox.MAX_SAMPLED_BYTES

-- Beyond its buffer, C joins strings in pairs, and leaves many copies of each byte as garbage.
local function join(list, separator, first, last)
  local parts, from, size = {}, first, 0
  for at = first, last do
    local bytes = #list[at] + #separator
    if size + bytes > BUFFER_BYTES and at > from then
      parts[#parts + 1] = concat(list, separator, from, at - 1)
      parts[#parts + 1], from, size = separator, at, 0
      pause()
    elseif at % PART_ITEMS == 0 then
      pause()
    end
    size = size + bytes
  end
  parts[#parts + 1] = concat(list, separator, from, last)
  return #parts == 1 and parts[1] or python.join(parts)
end
sandbox.join_in_parts = join

-- Takes only strings.
function table.concat(list, separator, first, last)
  separator, first, last = separator or "", first or 1, last or #list
  if last - first < FEW_ITEMS then
    local size = (last - first) * #separator
    for at = first, last do size = size + #list[at] end
    if size <= PART_BYTES then return concat(list, separator, first, last) end
  end
  return sandbox.uncounted(join, list, separator, first, last)
end

function string.rep(text, times)
  if times < 2 or #text * times <= PART_BYTES then return rep(text, times) end
  local half = string.rep(text, floor(times / 2))
  pause()
  return times % 2 == 0 and half .. half or half .. half .. text
end

function string.reverse(text)
  return #text <= PART_BYTES and reverse(text) or python.reverse(text)
end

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

local add_string = python.add_string
function python.add_string(text)
  if #text <= MAX_SAMPLED_BYTES then return add_string(text) end
  return python.add_huge_string(#text)
end
