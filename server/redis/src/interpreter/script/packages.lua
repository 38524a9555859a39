-- The libraries that Redis adds to Lua: cjson, cmsgpack, struct and bit. Each function of `native`
-- returns the text of its error, or nil and its results. After `meet_limit`, the next error stops the script.
local native, null, meet_limit = ...
local error, select, tonumber, type, unpack = error, select, tonumber, type, unpack
local abs, concat, format, huge, min, sub = math.abs, table.concat, string.format, math.huge, math.min, string.sub
local unsigned = bit32
bit32 = nil

local function results(why, ...)
  if why then
    error(why, 3)
  end
  return ...
end

local function text_of(value)
  if type(value) ~= 'string' and type(value) ~= 'number' then
    error('bad argument #1 (string expected, got ' .. type(value) .. ')', 3)
  end
  return value
end

cjson = { null = null }

function cjson.encode(...)
  results(select('#', ...) ~= 1 and "bad argument #1 to 'encode' (expected 1 argument)")
  return results(native.encode(...))
end

function cjson.decode(text)
  return results(native.decode(text_of(text)))
end

local SETTINGS = {
  'decode_invalid_numbers', 'decode_max_depth', 'encode_invalid_numbers', 'encode_keep_buffer', 'encode_max_depth',
  'encode_number_precision', 'encode_sparse_array', 'new',
}
for _, name in SETTINGS do
  cjson[name] = function()
    meet_limit()
    error('drey does not support cjson.' .. name, 2)
  end
end

cmsgpack = {}

function cmsgpack.pack(...)
  results(select('#', ...) == 0 and 'MessagePack pack needs input.')
  local parts = { ... }
  for at = 1, select('#', ...) do
    parts[at] = results(native.pack(parts[at]))
  end
  return concat(parts)
end

-- Returns the text of an error, or nil, the offset of the rest (-1 at the end), and the values.
local function unpack_values(text, limit, offset)
  text = text .. ''
  if offset < 0 or limit < 0 or offset > #text then
    return 'Invalid request to unpack with offset of ' .. offset .. ' and limit of ' .. limit .. '.'
  end
  local values, count = {}, 0
  while offset < #text and count < limit do
    local why, value, rest = native.unpack(text, offset)
    if why then
      return why
    end
    count += 1
    values[count], offset = value, rest
  end
  return nil, if offset == #text then -1 else offset, unpack(values, 1, count)
end

function cmsgpack.unpack(text)
  return select(2, results(unpack_values(text_of(text), huge, 0)))
end

function cmsgpack.unpack_one(text, offset)
  return results(unpack_values(text_of(text), 1, tonumber(offset or 0)))
end

function cmsgpack.unpack_limit(text, limit, offset)
  return results(unpack_values(text_of(text), tonumber(limit), tonumber(offset or 0)))
end

struct = {}

function struct.pack(layout, ...)
  return results(native.pack_struct(text_of(layout), ...))
end

function struct.unpack(layout, text, position)
  return results(native.unpack_struct(text_of(layout), text_of(text), tonumber(position or 1)))
end

function struct.size(layout)
  return results(native.struct_size(text_of(layout)))
end

-- The sum has no room for a fraction, so it rounds to the nearest even number.
local ROUNDS = 2 ^ 52 + 2 ^ 51

local function bits(value)
  local number = tonumber(value) or error('bad argument (number expected, got ' .. type(value) .. ')', 3)
  return (number + ROUNDS) % 2 ^ 32
end

local function signed(number)
  return if number >= 2 ^ 31 then number - 2 ^ 32 else number
end

bit = {}

for name, change in { tobit = unsigned.bor, bnot = unsigned.bnot, bswap = unsigned.byteswap } do
  bit[name] = function(value)
    return signed(change(bits(value)))
  end
end

for _, name in { 'band', 'bor', 'bxor' } do
  bit[name] = function(...)
    local values = { ... }
    local result = bits(values[1])
    for at = 2, select('#', ...) do
      result = unsigned[name](result, bits(values[at]))
    end
    return signed(result)
  end
end

for name, shift in { lshift = 'lshift', rshift = 'rshift', arshift = 'arshift', rol = 'lrotate', ror = 'rrotate' } do
  bit[name] = function(value, by)
    return signed(unsigned[shift](bits(value), bits(by) % 32))
  end
end

function bit.tohex(value, digits)
  digits = signed(bits(digits or 8))
  return sub(format(if digits < 0 then '%08X' else '%08x', bits(value)), 9 - min(abs(digits), 8))
end
