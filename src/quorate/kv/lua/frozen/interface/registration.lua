-- The table `redis` as a library of functions sees it while it is loaded.
local sandbox = ...
local refuse, text_of, charge = sandbox.refuse, sandbox.text_of, sandbox.charge

local FLAGS = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" }
local NAME = "redis.register_function"

local LOWER, IS_FLAG = {}, {}
for byte = 65, 90 do LOWER[string.char(byte)] = string.char(byte + 32) end
for _, flag in ipairs(FLAGS) do IS_FLAG[flag] = true end

local function lower(text)
  charge(20 + 8 * #text)
  return (string.gsub(text, "[A-Z]", LOWER))
end

local function read_flags(list)
  if type(list) ~= "table" then
    refuse("flags argument to " .. NAME .. " must be a table representing function flags")
  end
  local given, flags = {}, {}
  for _, flag in ipairs(list) do
    flag = lower(text_of(flag) or "")
    given[flag] = IS_FLAG[flag] or refuse("unknown flag given")
  end
  for _, flag in ipairs(FLAGS) do flags[#flags + 1] = given[flag] and flag end
  return flags
end

local function read_named(arguments)
  if type(arguments) ~= "table" then
    refuse("calling " .. NAME .. " with a single argument is only applicable to Lua table "
      .. "(representing named arguments).")
  end
  local entry = {}
  for key, value in sandbox.next, arguments do
    key = text_of(key) or refuse("named argument key given to " .. NAME .. " is not a string")
    key = lower(key)
    if key == "function_name" or key == "description" then
      entry[key] = text_of(value)
        or refuse(key .. " argument given to " .. NAME .. " must be a string")
    elseif key == "callback" then
      entry.callback = type(value) == "function" and value
        or refuse("callback argument given to " .. NAME .. " must be a function")
    elseif key == "flags" then
      entry.flags = read_flags(value)
    else
      refuse("unknown argument given to " .. NAME)
    end
  end
  if not entry.function_name then refuse(NAME .. " must get a function name argument") end
  if not entry.callback then refuse(NAME .. " must get a callback argument") end
  return entry
end

local function read_positional(name, callback)
  name = text_of(name) or refuse("first argument to " .. NAME .. " must be a string")
  if type(callback) ~= "function" then
    refuse("second argument to " .. NAME .. " must be a function")
  end
  return { function_name = name, callback = callback }
end

local redis = {}
for name, value in next, sandbox.globals.redis do
  if name == "log" or string.find(name, "^LOG_") or string.find(name, "^REDIS_") then
    redis[name] = value
  end
end

function redis.register_function(...)
  local registered, count = sandbox.run.registered, select("#", ...)
  if not registered then refuse(NAME .. " can only be called on FUNCTION LOAD command") end
  if count < 1 or count > 2 then refuse("wrong number of arguments to " .. NAME) end
  local entry = count == 1 and read_named(...) or read_positional(...)
  local name = entry.function_name
  charge(100 + 2 * #name)
  if name == "" or string.find(name, "[^A-Za-z0-9_]") then
    refuse("Library names can only contain letters, numbers, or underscores(_) and must be at "
      .. "least one character long")
  end
  if registered[name] then refuse("Function already exists in the library") end
  registered[name], registered[#registered + 1] = entry, entry
end

sandbox.redis_while_loading = redis
