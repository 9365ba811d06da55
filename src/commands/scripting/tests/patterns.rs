//! Compares the guarded library with Lua's C library, on inputs that are safe for both.

use mlua::{Function, Lua};

use crate::commands::scripting::{guards, library};

/// Returns a function that makes the next seeded call, and describes it with its results or its error.
const CALLS: &str = r"
local message = ...
local state = 1
local function below(bound)
    state = state * 16807 % 2147483647
    return state % bound
end
local function pick(list) return list[below(list.n or #list) + 1] end
local function text(parts, most)
    local made = ''
    for _ = 1, below(most + 1) do made = made .. pick(parts) end
    return made
end
local bytes = { 'a', 'a', 'a', 'b', 'b', 'B', '1', ' ', '(', ')', ']', '%', '-', '^', '\0', '\v', '\200' }
local items = {
    'a', 'a', 'b', '.', '.', '*', '*', '+', '-', '-', '?', '(', ')', '()', '(a*)', '(.-)', '(.)', '^', '$', '%', '[', ']',
    '%a', '%A', '%c', '%d', '%l', '%p', '%s', '%S', '%u', '%w', '%x', '%z', '%%', '%]', '%0', '%1', '%2', '%b', '%b()',
    '%baa', '%f', '%f[%w]', '%f[%z]', '[ab]', '[^a]', '[a-b]', '[]]', '[^]', '[a-]', '[%a-]', '[ -%%]', '\0', '\200',
}
local templates = { 'x', '%0', '%1', '%2', '%%', '%', '%a' }
local numbers = { n = 12, nil, nil, nil, 0, 1, 2, 3.7, -1, -3, 20, -20, '2' }
local function show(...)
    local shown = select('#', ...) .. ':'
    for at = 1, select('#', ...) do
        local value = select(at, ...)
        shown = shown .. type(value) .. ' ' .. tostring(value) .. ','
    end
    return shown
end
local replacements = {
    function(...) return show(...) end,
    function(first) return first == 'a' and 5 end,
    function(first) return first == 'b' and {} or nil end,
    { a = 'x', b = false, [1] = 2.5, B = true },
    7,
    true,
}
local function changed(list, ...) return show(...) .. show(list[-1], list[0], list[1], list[2], list[3], list[4]) end
local calls = {
    function(s, p, n) return string.find(s, p, n) end,
    function(s, p, n) return string.find(s, p, n, 1) end,
    function(s, p, n) return string.match(s, p, n) end,
    function(s, p)
        local shown, step = '', string.gmatch(s, p)
        for _ = 1, 12 do shown = shown .. show(step()) end
        return shown
    end,
    function(s, p, n) return string.gsub(s, p, text(templates, 3), n) end,
    function(s, p, n) return string.gsub(s, p, pick(replacements), n) end,
    function(s, _, n) return string.rep(s, n or 2) end,
    function(_, _, n) return unpack({ [0] = 0, 1, 2, 3 }, n, pick(numbers)) end,
    function(_, _, n) local list = { 1, 2, 3 } return changed(list, table.remove(list, n)) end,
    function(_, _, n) local list = { 1, 2, 3 } return changed(list, table.insert(list, n)) end,
    function(_, _, n) local list = { 1, 2, 3 } return changed(list, table.insert(list, n or 1, pick(numbers))) end,
    function(s, p) local list = { s, p, 'a', 'b' } return changed(list, table.sort(list)) end,
}
return function()
    local which, s, p, n = below(#calls) + 1, text(bytes, 8), text(items, 5), pick(numbers)
    local ok, shown = pcall(function() return show(calls[which](s, p, n)) end)
    return show(which, s, p, n) .. ' gives ' .. (ok and shown or message(shown))
end
";

fn calls(lua: &Lua) -> Function {
    let message = lua.create_function(|_, failed: mlua::Value| {
        let text = match failed {
            mlua::Value::Error(error) => library::first_line(&error),
            other => other.to_string()?,
        };
        // Without the position.
        Ok(text.rsplit(": ").next().unwrap().to_owned())
    });
    lua.load(CALLS).call(message.unwrap()).unwrap()
}

#[test]
#[ignore = "second tier: slow"]
fn guarded_functions_give_the_results_and_errors_of_the_c_library() {
    let (plain, guarded) = (Lua::new(), Lua::new());
    guards::install(&guarded).unwrap();
    let (expected, actual) = (calls(&plain), calls(&guarded));
    let next = |calls: &Function| {
        let text = calls.call::<mlua::LuaString>(()).unwrap();
        text.as_bytes().escape_ascii().to_string()
    };
    for _ in 0..30_000 {
        assert_eq!(next(&actual), next(&expected));
    }
}
