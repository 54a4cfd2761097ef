-- The function string.format. The C library gets only directives for which its standard leaves
-- nothing to the machine or the locale.

local sandbox = ...
local arguments, charge, fail = sandbox.arguments, sandbox.charge, sandbox.fail
local join, format_float = sandbox.bytes.join, sandbox.python.format_float
local char, find, format, gsub = string.char, string.find, string.format, string.gsub
local match, rep, sub, select = string.match, string.rep, string.sub, select
local allocate, frexp, huge = sandbox.allocate, math.frexp, math.huge

local TWO_31, TWO_32 = 0x80000000, 4294967296
local MAX_DIRECTIVE = 12 -- bytes after "%": flags, width, precision, letter, and one too many

local function has(flags, flag)
  return flags ~= "" and find(flags, flag, 1, true)
end

local function pad(prefix, text, flags, width, may_use_zeros)
  local missing = width - #prefix - #text
  if missing <= 0 then return prefix .. text end
  charge(20 + missing / 2)
  if has(flags, "-") then return prefix .. text .. rep(" ", missing) end
  if may_use_zeros and has(flags, "0") then return prefix .. rep("0", missing) .. text end
  return rep(" ", missing) .. prefix .. text
end

local function sign(is_negative, flags)
  return is_negative and "-" or has(flags, "+") and "+" or has(flags, " ") and " " or ""
end

local function before_zero(text)
  return sub(text, 1, (find(text, "\0", 1, true) or 0) - 1)
end

local function with_precision(digits, precision)
  if not precision then return digits end
  charge(20 + precision)
  return precision == 0 and digits == "0" and "" or rep("0", precision - #digits) .. digits
end

local function signed(value, flags, width, precision)
  charge(value > -TWO_31 and value < TWO_31 and 20 or 100)
  local size = value < 0 and -value or value
  local digits = with_precision(format(size < TWO_31 and "%d" or "%.0f", size), precision)
  return pad(sign(value < 0, flags), digits, flags, width, not precision)
end

local function unsigned(value, flags, width, precision, letter)
  local is_small = value >= 0 and value < TWO_32
  charge(is_small and 25 or 150)
  local write = is_small and format or sandbox.python.format_unsigned
  local prefix, digits = "", with_precision(write("%" .. letter, value), precision)
  if has(flags, "#") then
    if letter == "o" and sub(digits, 1, 1) ~= "0" then prefix = "0" end
    if (letter == "x" or letter == "X") and value ~= 0 then prefix = "0" .. letter end
  end
  return pad(prefix, digits, flags, width, not precision)
end

local function float(value, flags, width, precision, letter)
  local is_finite, _, exponent = value > -huge and value < huge, frexp(value)
  if not is_finite then exponent = 0 end
  precision = precision or 6
  charge(150 + 4 * precision + 2 * (exponent < 0 and -exponent or exponent))
  local digits = format_float((has(flags, "#") and "%#.*" or "%.*") .. letter, precision, value)
  return pad(sign(value < 0 or 1 / value < 0, flags), digits, flags, width, is_finite)
end

local function character(value, flags, width)
  local code = value >= -TWO_31 and value < TWO_31 and value % 256 or 0
  return before_zero(pad("", char(code), flags, width))
end

local function text(value, flags, width, precision)
  if #value >= 100 and not precision then return value end
  return pad("", before_zero(sub(value, 1, precision)), flags, width)
end

local function quoted(value)
  allocate(20 + 2 * #value)
  return format("%q", value)
end

-- For each letter, the check of its argument and the function that writes it.
local DIRECTIVES = {}
for letters, directive in pairs({
  di = { arguments.long, signed },
  ouxX = { arguments.unsigned, unsigned },
  eEfgG = { arguments.number, float },
  c = { arguments.long, character },
  s = { arguments.string, text },
  q = { arguments.string, quoted },
}) do
  for letter in string.gmatch(letters, ".") do DIRECTIVES[letter] = directive end
end

-- Returns flags, width, precision, letter and size of the directive at the start of a text.
local function parse(source)
  charge(40)
  local flags, width, dot, precision, letter, after =
    match(source, "^([-+ #0]*)([0-9]*)(%.?)([0-9]*)(.?)()")
  if #flags > 5 then fail("invalid format (repeated flags)") end
  if #width > 2 or #precision > 2 then fail("invalid format (width or precision too long)") end
  if not DIRECTIVES[letter] then
    fail("invalid option '%" .. gsub(letter, "%z", "") .. "' to 'format'")
  end
  return flags, tonumber(width) or 0, dot == "." and (tonumber(precision) or 0) or nil, letter,
    after - 1
end

function sandbox.format(...)
  local count, values = select("#", ...), { ... }
  local source = arguments.string(values[1], 1, "format", count)
  charge(40 + 2 * count + #source / 8)
  local pieces, filled, at, position = { "", "", "", "", "" }, 0, 1, 1
  local found = find(source, "%", 1, true)
  while found do
    local flags, width, precision, letter, size = "", 0, nil, sub(source, found + 1, found + 1), 1
    local piece = "%"
    if letter ~= "%" then
      position = position + 1
      if position > count then sandbox.bad_argument(position, "format", "no value") end
      if not DIRECTIVES[letter] then
        flags, width, precision, letter, size = parse(sub(source, found + 1, found + MAX_DIRECTIVE))
      end
      local directive = DIRECTIVES[letter]
      local value = directive[1](values[position], position, "format", count)
      piece = directive[2](value, flags, width, precision, letter)
    end
    pieces[filled + 1], pieces[filled + 2] = sub(source, at, found - 1), piece
    filled, at = filled + 2, found + size + 1
    found = find(source, "%", at, true)
  end
  pieces[filled + 1] = sub(source, at)
  return (join(pieces, filled + 1))
end
