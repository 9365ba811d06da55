-- `redis.register_function`. Given the names of the flags, returns a function that makes a registry and its
-- `register_function`. The registry maps lower-case names to entries. The errors are Redis's.
local flag_names = ...
local error, next, rawget, select, type = error, next, rawget, select, type
local find, lower = string.find, string.lower

local function fail(text)
    error({ err = 'ERR ' .. text })
end

local function is_text(value)
    return type(value) == 'string' or type(value) == 'number'
end

local function flag_bits(flags)
    local bits, seen, index = 0, {}, 1
    while rawget(flags, index) ~= nil do
        local flag, bit = rawget(flags, index), nil
        for position, name in next, flag_names do
            bit = type(flag) == 'string' and lower(flag) == name and 2 ^ (position - 1) or bit
        end
        if not bit then
            fail('unknown flag given')
        end
        bits, seen[bit], index = seen[bit] and bits or bits + bit, true, index + 1
    end
    return bits
end

local function named(arguments)
    if type(arguments) ~= 'table' then
        fail('calling redis.register_function with a single argument is only applicable to Lua table '
            .. '(representing named arguments).')
    end
    local entry = { flags = 0 }
    for key, value in next, arguments do
        if not is_text(key) then
            fail('named argument key given to redis.register_function is not a string')
        end
        key = lower(key)
        if key == 'function_name' or key == 'description' then
            entry[key] = is_text(value) and value .. ''
                or fail(key .. ' argument given to redis.register_function must be a string')
        elseif key == 'callback' then
            entry.callback = type(value) == 'function' and value
                or fail('callback argument given to redis.register_function must be a function')
        elseif key == 'flags' then
            entry.flags = type(value) == 'table' and flag_bits(value)
                or fail('flags argument to redis.register_function must be a table representing function flags')
        else
            fail('unknown argument given to redis.register_function')
        end
    end
    if not entry.function_name then
        fail('redis.register_function must get a function name argument')
    elseif not entry.callback then
        fail('redis.register_function must get a callback argument')
    end
    return entry
end

local function positional(name, callback)
    if not is_text(name) then
        fail('first argument to redis.register_function must be a string')
    elseif type(callback) ~= 'function' then
        fail('second argument to redis.register_function must be a function')
    end
    return { function_name = name .. '', callback = callback, flags = 0 }
end

return function()
    local registry = {}
    return registry, function(...)
        local read = ({ named, positional })[select('#', ...)]
            or fail('wrong number of arguments to redis.register_function')
        local entry = read(...)
        if not find(entry.function_name, '^[%w_]+$') then
            fail('Library names can only contain letters, numbers, or underscores(_) and must be at least one '
                .. 'character long')
        elseif registry[lower(entry.function_name)] then
            fail('Function already exists in the library')
        end
        registry[lower(entry.function_name)] = entry
    end
end
