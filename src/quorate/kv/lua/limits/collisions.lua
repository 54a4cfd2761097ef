-- Collects garbage early when strings collide in Lua's table of strings, from level 8 on.
--
-- Lua compares a new string with all that have its hash, garbage included (`similar_strings.py`).
-- A survey is due once that has cost more than surveys do. So a script that handles similar strings
-- one at a time takes linear time, and one that holds them all pays at most half as much again.
local sandbox = ...
local make_room, survey, units_left = sandbox.make_room, sandbox.survey, sandbox.units_left
local compared_units = sandbox.python.compared_units

local FIRST_SURVEY_UNITS, COMPARING_PER_SURVEY = 200000, 2

function sandbox.survey(max_bytes)
  local before = units_left()
  local bytes = survey(max_bytes)
  sandbox.run.survey_units = before - units_left()
  return bytes
end

function sandbox.make_room(bytes)
  local run = sandbox.run
  if compared_units() > COMPARING_PER_SURVEY * (run.survey_units or FIRST_SURVEY_UNITS) then
    run.surveyed_bytes = -math.huge
  end
  make_room(bytes)
end
