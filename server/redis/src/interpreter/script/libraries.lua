-- Gives libraries `redis.register_function`. While `set_loading(true)` holds, no command runs.
local set_loading, is_loading = ...
local error, ipairs, pairs, type = error, ipairs, pairs, type
local find, lower, insert, sort = string.find, string.lower, table.insert, table.sort

local FLAGS = { 'no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys' }
local NAMED = { function_name = true, callback = true, flags = true, description = true }

-- The functions of the library that is loading, by their names in small letters.
local registered

local function refuse(why)
  error(why, 3)
end

function redis.register_function(name, callback)
  if not is_loading() then
    refuse('redis.register_function can only be called on FUNCTION LOAD command')
  end
  local flags, description = {}, nil
  if type(name) == 'table' and callback == nil then
    for key in pairs(name) do
      if not NAMED[key] then
        refuse('unknown argument given to redis.register_function')
      end
    end
    name, callback, flags, description = name.function_name, name.callback, name.flags or flags, name.description
  end
  if type(name) ~= 'string' or not find(name, '^[%w_]+$') then
    refuse('Function names can only contain letters, numbers, or underscores(_) and must be at least one character long')
  elseif type(callback) ~= 'function' then
    refuse('callback argument given to redis.register_function must be a function')
  elseif description ~= nil and type(description) ~= 'string' then
    refuse('description argument given to redis.register_function must be a string')
  elseif type(flags) ~= 'table' then
    refuse('flags argument to redis.register_function must be a table representing function flags')
  elseif registered[lower(name)] then
    refuse('Function already exists in the library')
  end
  local given, row = {}, { name, description or false }
  for _, flag in ipairs(flags) do
    if type(flag) ~= 'string' or not table.find(FLAGS, lower(flag)) then
      refuse('unknown flag given')
    end
    given[lower(flag)] = true
  end
  for _, flag in ipairs(FLAGS) do
    if given[flag] then
      insert(row, flag)
    end
  end
  registered[lower(name)] = { callback = callback, row = row }
end

local function load(library)
  local functions = {}
  registered = functions
  set_loading(true)
  library()
  set_loading(false)
  registered = nil
  return functions
end

-- Returns a script that calls a function of a library. Without a name, it lists them all.
return function(library, name, keys, arguments)
  return function()
    local functions = load(library)
    if name then
      local found = functions[lower(name)] or error('the library has not registered this function again', 0)
      return found.callback(keys, arguments)
    end
    local rows = {}
    for _, found in pairs(functions) do
      insert(rows, found.row)
    end
    sort(rows, function(one, other) return one[1] < other[1] end)
    return rows
  end
end
