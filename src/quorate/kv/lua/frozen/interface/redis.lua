-- The table `redis`.
local sandbox = ...
local python, charge, type, select = sandbox.python, sandbox.charge, type, select

local LOG_UNITS, MAX_TEXT = 3000, 65536

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200, -- used only before level 8
}

local function failure(text)
  charge(20)
  return { err = "ERR " .. text }
end

local function refuse(text)
  error(failure(text))
end

local function text_of(value)
  if type(value) == "number" then return sandbox.text(value) end
  return type(value) == "string" and value or nil
end

local function whole(value)
  return (math.modf(sandbox.number(value) or 0))
end

-- `calls.lua` defines these. Their slots are taken here, which decides the order of `pairs(redis)`.
redis.call, redis.pcall = false, false
redis.acl_check_cmd = false

function redis.setresp(...)
  if select("#", ...) ~= 1 then refuse("redis.setresp() requires one argument.") end
  local version = whole(...)
  if version ~= 2 and version ~= 3 then refuse("RESP version must be 2 or 3.") end
  sandbox.run.resp = version
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then refuse("wrong number of arguments") end
  local text = text_of(...) or ""
  charge(250 + #text / 4)
  return python.sha1hex(text)
end

local function check_text(...)
  local is_text = select("#", ...) == 1 and type((...)) == "string"
  return not is_text and failure("wrong number or type of arguments")
end

function redis.status_reply(...)
  charge(20)
  return check_text(...) or { ok = ... }
end

function redis.error_reply(...)
  local problem = check_text(...)
  if problem then return problem end
  charge(250 + #(...))
  return { err = python.error_text(...) }
end

function redis.log(...)
  local words, count = { ... }, select("#", ...)
  if count < 2 then refuse("redis.log() requires two arguments or more.") end
  if not sandbox.number(words[1]) then refuse("First argument must be a number (log level).") end
  local level, texts = whole(words[1]), {}
  if not (level >= 0 and level <= 3) then refuse("Invalid debug level.") end
  charge(LOG_UNITS)
  for index = 2, count do
    local text = text_of(words[index])
    charge(text and 2 * #text or 0)
    texts[#texts + 1] = text
  end
  if not sandbox.run.is_quiet then
    python.log(level, string.sub(table.concat(texts, " "), 1, MAX_TEXT))
  end
end

-- Every node runs the script, whatever it asks for.
function redis.set_repl(...)
  if select("#", ...) ~= 1 then refuse("redis.set_repl() requires one argument.") end
  local flags = whole(...)
  if not (flags >= 0 and flags <= 3) then
    refuse("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.replicate_commands()
  return true
end

-- As in Redis outside its debugger.
function redis.breakpoint()
  return false
end

function redis.debug() end

sandbox.globals.redis = redis
sandbox.failure, sandbox.refuse, sandbox.text_of = failure, refuse, text_of
