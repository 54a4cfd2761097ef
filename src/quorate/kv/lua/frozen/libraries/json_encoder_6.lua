-- Writes JSON for the library `cjson`.

local sandbox = ...
local charge, fail, null, join = sandbox.charge, sandbox.fail, sandbox.null, sandbox.bytes.join
local format, gsub, skip, sub = string.format, string.gsub, sandbox.skip, string.sub
local rawget, type, huge = rawget, type, math.huge

local MAX_DEPTH = 1000 -- whatever the settings say
local ESCAPE_STEP = 1024 -- bytes that are escaped between two charges

local ESCAPES = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\127"] = "\\u007f",
  ["\b"] = "\\b", ["\t"] = "\\t", ["\n"] = "\\n", ["\f"] = "\\f", ["\r"] = "\\r",
}
for code = 0, 31 do
  ESCAPES[string.char(code)] = ESCAPES[string.char(code)] or format("\\u%04x", code)
end

local function quote(text)
  charge(5 + 1.5 * #text)
  if skip(text, "^[]-~0-[\128-\255#-. -!]*()") > #text then
    if #text < 32 then return '"' .. text .. '"' end -- saves a call
    return (sandbox.made('"' .. text .. '"'))
  end
  charge(30 + 2 * #text)
  local pieces = { '"' }
  for at = 1, #text, ESCAPE_STEP do
    local piece, count = gsub(sub(text, at, at + ESCAPE_STEP - 1), '["\\/\1-\31\127%z]', ESCAPES)
    charge(5 * count)
    pieces[#pieces + 1] = piece
  end
  pieces[#pieces + 1] = '"'
  return (join(pieces, #pieces))
end

local function number_text(value, settings)
  local precision = settings.encode_number_precision
  if precision == 14 and value % 1 == 0 and value > 0 and value < 1e14 then
    charge(10)
    return format("%d", value) -- twice as fast as "%.14g"
  end
  if not (value > -huge and value < huge) then
    if settings.encode_invalid_numbers == "null" then return "null" end
    if not settings.encode_invalid_numbers then
      fail("Cannot serialise number: must not be NaN or Inf")
    end
  end
  return precision == 14 and sandbox.text(value) or sandbox.format("%." .. precision .. "g", value)
end

local function key_text(key, settings)
  local kind = type(key)
  if kind == "string" then return quote(key) .. ":" end
  if kind == "number" then return '"' .. number_text(key, settings) .. '":' end
  fail("Cannot serialise " .. kind .. ": table key must be a number or string")
end

-- Returns 0 for a table that is written as an object.
local function array_size(entries, settings)
  local count, highest = 0, 0
  for key in sandbox.traverse(entries) do
    count = count + 1
    if key ~= count and (type(key) ~= "number" or key < 1 or key % 1 ~= 0) then return 0 end
    if key > highest then highest = key end
  end
  if highest > 0x7fffffff then return 0 end
  local ratio = settings.sparse_ratio
  if ratio > 0 and highest > count * ratio and highest > settings.sparse_safe then
    return settings.sparse_convert and 0 or fail("Cannot serialise table: excessively sparse array")
  end
  return highest
end

function sandbox.encode_json(document, settings)
  charge(60)
  local pieces, keys = {}, {}

  -- Writes a value to the pieces from `at` on; returns the next free position.
  local function write(value, at, depth)
    local kind = type(value)
    if kind == "string" then
      pieces[at] = quote(value)
    elseif kind == "number" then
      pieces[at] = number_text(value, settings)
    elseif kind == "table" then
      if depth > settings.encode_max_depth or depth > MAX_DEPTH then
        fail("Cannot serialise, excessive nesting (" .. depth .. ")")
      end
      local size, start = array_size(value, settings), at
      if size > 0 then
        for index = 1, size do
          pieces[at] = ","
          at = write(rawget(value, index), at + 1, depth + 1)
        end
        pieces[start], pieces[at] = "[", "]"
      else
        for key, entry in sandbox.traverse(value) do
          local text = keys[key]
          if not text then
            text = key_text(key, settings)
            if type(key) == "string" then keys[key] = text end
          end
          pieces[at] = ","
          pieces[at + 1] = text
          at = write(entry, at + 2, depth + 1)
        end
        pieces[start] = "{"
        pieces[at] = at == start and "{}" or "}"
      end
    elseif kind == "boolean" then
      pieces[at] = value and "true" or "false"
    elseif value == nil or value == null then
      pieces[at] = "null"
    else
      fail("Cannot serialise " .. kind .. ": type not supported")
    end
    return at + 1
  end

  return (join(pieces, write(document, 1, 1) - 1))
end
