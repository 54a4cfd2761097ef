-- Writes JSON for the library `cjson`, priced by formula (`priced_calls.lua`).
--
-- Strings become pieces as they are. Joined with their quotes, they would be new strings, which may
-- share a hash (`similar_strings.py`).

local sandbox = ...
local null, priced, python, PRICES = sandbox.null, sandbox.priced, sandbox.python, sandbox.PRICES
local build, fail, skip, traverse = priced.build, priced.fail, sandbox.skip, sandbox.traverse
local format, gsub, match, sub = string.format, string.gsub, string.match, string.sub
local rawget, type, huge = rawget, type, math.huge

local TABLE, ITEM, FIELD = PRICES.TABLE, PRICES.WRITTEN_ITEM, PRICES.WRITTEN_FIELD
local HASHED_BYTES = PRICES.HASHED_BYTES
local INDEX, INDEXES_AT_ONCE = 6, 2048 -- the part of `ITEM` that finds the size of the array
local ESCAPE_STEP = 8192 -- bytes that are escaped between two pause points

local MAX_DEPTH = 1000 -- whatever the settings say
local MAX_CACHED_KEYS, MAX_CACHED_KEY_BYTES = 1024, 28

local PLAIN = "^[]-~0-[\128-\255#-. -!]*()" -- the most frequent bytes come first
local ESCAPES = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\127"] = "\\u007f",
  ["\b"] = "\\b", ["\t"] = "\\t", ["\n"] = "\\n", ["\f"] = "\\f", ["\r"] = "\\r",
}
for code = 0, 31 do
  ESCAPES[string.char(code)] = ESCAPES[string.char(code)] or format("\\u%04x", code)
end

local SMALL_NUMBERS = {}
for number = 1, 1000 do SMALL_NUMBERS[number] = format("%d", number) end

-- The text and the colon of short keys that need no escapes. Most documents repeat earlier keys.
local key_texts, key_count = {}, 0

-- The settings of the call that is under way.
local settings, precision, max_depth

-- By the type of a value. Each writes it to the pieces from `at` on, and returns the next position.
local WRITERS = {}

local function write_escaped(text, pieces, at)
  for first = 1, #text, ESCAPE_STEP do
    if first > 1 then python.pause() end
    local part = text
    if #text > ESCAPE_STEP then part = priced.piece(sub(text, first, first + ESCAPE_STEP - 1)) end
    local piece, count = gsub(part, '["\\/\1-\31\127%z]', ESCAPES)
    build(PRICES.WRITTEN_ESCAPE * count)
    at = at + 1
    pieces[at] = priced.piece(piece)
  end
  pieces[at + 1] = '"'
  return at + 2
end

function WRITERS.string(text, pieces, at)
  local size, scan = #text, match
  if size >= HASHED_BYTES then
    priced.work((PRICES.WRITTEN_BYTE - PRICES.LONG_STRING_BYTE) * size)
    build(PRICES.LONG_STRING_BYTE * size) -- escaping makes a copy
    scan = skip
  end
  pieces[at] = '"'
  if scan(text, PLAIN) <= size then return write_escaped(text, pieces, at) end
  pieces[at + 1] = text
  pieces[at + 2] = '"'
  return at + 3
end

local function number_text(value)
  if precision == 14 and value % 1 == 0 and value < 1e14 and value > -1e14 then
    if value == 0 then return 1 / value > 0 and "0" or "-0" end
    return SMALL_NUMBERS[value] or format("%d", value) -- twice as fast as "%.14g"
  end
  if not (value > -huge and value < huge) then
    if settings.encode_invalid_numbers == "null" then return "null" end
    if not settings.encode_invalid_numbers then
      fail("Cannot serialise number: must not be NaN or Inf")
    end
  end
  priced.work(PRICES.FRACTION)
  if precision ~= 14 then return sandbox.format("%." .. precision .. "g", value) end
  return value ~= value and "nan" or value .. "" -- the sign of NaN depends on the processor
end

function WRITERS.number(value, pieces, at)
  pieces[at] = number_text(value)
  return at + 1
end

function WRITERS.boolean(value, pieces, at)
  pieces[at] = value and "true" or "false"
  return at + 1
end

local function write_null(value, pieces, at)
  if value ~= nil and value ~= null then
    fail("Cannot serialise " .. type(value) .. ": type not supported")
  end
  pieces[at] = "null"
  return at + 1
end

for _, kind in ipairs({ "nil", "userdata", "function", "thread" }) do WRITERS[kind] = write_null end

local function write_new_key(key, pieces, at)
  local kind = type(key)
  if kind == "number" then
    pieces[at], pieces[at + 1], pieces[at + 2] = '"', number_text(key), '":'
    return at + 3
  elseif kind ~= "string" then
    fail("Cannot serialise " .. kind .. ": table key must be a number or string")
  elseif #key > MAX_CACHED_KEY_BYTES or match(key, PLAIN) <= #key then
    at = WRITERS.string(key, pieces, at)
    pieces[at] = ":"
    return at + 1
  end
  if key_count == MAX_CACHED_KEYS then key_texts, key_count = {}, 0 end
  pieces[at] = '"' .. key .. '":'
  key_texts[key], key_count = pieces[at], key_count + 1
  return at + 1
end

-- Returns the number of keys and the highest, or nothing if one of them is no index of an array.
local function count_indexes(entries)
  local count, highest, is_array = 0, 0, true
  for key in traverse(entries) do
    if key ~= count + 1 and (type(key) ~= "number" or key < 1 or key % 1 ~= 0) then
      is_array = false
      break
    end
    count = count + 1
    if count % INDEXES_AT_ONCE == 0 then priced.work(INDEX * INDEXES_AT_ONCE) end
    if key > highest then highest = key end
  end
  priced.work(INDEX * (count % INDEXES_AT_ONCE))
  if is_array then return count, highest end
end

-- Returns 0 for a table that is written as an object.
local function array_size(entries)
  local count, highest = count_indexes(entries)
  if not count or highest > 0x7fffffff then return 0 end
  local ratio = settings.sparse_ratio
  if ratio > 0 and highest > count * ratio and highest > settings.sparse_safe then
    return settings.sparse_convert and 0 or fail("Cannot serialise table: excessively sparse array")
  end
  return highest
end

local function write_array(entries, size, pieces, at, depth)
  local mark = "["
  for index = 1, size do
    build(ITEM - INDEX)
    local value = rawget(entries, index)
    pieces[at], mark = mark, ","
    at = WRITERS[type(value)](value, pieces, at + 1, depth)
  end
  pieces[at] = "]"
  return at + 1
end

local function write_object(entries, pieces, at, depth)
  local mark = "{"
  for key, value in traverse(entries) do
    build(FIELD)
    pieces[at], mark = mark, ","
    local text = key_texts[key]
    if text then
      pieces[at + 1] = text
      at = at + 2
    else
      at = write_new_key(key, pieces, at + 1)
    end
    at = WRITERS[type(value)](value, pieces, at, depth)
  end
  pieces[at] = mark == "{" and "{}" or "}"
  return at + 1
end

function WRITERS.table(entries, pieces, at, depth)
  if depth > max_depth then fail("Cannot serialise, excessive nesting (" .. depth .. ")") end
  build(TABLE)
  local size = array_size(entries)
  if size > 0 then return write_array(entries, size, pieces, at, depth + 1) end
  return write_object(entries, pieces, at, depth + 1)
end

local function encode(value, chosen_settings)
  settings, precision = chosen_settings, chosen_settings.encode_number_precision
  max_depth = settings.encode_max_depth < MAX_DEPTH and settings.encode_max_depth or MAX_DEPTH
  if precision == 14 and max_depth >= PRICES.MAX_NATIVE_DEPTH then
    local is_done, text = priced.offer(sandbox.native.write_json, value)
    if is_done then return text end
  end
  local pieces = {}
  return priced.join(pieces, WRITERS[type(value)](value, pieces, 1, 1) - 1)
end

function sandbox.encode_json(value, chosen_settings)
  return priced.call(encode, value, chosen_settings)
end
