-- One page of a Redis database, from the cursor in ARGV[1]: a line with the next cursor,
-- then the commands that recreate the keys.
local page = redis.call('SCAN', ARGV[1], 'COUNT', 1000)
local out = { page[1], '\n' }

local function emit(...)
  out[#out + 1] = '*' .. select('#', ...) .. '\r\n'
  for _, word in ipairs({ ... }) do
    if type(word) == 'number' then word = string.format('%.0f', word) end
    out[#out + 1] = '$' .. #word .. '\r\n' .. word .. '\r\n'
  end
end

-- Lua limits the number of a call's arguments.
local function emit_all(command, key, words)
  for first = 1, #words, 1000 do
    emit(command, key, unpack(words, first, math.min(first + 999, #words)))
  end
end

local function emit_hash(key)
  local words = redis.call('HGETALL', key)
  emit_all('HSET', key, words)
  for first = 1, #words, 2000 do
    local fields = {}
    for index = first, math.min(first + 1999, #words), 2 do fields[#fields + 1] = words[index] end
    -- Before Redis 7.4 this is an error, which has no elements.
    for index, left in ipairs(redis.pcall('HPTTL', key, 'FIELDS', #fields, unpack(fields))) do
      if left >= 0 then emit('HPEXPIRE', key, left, 'FIELDS', 1, fields[index]) end
    end
  end
end

local function by_name(list)
  local fields = {}
  for index = 1, #list, 2 do fields[list[index]] = list[index + 1] end
  return fields
end

local function emit_stream(key)
  local entries = redis.call('XRANGE', key, '-', '+')
  for _, entry in ipairs(entries) do emit('XADD', key, entry[1], unpack(entry[2])) end
  if #entries == 0 then
    emit('XGROUP', 'CREATE', key, 'copy', '0', 'MKSTREAM')
    emit('XGROUP', 'DESTROY', key, 'copy')
  end
  emit('XSETID', key, by_name(redis.call('XINFO', 'STREAM', key))['last-generated-id'])
  for _, list in ipairs(redis.call('XINFO', 'GROUPS', key)) do
    local group = by_name(list)
    emit('XGROUP', 'CREATE', key, group.name, group['last-delivered-id'])
    for _, entry in ipairs(redis.call('XPENDING', key, group.name, '-', '+', group.pending + 1)) do
      emit('XCLAIM', key, group.name, entry[2], 0, entry[1], 'RETRYCOUNT', entry[4], 'FORCE', 'JUSTID')
    end
  end
end

for _, key in ipairs(page[2]) do
  local kind = redis.call('TYPE', key).ok
  -- A scan may return a key twice.
  emit('DEL', key)
  if kind == 'string' then
    emit('SET', key, redis.call('GET', key))
  elseif kind == 'list' then
    emit_all('RPUSH', key, redis.call('LRANGE', key, 0, -1))
  elseif kind == 'set' then
    emit_all('SADD', key, redis.call('SMEMBERS', key))
  elseif kind == 'hash' then
    emit_hash(key)
  elseif kind == 'zset' then
    local words = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
    for index = 1, #words, 2 do words[index], words[index + 1] = words[index + 1], words[index] end
    emit_all('ZADD', key, words)
  elseif kind == 'stream' then
    emit_stream(key)
  elseif kind ~= 'none' then
    return redis.error_reply('a managed Redis has no keys of type ' .. kind)
  end
  local left = redis.call('PTTL', key)
  if left >= 0 then emit('PEXPIRE', key, left) end
end
return table.concat(out)
