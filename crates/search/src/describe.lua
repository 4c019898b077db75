-- Everything in the dataset that a client can find out, a line for each key: what another node must have as well.
-- ARGV: a pattern of keys, the number of databases, and the fields of streams and groups that this server does not replicate.
local function text(value)
    if type(value) ~= 'table' then return tostring(value) end
    if value.ok or value.err then return value.ok or value.err end
    local parts = {}
    for i, part in ipairs(value) do parts[i] = text(part) end
    return '[' .. table.concat(parts, ' ') .. ']'
end

local function sorted(value)
    local parts = {}
    for i, part in ipairs(value) do parts[i] = text(part) end
    table.sort(parts)
    return table.concat(parts, ' ')
end

-- How a node keeps it in memory, and when a consumer was last seen, which no server replicates.
local LEFT_OUT = { ['radix-tree-keys'] = true, ['radix-tree-nodes'] = true, ['seen-time'] = true, ['active-time'] = true }
for i = 3, #ARGV do LEFT_OUT[ARGV[i]] = true end

-- What a consumer has got and not acknowledged. How often, and when, a server tells nobody if the consumer asked for it again.
local function deliveries(entries)
    local parts = {}
    for i, entry in ipairs(entries) do
        parts[i] = LEFT_OUT.deliveries and entry[1] .. ' ' .. entry[2] or text(entry)
    end
    return table.concat(parts, ' ')
end

local function fields(map)
    if type(map) ~= 'table' then return text(map) end
    local parts, i = {}, 1
    while i <= #map do
        local name, value = map[i], map[i + 1]
        if type(name) == 'table' then
            table.insert(parts, fields(name))
            i = i + 1
        else
            if name == 'pending' then value = deliveries(value) end
            if not LEFT_OUT[name] then table.insert(parts, text(name) .. '=' .. fields(value)) end
            i = i + 2
        end
    end
    return '{' .. table.concat(parts, ' ') .. '}'
end

local describe = {
    string = function(key) return redis.call('GET', key) end,
    list = function(key) return text(redis.call('LRANGE', key, 0, -1)) end,
    set = function(key)
        local members = redis.call('SMEMBERS', key)
        for i, member in ipairs(members) do
            local ends = redis.pcall('SPEXPIRETIME', key, 'MEMBERS', 1, member)
            members[i] = member .. ((ends.err or ends[1] == -1) and '' or '@' .. text(ends))
        end
        return sorted(members)
    end,
    zset = function(key) return text(redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')) end,
    hash = function(key)
        local names, parts = redis.call('HKEYS', key), {}
        table.sort(names)
        for i, name in ipairs(names) do
            local ends = redis.pcall('HPEXPIRETIME', key, 'FIELDS', 1, name)
            parts[i] = name .. '=' .. redis.call('HGET', key, name) .. (ends.err and '' or '@' .. text(ends))
        end
        -- The length counts the fields that have expired, and are not deleted yet.
        return table.concat(parts, ' ') .. ' of ' .. redis.call('HLEN', key)
    end,
    stream = function(key)
        return text(redis.call('XRANGE', key, '-', '+')) .. fields(redis.call('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0))
    end,
    vectorset = function(key)
        local names, parts = redis.call('VRANDMEMBER', key, 1000), {}
        table.sort(names)
        for i, name in ipairs(names) do
            local values = text(redis.call('VEMB', key, name))
            parts[i] = name .. '=' .. values .. text(redis.call('VGETATTR', key, name))
        end
        return table.concat(parts, ' ')
    end,
}

local lines = {}
for database = 0, ARGV[2] - 1 do
    redis.call('SELECT', database)
    for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
        local kind = redis.call('TYPE', key).ok
        local value = (describe[kind] or function(key) return redis.call('DUMP', key) end)(key)
        local ends = redis.call('PEXPIRETIME', key)
        local blessing = redis.pcall('BLESS', 'GET', key)
        if blessing[1] then kind = 'blessed ' .. kind end
        table.insert(lines, database .. ' ' .. key .. ' ' .. kind .. ' ' .. value .. ' until ' .. ends)
    end
end
table.sort(lines)
return lines
