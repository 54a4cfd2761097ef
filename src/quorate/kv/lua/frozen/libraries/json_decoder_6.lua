-- Reads JSON for the library `cjson`. The charge for each byte of the document pays for the
-- searches of C, which pass each byte a fixed number of times.

local sandbox = ...
local charge, fail, null, to_number = sandbox.charge, sandbox.fail, sandbox.null, sandbox.number
local byte, char, find, match, sub = string.byte, string.char, string.find, string.match, string.sub
local floor, huge, tonumber = math.floor, math.huge, tonumber

local MAX_DEPTH = 1000 -- whatever the settings say

local QUOTE, COMMA, COLON = byte('",:', 1, 3)
local OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY = byte("{}[]", 1, 4)
local IS_SPACE = { [9] = true, [10] = true, [13] = true, [32] = true }
local TOKENS = {
  [""] = "T_END", [","] = "T_COMMA", [":"] = "T_COLON",
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END",
  string = "T_STRING", number = "T_NUMBER", boolean = "T_BOOLEAN", userdata = "T_NULL",
}
local WORDS = {
  [byte("t")] = { "true", true }, [byte("f")] = { "false", false }, [byte("n")] = { "null", null },
}
local ESCAPES = {
  ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", t = "\t", n = "\n", f = "\f", r = "\r",
}
local UNICODE_ESCAPE = "^\\u(" .. string.rep("[0-9a-fA-F]", 4) .. ")"

-- The document that is being read, the settings, and the position of the next backslash. No code of
-- a script runs during a call, and each call sets them all.
local text, settings, backslash

local function refuse(expected, found, at)
  fail("Expected " .. expected .. " but found " .. found .. " at character " .. at)
end

local function skip_space(at)
  local after = match(text, "^[ \n\t\r]*()", at)
  return after, byte(text, after)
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
  charge(15)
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
  return utf8(0x10000 + first % 1024 * 1024 + second % 1024), at + 12
end

local function read_string(at, expected)
  at = at + 1
  local quote = find(text, '"', at, true) or huge
  if quote < backslash then
    if quote - at < 32 then return sub(text, at, quote - 1), quote + 1 end -- saves a call
    return sandbox.made(sub(text, at, quote - 1)), quote + 1
  end
  local pieces, filled = {}, 0
  while backslash < quote do
    pieces[filled + 1] = sub(text, at, backslash - 1)
    at = backslash + 2
    local piece = ESCAPES[sub(text, at - 1, at - 1)]
    if not piece then piece, at = read_unicode(backslash, expected) end
    filled = filled + 2
    pieces[filled] = piece
    backslash = find(text, "\\", at, true) or huge
    if quote < at then quote = find(text, '"', at, true) or huge end
  end
  if quote == huge then refuse(expected, "unexpected end of string", #text + 1) end
  pieces[filled + 1] = sub(text, at, quote - 1)
  return sandbox.bytes.join(pieces, filled + 1), quote + 1
end

-- Reads what strtod of C accepts. A third result tells whether strict settings accept it too.
local function read_any_number(at)
  charge(40)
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
  return to_number(sub(text, at, after - 1)), after, is_strict
end

local ENDS_NUMBER = { [""] = true }
for ending in string.gmatch(",]} \n", ".") do ENDS_NUMBER[ending] = true end

-- Reads a number, a boolean or null.
local function read_word(at, code, expected)
  local word = WORDS[code]
  if word and sub(text, at, at + #word[1] - 1) == word[1] then return word[2], at + #word[1] end
  local is_lenient = settings.decode_invalid_numbers
  local digits, ending = match(text, "^(-?[0-9]+%.?[0-9]*)(.?)", at)
  if is_lenient and ENDS_NUMBER[ending] and #digits < 20 then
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
local function expect(from, expected, first, second)
  local at, code = skip_space(from)
  if code == first or code == second then return at, code end
  local value = code == QUOTE and read_string(at, expected) or read_word(at, code, expected)
  refuse(expected, TOKENS[type(value)], at)
end

local read_value

local function read_object(at, code, depth)
  local object, key = {}, nil
  if code == CLOSE_OBJECT then return object, at + 1 end
  while true do
    if code ~= QUOTE then at = expect(at, "object key string", QUOTE, QUOTE) end
    key, at = read_string(at, "object key string")
    local mark, following = byte(text, at, at + 1)
    if mark ~= COLON then
      at = expect(at, "colon", COLON, COLON)
      following = byte(text, at + 1)
    end
    object[key], at = read_value(at + 1, following, depth)
    mark, code = byte(text, at, at + 1)
    if mark ~= COMMA then
      if mark ~= CLOSE_OBJECT then
        at, mark = expect(at, "comma or object end", COMMA, CLOSE_OBJECT)
      end
      if mark == CLOSE_OBJECT then return object, at + 1 end
      code = byte(text, at + 1)
    end
    at = at + 1
  end
end

local function read_array(at, code, depth)
  local array, mark = {}, nil
  if code == CLOSE_ARRAY then return array, at + 1 end
  for index = 1, huge do
    array[index], at = read_value(at, code, depth)
    mark, code = byte(text, at, at + 1)
    if mark ~= COMMA then
      if mark ~= CLOSE_ARRAY then
        at, mark = expect(at, "comma or array end", COMMA, CLOSE_ARRAY)
      end
      if mark == CLOSE_ARRAY then return array, at + 1 end
      code = byte(text, at + 1)
    end
    at = at + 1
  end
end

-- Takes a position and the byte there.
function read_value(at, code, depth)
  if IS_SPACE[code] then at, code = skip_space(at) end
  if code == QUOTE then return read_string(at, "value") end
  local read = code == OPEN_OBJECT and read_object or code == OPEN_ARRAY and read_array
  if not read then return read_word(at, code, "value") end
  if depth > settings.decode_max_depth or depth > MAX_DEPTH then
    fail("Found too many nested data structures (" .. depth .. ") at character " .. at)
  end
  charge(15)
  at, code = skip_space(at + 1)
  return read(at, code, depth + 1)
end

function sandbox.decode_json(document, chosen_settings)
  charge(#document)
  local zero = find(document, "\0", 1, true)
  if zero and zero <= 2 and #document >= 2 then
    fail("JSON parser does not support UTF-16 or UTF-32")
  end
  text, settings = zero and sub(document, 1, zero - 1) or document, chosen_settings
  backslash = find(text, "\\", 1, true) or huge
  local value, after = read_value(1, byte(text), 1)
  if after <= #text then expect(after, "the end") end
  return value
end
