-- The library `string`.

local sandbox = ...
local arguments, patterns, charge = sandbox.arguments, sandbox.patterns, sandbox.charge
local to_string, to_long, to_int = arguments.string, arguments.long, arguments.int
local compile, search = patterns.compile, patterns.search
local capture, captures, join = patterns.capture, patterns.captures, sandbox.bytes.join
local byte, char, find, match, sub = string.byte, string.char, string.find, string.match, string.sub
local allocate, select, type = sandbox.allocate, select, type

local MAX_VALUES = 8000 -- arguments and results of a function of C

local library = { format = sandbox.format }
sandbox.globals.string = library

-- Returns positions within a text for positions that may count from its end or lie outside.
local function clip(size, first, last)
  if first < 0 then first = first + size + 1 end
  if last < 0 then last = last + size + 1 end
  return first < 1 and 1 or first, last > size and size or last
end

function library.len(...)
  return #to_string(..., 1, "len", select("#", ...))
end

function library.sub(...)
  local count, text, first, last = select("#", ...), ...
  text, first = to_string(text, 1, "sub", count), to_long(first, 2, "sub", count)
  first, last = clip(#text, first, last == nil and -1 or to_long(last, 3, "sub", count))
  if first > last then return "" end
  if last - first > 32 then allocate((last - first) / 8) end
  return (sandbox.made(sub(text, first, last)))
end

function library.byte(...)
  local count, text, first, last = select("#", ...), ...
  text = to_string(text, 1, "byte", count)
  first = first == nil and 1 or to_long(first, 2, "byte", count)
  first, last = clip(#text, first, last == nil and first or to_long(last, 3, "byte", count))
  if first > last then return end
  if first < last then
    if last - first + count >= MAX_VALUES then
      sandbox.fail("stack overflow (string slice too long)")
    end
    sandbox.spread(last - first + 1)
  end
  return byte(text, first, last)
end

function library.char(...)
  local count, pieces = select("#", ...), { ... }
  for position = 1, count do
    local code = to_int(pieces[position], position, "char", count)
    if code < 0 or code > 255 then sandbox.bad_argument(position, "char", "invalid value") end
    pieces[position] = char(code)
  end
  return count == 1 and pieces[1] or join(pieces, count)
end

local function conversion(name, convert, price)
  library[name] = function(...)
    local text = to_string(..., 1, name, select("#", ...))
    charge(price + #text / 2)
    return (sandbox.made(convert(text)))
  end
end
conversion("reverse", string.reverse, 15)
conversion("lower", sandbox.python.lower, 80) -- C would ask the locale
conversion("upper", sandbox.python.upper, 80)

function library.rep(...)
  local count, text, times = select("#", ...), ...
  text, times = to_string(text, 1, "rep", count), to_int(times, 2, "rep", count)
  if times <= 0 or text == "" then return "" end
  allocate(15 + times * (#text + 1) / 4)
  return string.rep(text, times)
end

-- Byte code differs between machines, and no script could load it.
function library.dump(...)
  arguments.check("function", ..., 1, "dump", select("#", ...))
  sandbox.fail("unable to dump given function")
end

local function search_arguments(name, count, text, source, at)
  text, source = to_string(text, 1, name, count), to_string(source, 2, name, count)
  at = at == nil and 1 or clip(#text, to_long(at, 3, name, count), 0)
  return text, source, at > #text and #text + 1 or at
end

local function is_plain(source)
  charge(3 * #source)
  return (byte(source, match(source, "^[^%z^$*+?.([%%-]*()")) or 0) == 0
end

function library.find(...)
  local count, text, source, from, plain = select("#", ...), ...
  text, source, from = search_arguments("find", count, text, source, from)
  if plain or is_plain(source) then
    local at = patterns.find_plain(text, source, from)
    if not at then return nil end
    return at, at + #source - 1
  end
  local pattern = compile(source)
  local at, after = search(pattern, text, from)
  if not at then return nil end
  if #pattern.captures == 0 then return at, after - 1 end
  return at, after - 1, captures(pattern, text, at, after, 1)
end

function library.match(...)
  local text, source, from = search_arguments("match", select("#", ...), ...)
  local pattern = compile(source)
  local at, after = search(pattern, text, from)
  if not at then return nil end
  return captures(pattern, text, at, after, 1)
end

local function iterate(name, count, text, source)
  text, source = search_arguments(name, count, text, source)
  allocate(30 + #source / 8)
  local pattern = compile(sub(source, 1, 1) == "^" and "%" .. source or source) -- no anchor here
  local from = 1
  return function()
    local at, after = search(pattern, text, from)
    if not at then return end
    from = after > at and after or at + 1
    return captures(pattern, text, at, after, 1)
  end
end

for _, name in ipairs({ "gmatch", "gfind" }) do
  library[name] = function(...) return (iterate(name, select("#", ...), ...)) end
end

-- Returns the texts and the numbers of captures that a replacement consists of.
local function parse_template(template)
  allocate(20 + #template / 8)
  local parts, at = {}, 1
  while at <= #template do
    local found = find(template, "%", at, true) or #template + 1
    if found > at then parts[#parts + 1] = sub(template, at, found - 1) end
    if found <= #template then
      local code = byte(template, found + 1) or 0
      parts[#parts + 1] = code >= 48 and code <= 57 and code - 48 or char(code)
    end
    at = found + 2
  end
  return parts
end

local function replacement_text(value)
  local kind = type(value)
  if kind == "string" then return value end
  if kind ~= "number" then sandbox.fail("invalid replacement value (a " .. kind .. ")") end
  return (sandbox.text(value))
end

function library.gsub(...)
  local count, text, source, replacement, limit = select("#", ...), ...
  text, source = search_arguments("gsub", count, text, source)
  limit = limit == nil and #text + 1 or to_int(limit, 4, "gsub", count)
  local kind, parts = type(replacement), nil
  if kind == "string" or kind == "number" then
    parts = parse_template(replacement_text(replacement))
  elseif kind ~= "function" and kind ~= "table" then
    sandbox.bad_argument(3, "gsub", "string/function/table expected")
  end
  local pattern = compile(source)
  if pattern.is_anchored and limit > 1 then limit = 1 end
  allocate(30 + #text / 8)
  local pieces, filled, copied, from, matches = {}, 0, 1, 1, 0
  while matches < limit do
    local at, after = search(pattern, text, from)
    if not at then break end
    filled = filled + 1
    pieces[filled], copied = sub(text, copied, at - 1), after
    if parts then
      for index = 1, #parts do
        local part = parts[index]
        if type(part) == "number" then
          part = replacement_text(capture(pattern, text, at, after, part))
        end
        pieces[filled + index] = part
      end
      filled = filled + #parts
    else
      local value
      if kind == "table" then
        value = replacement[capture(pattern, text, at, after, 1)]
      else
        value = replacement(captures(pattern, text, at, after, 1))
      end
      filled = filled + 1
      pieces[filled] = value and replacement_text(value) or sub(text, at, after - 1)
    end
    matches, from = matches + 1, after > at and after or at + 1
  end
  pieces[filled + 1] = sub(text, copied)
  return join(pieces, filled + 1), matches
end
