-- Compiles source into guarded functions. No other code is ever given to a script.
local sandbox = ...
local globals, python, charge = sandbox.globals, sandbox.python, sandbox.charge

local LOAD_STEPS, MAX_NAME = 100, 100

local function load_chunk(chunk, name)
  local body, problem = loadstring(chunk, name)
  if sandbox.is_fatal(problem) then error(problem, 0) end
  return body, problem
end

-- Returns the steps, an error or nil, the function, and the length of its longest code.
function sandbox.compile(source, name, environment)
  local steps, problem, text = python.prepare(source)
  if problem then return steps, problem end
  local locale = os.setlocale(nil, "ctype") -- it decides which bytes are letters
  os.setlocale("C", "ctype")
  local body, dump, longest
  body, problem = load_chunk(text, name)
  os.setlocale(locale, "ctype")
  if problem then return steps, problem end
  steps, problem, dump, longest = python.finish(string.dump(body), steps)
  if problem then return steps, problem end
  body, problem = load_chunk(dump)
  return steps, problem, body and setfenv(body, environment), longest
end

local function load_text(source, name)
  local run = sandbox.run
  name = string.sub(name, 1, MAX_NAME)
  local steps, problem, body, longest = sandbox.compile(source, name, run.environment)
  charge((LOAD_STEPS + steps) * sandbox.UNITS_PER_STEP)
  if problem then return nil, problem end
  run.longest_code = math.max(run.longest_code, longest)
  return body
end

local function text_argument(number, name, default, ...)
  local value = select(number, ...)
  if value == nil then value = default end
  return (sandbox.arguments.string(value, number, name, select("#", ...)))
end

function globals.loadstring(...)
  local source = text_argument(1, "loadstring", nil, ...)
  return load_text(source, text_argument(2, "loadstring", source, ...))
end

function globals.load(...)
  local read, name, pieces = ..., text_argument(2, "load", "=(load)", ...), {}
  sandbox.arguments.check("function", read, 1, "load", select("#", ...))
  while true do
    local succeeded, piece = pcall(read)
    if not succeeded then return nil, sandbox.caught(piece) end
    if piece == nil or piece == "" then return load_text(table.concat(pieces), name) end
    if type(piece) == "number" then piece = sandbox.text(piece) end
    if type(piece) ~= "string" then
      return nil, sandbox.position(1) .. "reader function must return a string"
    end
    charge(10 + #piece)
    pieces[#pieces + 1] = piece
  end
end
