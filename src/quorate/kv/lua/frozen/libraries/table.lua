-- The library `table`.

local sandbox = ...
local arguments, charge, fail = sandbox.arguments, sandbox.charge, sandbox.fail
local check, to_int, check_writable = arguments.check, arguments.int, sandbox.check_writable
local concat, insert, remove = table.concat, table.insert, table.remove
local allocate, rawget, rawset, select, type = sandbox.allocate, rawget, rawset, select, type

local HOLE_PRICE = 30
local BAD_ORDER = "invalid order function for sorting"

local library = {}
sandbox.globals.table = library

function library.concat(...)
  local count, list, separator, first, last = select("#", ...), ...
  separator = separator == nil and "" or arguments.string(separator, 2, "concat", count)
  check("table", list, 1, "concat", count)
  first = first == nil and 1 or to_int(first, 3, "concat", count)
  last = last == nil and #list or to_int(last, 4, "concat", count)
  local pieces, size = {}, 0
  for index = first, last do
    local piece = rawget(list, index)
    local kind = type(piece)
    if kind == "number" then
      piece = sandbox.text(piece)
    elseif kind ~= "string" then
      fail("invalid value (" .. kind .. ") at index " .. index .. " in table for 'concat'")
    end
    pieces[index - first + 1], size = piece, size + #piece
  end
  allocate(30 + #pieces * (3 + #separator / 2) + size / 4)
  return (sandbox.made(concat(pieces, separator)))
end

-- The instructions of the loop pay for the moves. A move into a hole makes a new key.
local function pay_for_moves(list, first)
  if getmetatable(list) == nil then
    for index = first, #list do
        if not list[index] then charge(HOLE_PRICE) end
    end
  else
    for index = first, #list do
        if not rawget(list, index) then charge(HOLE_PRICE) end
    end
  end
end

function library.insert(...)
  local count, list, position, value = select("#", ...), ...
  if type(list) ~= "table" then check("table", list, 1, "insert", count) end
  if count == 2 then
    check_writable(list)
    sandbox.charge_store(list, #list + 1, position)
    rawset(list, #list + 1, position)
  elseif count == 3 then
    position = to_int(position, 2, "insert", count)
    check_writable(list)
    pay_for_moves(list, position)
    sandbox.charge_store(list, math.max(position, #list + 1), value)
    insert(list, position, value)
  else
    fail("wrong number of arguments to 'insert'")
  end
end

function library.remove(...)
  local count, list, position = select("#", ...), ...
  check("table", list, 1, "remove", count)
  local size = #list
  position = position == nil and size or to_int(position, 2, "remove", count)
  if position < 1 or position > size then return end
  check_writable(list)
  pay_for_moves(list, position)
  sandbox.charge_store(list, size, nil)
  return remove(list, position)
end

-- Lua's own algorithm leaves equal elements in the order that they have in Redis. It calls a
-- function for each comparison, so the budget counts them.
function library.sort(...)
  local count, list, is_less = select("#", ...), ...
  check("table", list, 1, "sort", count)
  if is_less ~= nil then check("function", is_less, 2, "sort", count) end
  if #list < 2 then return end
  check_writable(list)
  charge(#list)
  local compare = is_less and function(left, right) -- used only before level 8
    charge(1)
    return is_less(left, right)
  end
  local is_sorted, problem = pcall(table.sort, list, compare or sandbox.less)
  if is_sorted then return end
  sandbox.caught(problem)
  if problem == BAD_ORDER then fail(problem) end
  error(problem, 0)
end

function library.getn(...)
  check("table", ..., 1, "getn", select("#", ...))
  return #(...)
end

function library.setn(...)
  check("table", ..., 1, "setn", select("#", ...))
  fail("'setn' is obsolete")
end

function library.maxn(...)
  check("table", ..., 1, "maxn", select("#", ...))
  local highest = 0
  for key in sandbox.traverse(...) do
    if type(key) == "number" and key > highest then highest = key end
  end
  return highest
end

function library.foreach(...)
  local count, entries, visit = select("#", ...), ...
  check("table", entries, 1, "foreach", count)
  check("function", visit, 2, "foreach", count)
  for key, value in sandbox.next, entries do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function library.foreachi(...)
  local count, list, visit = select("#", ...), ...
  check("table", list, 1, "foreachi", count)
  check("function", visit, 2, "foreachi", count)
  for index = 1, #list do
    local result = visit(index, rawget(list, index))
    if result ~= nil then return result end
  end
end
