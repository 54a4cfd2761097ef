-- Collects garbage early when strings collide in Lua's table of strings, from level 8 on.
--
-- Lua compares a new string with all that have its hash, garbage included (`similar_strings.py`).
-- The keys of jobs with a long prefix are such strings. A collection is due once comparing has cost
-- as much as collecting does.
--
-- Only a survey finds out which strings survive, and it takes much longer than the collection. So
-- in between, new strings are taken for garbage.
local sandbox = ...
local python, units_left = sandbox.python, sandbox.units_left
local make_room, survey = sandbox.make_room, sandbox.survey

local LEAST_UNITS, COLLECTIONS_PER_SURVEY, COMPARING_PER_SURVEY = 200000, 8, 4

function sandbox.survey(max_bytes)
  local before = units_left()
  local bytes = survey(max_bytes)
  sandbox.run.survey_units = before - units_left()
  python.keep_strings()
  return bytes
end

function sandbox.make_room(bytes)
  local since_collection, since_survey = python.compared_units()
  if since_collection > LEAST_UNITS then
    local run = sandbox.run
    local survey_units = run.survey_units or 0
    local collection_units = survey_units / COLLECTIONS_PER_SURVEY
    if since_survey > COMPARING_PER_SURVEY * survey_units then
      run.surveyed_bytes = -math.huge
    elseif since_collection > collection_units then
      python.forget_new_strings()
      sandbox.charge_survey(collection_units)
      sandbox.uncounted(sandbox.collect)
    end
  end
  make_room(bytes)
end
