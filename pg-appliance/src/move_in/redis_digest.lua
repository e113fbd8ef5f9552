-- Compares one page of keys between two servers.
-- With 'scan' and a cursor: returns a line with the next cursor, then a line for each key,
-- with its name in hex and a digest.
-- With 'check' and such lines: returns the number of keys that differ here.
-- With 'size' and a cursor: returns a line with the next cursor, then the page's number of elements.
-- A string counts one for each 100 bytes.

-- A key or a hash's field that is about to expire may be gone on one server only.
local EXPIRY_MARGIN_MS = 10000

local function ordered(words)
  local digest = ''
  for _, word in ipairs(words) do
    digest = redis.sha1hex(digest .. (type(word) == 'table' and ordered(word) or word))
  end
  return digest
end

-- Sets and hashes have no order. An entry consists of `width` words.
local function unordered(words, width)
  local sum = 0
  for first = 1, #words, width do
    local entry = ordered({ unpack(words, first, first + width - 1) })
    sum = (sum + tonumber(entry:sub(1, 7), 16) * 2 ^ 20 + tonumber(entry:sub(8, 12), 16)) % 2 ^ 48
  end
  return string.format('%.0f', sum)
end

-- Nothing if a field is about to expire.
local function hash(key)
  local words = redis.call('HGETALL', key)
  for first = 1, #words, 2000 do
    local fields = {}
    for index = first, math.min(first + 1999, #words), 2 do fields[#fields + 1] = words[index] end
    -- Before Redis 7.4 this is an error, which has no elements.
    for index, left in ipairs(redis.pcall('HPTTL', key, 'FIELDS', #fields, unpack(fields))) do
      if left >= 0 and left <= EXPIRY_MARGIN_MS then return nil end
      if left >= 0 then words[first + 2 * index - 1] = { words[first + 2 * index - 1], 'expires' } end
    end
  end
  return unordered(words, 2)
end

local function stream(key)
  local words = redis.call('XRANGE', key, '-', '+')
  for _, list in ipairs(redis.call('XINFO', 'GROUPS', key)) do
    local group = {}
    for index = 1, #list, 2 do group[list[index]] = list[index + 1] end
    words[#words + 1] = { group.name, group['last-delivered-id'] }
  end
  return ordered(words)
end

local function content(key, kind)
  if kind == 'string' then return redis.sha1hex(redis.call('GET', key)) end
  if kind == 'list' then return ordered(redis.call('LRANGE', key, 0, -1)) end
  if kind == 'set' then return unordered(redis.call('SMEMBERS', key), 1) end
  if kind == 'hash' then return hash(key) end
  if kind == 'stream' then return stream(key) end
  if kind ~= 'zset' then return '' end
  -- Versions print scores differently.
  local words = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
  for index = 2, #words, 2 do
    local score = tonumber(words[index])
    if score then words[index] = string.format('%.17g', score) end
  end
  return ordered(words)
end

local function digest_of(key)
  local kind = redis.call('TYPE', key).ok
  local digest = content(key, kind)
  return digest and kind .. (redis.call('PTTL', key) >= 0 and '+' or '-') .. digest
end

if ARGV[1] == 'size' then
  local lengths = { string = 'STRLEN', list = 'LLEN', set = 'SCARD', hash = 'HLEN', zset = 'ZCARD', stream = 'XLEN' }
  local page = redis.call('SCAN', ARGV[2], 'COUNT', 1000)
  local elements = 0
  for _, key in ipairs(page[2]) do
    local kind = redis.call('TYPE', key).ok
    if lengths[kind] then elements = elements + redis.call(lengths[kind], key) / (kind == 'string' and 100 or 1) end
  end
  return page[1] .. '\n' .. string.format('%.0f', elements)
end

if ARGV[1] == 'scan' then
  local page = redis.call('SCAN', ARGV[2], 'COUNT', 1000)
  local lines = { page[1] }
  for _, key in ipairs(page[2]) do
    local left = redis.call('PTTL', key)
    local digest = (left == -1 or left > EXPIRY_MARGIN_MS) and digest_of(key)
    if digest then
      local name = key:gsub('.', function(byte) return string.format('%02x', byte:byte()) end)
      lines[#lines + 1] = name .. ' ' .. digest
    end
  end
  return table.concat(lines, '\n')
end

local different = 0
for name, digest in ARGV[2]:gmatch('(%x*) (%S+)') do
  local key = name:gsub('..', function(pair) return string.char(tonumber(pair, 16)) end)
  if (digest_of(key) or digest) ~= digest then different = different + 1 end
end
return different
