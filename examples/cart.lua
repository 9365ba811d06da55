#!lua name=cart
-- Merges the siblings of a shopping cart on the server. clients/README.md describes the format.
--
--     redis-cli -x FUNCTION LOAD < examples/cart.lua
--     redis-cli POLICY SET basket: MERGE cart_merge

local function cart_merge(_, versions)
    local items, tags = {}, {}
    for _, version in ipairs(versions) do
        -- A concurrent delete is `false`. It does not say what it removed, so the other versions win.
        for tag, item in string.gmatch(version or '', '([^=\n]+)=([^\n]*)') do
            if items[tag] == nil then
                tags[#tags + 1] = tag
            end
            if items[tag] ~= '' then
                items[tag] = item
            end
        end
    end
    table.sort(tags)
    local lines = {}
    for index, tag in ipairs(tags) do
        lines[index] = tag .. '=' .. items[tag] .. '\n'
    end
    return table.concat(lines)
end

redis.register_function({ function_name = 'cart_merge', callback = cart_merge, flags = { 'no-writes' } })
