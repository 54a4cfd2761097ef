-- Reads JSON for the library `cjson`, priced by formula (`priced_calls.lua`).

local sandbox = ...
local charge, null, priced = sandbox.charge, sandbox.null, sandbox.priced
local native, PRICES = sandbox.native, sandbox.PRICES
local build, fail, made = priced.build, priced.fail, sandbox.made
local byte, char, find, match, sub = string.byte, string.char, string.find, string.match, string.sub
local floor, huge, tonumber = math.floor, math.huge, tonumber

local TABLE, ITEM, FIELD = PRICES.TABLE, PRICES.ITEM, PRICES.FIELD
local HASHED_BYTES = PRICES.HASHED_BYTES
local OTHER_NUMBER = 100 -- for one that is not decimal

local MAX_DEPTH = 1000 -- whatever the settings say

local QUOTE, COMMA, COLON = byte('",:', 1, 3)
local OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY = byte("{}[]", 1, 4)
local IS_SPACE = { [9] = true, [10] = true, [13] = true, [32] = true }
local TOKENS = {
  [""] = "T_END", [","] = "T_COMMA", [":"] = "T_COLON",
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END",
  string = "T_STRING", number = "T_NUMBER", boolean = "T_BOOLEAN", userdata = "T_NULL",
}
local WORDS = { [byte("t")] = "true", [byte("f")] = "false", [byte("n")] = "null" }
local WORD_VALUES = { ["true"] = true, ["false"] = false, null = null }
local ESCAPES = {
  ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", t = "\t", n = "\n", f = "\f", r = "\r",
}
local UNICODE_ESCAPE = "^\\u(" .. string.rep("[0-9a-fA-F]", 4) .. ")"

-- The document that is being read, the position of its next backslash, and the settings.
local text, backslash, max_depth, is_lenient

local function refuse(expected, found, at)
  fail("Expected " .. expected .. " but found " .. found .. " at character " .. at)
end

-- Returns the position and the byte of the first token after `at`.
local function next_token(at)
  local code = byte(text, at + 1)
  if not IS_SPACE[code] then return at + 1, code end
  at = match(text, "^[ \n\t\r]*()", at + 2)
  return at, (byte(text, at))
end

local function utf8(point)
  if point < 0x80 then return char(point) end
  local last, middle = 0x80 + point % 64, floor(point / 64)
  if point < 0x800 then return char(0xc0 + middle, last) end
  local high = floor(middle / 64)
  if point < 0x10000 then return char(0xe0 + high, 0x80 + middle % 64, last) end
  return char(0xf0 + floor(high / 64), 0x80 + high % 64, 0x80 + middle % 64, last)
end

local function code_unit(at)
  priced.work(PRICES.CODE_UNIT)
  local digits = match(text, UNICODE_ESCAPE, at)
  return digits and tonumber(digits, 16)
end

-- This and the other readers return a value and the position after it.
local function read_unicode(at, expected)
  if sub(text, at + 1, at + 1) ~= "u" then refuse(expected, "invalid escape code", at) end
  local first = code_unit(at)
  if first and (first < 0xd800 or first > 0xdfff) then return utf8(first), at + 6 end
  local second = first and first < 0xdc00 and code_unit(at + 6)
  if not second or second < 0xdc00 or second > 0xdfff then
    refuse(expected, "invalid unicode escape code", at)
  end
  build(PRICES.READ_ESCAPE)
  return utf8(0x10000 + first % 1024 * 1024 + second % 1024), at + 12
end

-- Takes the position of the first byte of a string, and that of the next quote.
local function read_escaped(at, quote, expected)
  local pieces, filled = {}, 0
  while backslash < quote do
    build(PRICES.READ_ESCAPE)
    pieces[filled + 1] = priced.piece(sub(text, at, backslash - 1))
    at = backslash + 2
    local piece = ESCAPES[sub(text, at - 1, at - 1)]
    if not piece then piece, at = read_unicode(backslash, expected) end
    filled = filled + 2
    pieces[filled] = piece
    backslash = find(text, "\\", at, true) or huge
    if quote < at then quote = find(text, '"', at, true) or huge end
  end
  if quote == huge then refuse(expected, "unexpected end of string", #text + 1) end
  pieces[filled + 1] = priced.piece(sub(text, at, quote - 1))
  return priced.join(pieces, filled + 1), quote + 1
end

local function read_string(at, expected)
  at = at + 1
  local quote = find(text, '"', at, true) or huge
  if quote >= backslash then return read_escaped(at, quote, expected) end
  if quote - at < HASHED_BYTES then return sub(text, at, quote - 1), quote + 1 end -- saves a call
  return priced.cut(text, at, quote - 1), quote + 1
end

-- Reads what strtod of C accepts. A third result tells whether strict settings accept it too.
local function read_any_number(at)
  priced.work(OTHER_NUMBER)
  local sign, start = match(text, "^([-+]?)()", at)
  local digits, exponent, is_strict = "^[0-9]*%.?[0-9]*()", "^[eE][-+]?[0-9]+()", false
  if find(text, "^0[xX]%.?[0-9a-fA-F]", start) then
    digits, exponent = "^..[0-9a-fA-F]*%.?[0-9a-fA-F]*()", "^[pP][-+]?[0-9]+()"
  elseif find(text, "^%.?[0-9]", start) then
    is_strict = sign ~= "+" and not find(text, "^0[0-9xX]", start)
  elseif find(text, "^[iI][nN][fF]", start) then
    local after = match(text, "^[iI][nN][iI][tT][yY]()", start + 3) or start + 3
    return sign == "-" and -huge or huge, after
  elseif find(text, "^[nN][aA][nN]", start) then
    local last = match(text, "^%([0-9A-Za-z_]*()", start + 3)
    return huge - huge, last and sub(text, last, last) == ")" and last + 1 or start + 3
  else
    return nil
  end
  local after = match(text, digits, start)
  after = match(text, exponent, after) or after
  return sandbox.number(made(sub(text, at, after - 1))), after, is_strict
end

-- Reads a number, a boolean or null.
local function read_word(at, code, expected)
  local word = WORDS[code]
  if word and sub(text, at, at + #word - 1) == word then return WORD_VALUES[word], at + #word end
  local digits, ending = match(text, "^(-?%d+%.?%d*)(.?)", at)
  if digits and #digits >= HASHED_BYTES then made(digits) end
  if digits and ending ~= "x" and ending ~= "X" and (is_lenient or not find(digits, "^-?0%d")) then
    if ending == "e" or ending == "E" then
      digits = made(match(text, "^-?%d+%.?%d*[eE][-+]?%d+", at) or digits)
    end
    return tonumber(digits), at + #digits
  end
  local first = sub(text, at, at)
  if TOKENS[first] then refuse(expected, TOKENS[first], at) end
  local value, after, is_strict = read_any_number(at)
  if value and first ~= "." and (is_strict or is_lenient) then return value, after end
  local is_number = digits or first == "-" or first == "+" and is_lenient
  refuse(expected, is_number and "invalid number" or "invalid token", at)
end

-- Skips space up to one of two bytes; returns its position and the byte.
local function expect(at, code, expected, first, second)
  if IS_SPACE[code] then at, code = next_token(at) end
  if code == first or code == second then return at, code end
  local value = code == QUOTE and read_string(at, expected) or read_word(at, code, expected)
  refuse(expected, TOKENS[type(value)], at)
end

-- The readers of tables and of space, by their first byte.
local READERS = {}

-- Returns the position and the byte of the first token within a table.
local function open_table(at, depth)
  if depth > max_depth then
    fail("Found too many nested data structures (" .. depth .. ") at character " .. at)
  end
  build(TABLE)
  return next_token(at)
end

local function read_value(at, code, depth)
  if code == QUOTE then return read_string(at, "value") end
  local read = READERS[code]
  if read then return read(at, depth) end
  return read_word(at, code, "value")
end

local function read_object(start, depth)
  local object, at, code = {}, open_table(start, depth)
  if code == CLOSE_OBJECT then return object, at + 1 end
  local key, mark
  while true do
    build(FIELD)
    if code ~= QUOTE then at = expect(at, code, "object key string", QUOTE, QUOTE) end
    key, at = read_string(at, "object key string")
    mark, code = byte(text, at, at + 1)
    if mark ~= COLON then
      at = expect(at, mark, "colon", COLON, COLON)
      code = byte(text, at + 1)
    end
    object[key], at = read_value(at + 1, code, depth + 1)
    mark, code = byte(text, at, at + 1)
    if mark ~= COMMA then
      if mark ~= CLOSE_OBJECT then
        at, mark = expect(at, mark, "comma or object end", COMMA, CLOSE_OBJECT)
      end
      if mark == CLOSE_OBJECT then return object, at + 1 end
      code = byte(text, at + 1)
    end
    at = at + 1
  end
end

local function read_array(start, depth)
  local array, at, code = {}, open_table(start, depth)
  if code == CLOSE_ARRAY then return array, at + 1 end
  local mark
  for index = 1, huge do
    build(ITEM)
    array[index], at = read_value(at, code, depth + 1)
    mark, code = byte(text, at, at + 1)
    if mark ~= COMMA then
      if mark ~= CLOSE_ARRAY then
        at, mark = expect(at, mark, "comma or array end", COMMA, CLOSE_ARRAY)
      end
      if mark == CLOSE_ARRAY then return array, at + 1 end
      code = byte(text, at + 1)
    end
    at = at + 1
  end
end

local function read_after_space(start, depth)
  local at, code = next_token(start)
  return read_value(at, code, depth)
end

READERS[OPEN_OBJECT], READERS[OPEN_ARRAY] = read_object, read_array
for code in pairs(IS_SPACE) do READERS[code] = read_after_space end

local function decode(document, settings)
  charge(PRICES.JSON_BYTE * #document)
  if settings.decode_max_depth >= PRICES.MAX_NATIVE_DEPTH then
    local is_done, value = priced.offer(native.read_json, document)
    if is_done then return value end
  end
  local zero = find(document, "\0", 1, true)
  if zero and zero <= 2 and #document >= 2 then
    fail("JSON parser does not support UTF-16 or UTF-32")
  end
  text = zero and sub(document, 1, zero - 1) or document
  backslash = find(text, "\\", 1, true) or huge
  max_depth = settings.decode_max_depth < MAX_DEPTH and settings.decode_max_depth or MAX_DEPTH
  is_lenient = settings.decode_invalid_numbers
  local value, after = read_value(1, byte(text), 1)
  if after <= #text then expect(after, byte(text, after), "the end") end
  text = nil
  return value
end

function sandbox.decode_json(document, settings)
  return priced.call(decode, document, settings)
end
