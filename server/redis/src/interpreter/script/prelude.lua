-- The environment of scripts, in addition to the standard libraries of Lua 5.1. `run` runs a
-- command. `check` takes a caught error, and fails when the script must stop. After `meet_limit`, the
-- next error stops it. After `retire`, no other script runs here.
local run, check, meet_limit, sha1hex, retire, use_resp3, version = ...
local error, ipairs, pcall, tostring, type, xpcall = error, ipairs, pcall, tostring, type, xpcall

redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  pcall = run,
  sha1hex = sha1hex,
  REDIS_VERSION = version,
  REDIS_VERSION_NUM = tonumber(string.format('%02x%02x%02x', unpack(version:split('.'))), 16),
}
server = redis

function redis.call(...)
  local reply = run(...)
  if type(reply) == 'table' and reply.err then
    error(reply, 0)
  end
  return reply
end

-- A text of a single word has no error code, so `ERR` is added.
function redis.error_reply(text)
  text = text:gsub('^%-', '')
  return { err = text:find(' ', 1, true) and text or 'ERR ' .. text }
end

function redis.status_reply(text)
  return { ok = text }
end

-- For scripts that also run on Redis. In drey, all replicas receive the writes, and never the
-- script.
redis.REPL_NONE, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_AOF, redis.REPL_ALL = 0, 1, 1, 2, 3
function redis.log() end
function redis.set_repl() end
function redis.replicate_commands()
  return true
end
function redis.setresp(number)
  if number ~= 2 and number ~= 3 then
    error('RESP version must be 2 or 3.', 2)
  end
  use_resp3(number == 3)
end

-- A script must not catch the error that stops it. If it catches the error of a command, it gets
-- the text.
local function checked(ok, result, ...)
  check(not ok and result)
  if not ok and type(result) == 'table' and result.err then
    result = result.err
  end
  return ok, result, ...
end

function _G.pcall(...)
  return checked(pcall(...))
end

-- The handler could replace the error of a limit.
function _G.xpcall(body, handler, ...)
  local function handle(why)
    check(why)
    return handler(why)
  end
  return checked(xpcall(body, if type(handler) == 'function' then handle else handler, ...))
end

-- The environment of a shared function would outlive the script. Levels count from the caller.
local setfenv = setfenv
function _G.setfenv(target, environment)
  retire()
  return setfenv(if type(target) == 'number' and target > 0 then target + 1 else target, environment)
end

_VERSION = 'Lua 5.1'
math.mod, string.gfind = math.fmod, string.gmatch

-- These functions read files, run unverified bytecode, or stop the script in other ways.
for _, name in ipairs { 'coroutine', 'dofile', 'load', 'loadfile', 'loadstring', 'module', 'print', 'require' } do
  _G[name] = nil
end
collectgarbage, newproxy, string.dump = nil, nil, nil

-- The global variables of the running script.
local variables
-- The variables that scripts find in Redis, and not here.
local MISSING = {
  arg = true, collectgarbage = true, coroutine = true, load = true, loadstring = true, os = true,
}
local clear, find, randomseed, rawget = table.clear, string.find, math.randomseed, rawget

local function find_variable(_, name)
  local value = variables and rawget(variables, name)
  if value == nil and variables then
    if MISSING[name] then
      meet_limit()
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end
  return value
end

setmetatable(_G, { __index = find_variable, __metatable = false })

-- Returns the result of a script, or nil and the text of its error. Each script gets its own seed,
-- so that no script chooses the random numbers of the next one.
local function execute(script, environment, keys, arguments, seed)
  randomseed(seed)
  clear(environment)
  variables, environment.KEYS, environment.ARGV = environment, keys, arguments
  local ok, result = pcall(script)
  if not ok then
    -- Redis may have the function. A script that tests for it first still finds nil.
    if type(result) == 'string' and find(result, 'attempt to call a nil value', 1, true) then
      meet_limit()
    end
    check(result)
  end
  if ok or type(result) == 'table' and result.err then
    return result
  end
  return nil, tostring(result)
end

return execute, { __index = _G, __metatable = false }
