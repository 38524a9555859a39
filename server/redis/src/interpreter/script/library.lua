-- Keeps the functions of the standard library within the time limit. Luau checks it in Lua code and
-- between the steps of a pattern match. The functions here could work for hours without either.
-- `find_text` searches in linear time. After `meet_limit`, the next error stops the script.
--
-- A script can replace the environment of any function, so these use only local names.
local find_text, meet_limit = ...
local error, getmetatable, pcall, rawget, select = error, getmetatable, pcall, rawget, select
local rawlen, tonumber, tostring, type, unpack = rawlen, tonumber, tostring, type, unpack
local find, split = string.find, string.split
local abs, modf, sign = math.abs, math.modf, math.sign
local index_of, move, sort = table.find, table.move, table.sort

-- The most comparisons of bytes that one step may take, and the most elements that one call moves.
local COMPARED_MAX = 2 ^ 28
local MOVED_MAX = 2 ^ 22
-- As much as a script's memory holds, unless it passes a string several times.
local ARGUMENT_BYTES_MAX = 2 ^ 25
-- Redis refuses 8,000 results, and Dramatiq searches for that limit with `pcall`. Luau's own limit is
-- beyond a script's memory, whose end no script may catch.
local UNPACKED_MAX = 250000
-- Luau's own search is faster up to this many comparisons.
local SMALL_SEARCH_MAX = 2 ^ 16
local SPECIALS = split('^ $ * + ? . ( [ % -', ' ')
local SETS_AND_CAPTURES = split('[ %1 %2 %3 %4 %5 %6 %7 %8 %9', ' ')

-- Searches for plain texts, which is many times faster than matching a set.
local function contains_any(text, parts)
  for _, part in parts do
    if find(text, part, 1, true) then
      return true
    end
  end
  return false
end

-- Takes the results of `pcall`, so that an error names the script's line instead of one in this file.
local function results(ok, ...)
  if not ok then
    error((...), 3)
  end
  return ...
end

-- Raises an error that Redis does not have.
local function refuse(why, level)
  meet_limit()
  error(why, level + 1)
end

-- A number counts as its text, which has at most 32 bytes.
local function length(text)
  return type(text) == 'string' and #text or 32
end

-- One step of a match can compare a whole set, or a whole capture, with each byte of the text.
local function check_pattern(text, pattern)
  if length(text) * length(pattern) > COMPARED_MAX and contains_any(pattern, SETS_AND_CAPTURES) then
    refuse('the pattern is too long for a text of this size', 3)
  end
end

-- In a replacement, Lua 5.1 ignores a `%` in front of any other character. Luau refuses it.
local gsub, UNESCAPED = string.gsub, {}
for code = 0, 255 do
  local character = string.char(code)
  UNESCAPED[character] = not find(character, '[%d%%]') and character
end

for _, name in { 'gmatch', 'gsub', 'match' } do
  local search = string[name]
  string[name] = function(text, pattern, ...)
    check_pattern(text, pattern)
    -- The errors of a callback have their line already.
    if type((...)) == 'function' then
      return search(text, pattern, ...)
    elseif search == gsub and type((...)) == 'string' then
      return results(pcall(search, text, pattern, (gsub((...), '%%(.)', UNESCAPED)), select(2, ...)))
    end
    return results(pcall(search, text, pattern, ...))
  end
end

function string.find(text, pattern, first, is_plain)
  if length(text) * length(pattern) > SMALL_SEARCH_MAX then
    if is_plain or not contains_any(pattern, SPECIALS) then
      -- The empty text is found at the position where Luau would begin.
      local start = find(text, '', first, true)
      if not start then
        return nil
      end
      local at, last = find_text(text, pattern, start)
      if not at then
        return nil
      end
      return at, last
    end
    check_pattern(text, pattern)
  end
  return results(pcall(find, text, pattern, first, is_plain))
end

function string.split(text, separator)
  if separator and length(text) * length(separator) > COMPARED_MAX then
    refuse('the separator is too long for a text of this size', 2)
  end
  return results(pcall(split, text, separator))
end

-- These functions take any number of arguments. They may read each string as a number, and `%*`
-- calls `__tostring`, which may be a slow function of the library.
for library, names in { [math] = { 'max', 'min' }, [string] = { 'char', 'format', 'pack' } } do
  for _, name in names do
    local convert = library[name]
    library[name] = function(...)
      local count = select('#', ...)
      if count <= 8 then
        return results(pcall(convert, ...))
      end
      local values, bytes = { ... }, 0
      for at = 1, count do
        if name == 'format' and type(values[at]) == 'table' then
          values[at] = tostring(values[at])
        end
        bytes += length(values[at])
      end
      if bytes > ARGUMENT_BYTES_MAX then
        refuse('the arguments are too long', 2)
      end
      return results(pcall(convert, unpack(values, 1, count)))
    end
  end
end

-- Returns a Lua function that does the same as one that may be of the library.
local function checked(callback)
  if type(callback) ~= 'function' then
    return callback
  end
  return function(a, b)
    return callback(a, b)
  end
end

local function is_less(a, b)
  return a < b
end

function table.sort(values, comes_first)
  sort(values, if comes_first == nil then is_less else checked(comes_first))
end

for _, name in { 'foreach', 'foreachi' } do
  local each = table[name]
  table[name] = function(values, callback)
    return each(values, checked(callback))
  end
end

-- Only the comparison of two tables with metatables calls `__eq`.
function table.find(values, wanted, first)
  if type(wanted) ~= 'table' or getmetatable(wanted) == nil then
    return index_of(values, wanted, first)
  end
  local at = first or 1
  while rawget(values, at) ~= nil do
    if wanted == rawget(values, at) then
      return at
    end
    at += 1
  end
  return nil
end

-- No script has the memory for more elements. Luau wraps larger positions around.
function table.move(source, first, last, ...)
  local from, to = tonumber(first), tonumber(last)
  if from and to and not (to - from < MOVED_MAX and abs(from) < 2 ^ 31 and abs(to) < 2 ^ 31) then
    refuse('too many elements to move', 2)
  end
  return results(pcall(move, source, first, last, ...))
end

function table.unpack(values, first, last)
  local from, to = tonumber(first or 1), type(values) == 'table' and tonumber(last or rawlen(values))
  if not (from and to) then
    return results(pcall(unpack, values, first, last))
  elseif to - from >= UNPACKED_MAX then
    error('too many results to unpack', 2)
  end
  return unpack(values, first, last)
end
_G.unpack = table.unpack

-- The generator of Redis is `lrand48`. Its 48 bits are kept in two halves, so that each product is exact.
local HALF, RANDOM_MAX = 2 ^ 24, 2 ^ 31 - 1
local high, low = 0, 0

local function next_random()
  local product = low * 0xECE66D + 0xB
  high = (high * 0xECE66D + low * 0x5DE + product // HALF) % HALF
  low = product % HALF
  return (high * 2 ^ 7 + low // 2 ^ 17) % RANDOM_MAX / RANDOM_MAX
end

-- Converts an argument as C converts it to an integer of 32 bits.
local function integer(value, position, name)
  local number = tonumber(value)
  if not number then
    error(`bad argument #{position} to '{name}' (number expected, got {type(value)})`, 3)
  end
  return abs(number) < 2 ^ 63 and (modf(number) + 2 ^ 31) % 2 ^ 32 - 2 ^ 31 or 0
end

function math.randomseed(seed)
  local bits = integer(seed, 1, 'randomseed') % 2 ^ 32
  high, low = bits // 2 ^ 8, bits % 2 ^ 8 * 2 ^ 16 + 0x330E
end

-- Lua 5.1 cuts a bound off after 32 bits.
function math.random(...)
  local lower, upper = ...
  if abs(tonumber(lower or 0) or 0) >= 2 ^ 31 or abs(tonumber(upper or 0) or 0) >= 2 ^ 31 then
    refuse('a bound of math.random has more than 32 bits', 2)
  end
  local fraction, count = next_random(), select('#', ...)
  if count == 0 then
    return fraction
  elseif count > 2 then
    error('wrong number of arguments', 2)
  end
  local first = count == 2 and integer(lower, 1, 'random') or 1
  local last = integer(if count == 2 then upper else lower, count, 'random')
  if first > last then
    error(`bad argument #{count} to 'random' (interval is empty)`, 2)
  end
  return fraction * (last - first + 1) // 1 + first
end

-- Lua 5.1 takes no base.
local log = math.log
function math.log(number)
  return results(pcall(log, number))
end

-- Luau takes a position beyond 32 bits for the lowest number.
local POSITION_MAX = 2 ^ 30
local function position(value)
  return type(value) == 'number' and abs(value) > POSITION_MAX and sign(value) * POSITION_MAX or value
end

for _, name in { 'byte', 'sub' } do
  local cut = string[name]
  string[name] = function(text, first, last)
    local is_plain = type(text) == 'string' and type(first) == 'number' and abs(first) < POSITION_MAX
    if is_plain and (last == nil or type(last) == 'number' and abs(last) < POSITION_MAX) then
      return cut(text, first, last)
    end
    return results(pcall(cut, text, position(first), position(last)))
  end
end
