"""Every function that a script can reach, with arguments at the edges, beside redis-server: same results, same errors."""

import random
import re

from harness import PRODUCT
from wire import text

FUNCTIONS = """
local names = {}
for name, value in pairs(_G) do
  if type(value) == 'function' then names[#names + 1] = name end
  if type(value) == 'table' and name ~= '_G' then
    for inner, f in pairs(value) do
      if type(f) == 'function' then names[#names + 1] = name .. '.' .. inner end
    end
  end
end
return names
"""

# What tells of memory, changes settings for later calls, or belongs to log and debugger; for `error` see docs/reference/compatibility.md.
LEFT_OUT = r"collectgarbage|gcinfo|cjson\...code_|redis\.(log|debug|breakpoint)|__redis|error$"
# Gigabytes, and billions of steps.
TOO_LONG = r"string\.rep\(first,2\^31-1|table\.insert\(first,2\^31,"

VALUES = r"""nil false 0 1 2 -1 1.5 -(0)*1 2^31 2^31-1 2^32+1 2^63 0/0 1/0 '' 'a' '2' 'a\0b' '(.)' '%' {} {1,2,3} {a=1}
tostring cjson.null""".split()

# Shows the results or the error of a call, and what has become of its first argument.
CALL = """
local function shown(value)
  if type(value) ~= 'table' then return type(value) .. tostring(value):sub(1, 200) end
  local fields = {}
  for key, field in pairs(value) do
    -- Redis 7.0 lacks this one.
    if key ~= 'decode_array_with_array_mt' then fields[#fields + 1] = shown(key) .. '=' .. shown(field) end
  end
  table.sort(fields)
  return '{' .. table.concat(fields, ',') .. '}'
end
local function all(...) return select('#', ...) .. shown({...}) end
math.randomseed(1)
local first = %s
return all(pcall(function() return all(%s) end)) .. shown(first)
"""


def calls(name):
    """(first argument, call)"""
    draw = random.Random(name).choices
    fitting = "{1,2,3}" if re.match("table|unpack|raw|next", name) else "'a2b'"
    lists = [[value] for value in VALUES] + [[fitting, value] for value in VALUES]
    lists += [draw(VALUES, k=2) for _ in range(20)] + [[fitting, *draw(VALUES, k=2 + n % 2)] for n in range(60)]
    yield "nil", f"{name}()"
    for first, *rest in lists:
        call = f"{name}({','.join(['first', *rest])})"
        if not re.match(TOO_LONG, call):
            yield first, call


def test_functions_of_scripts_at_their_edges(world):
    """All on one connection: some 15,000 different scripts are kept, too."""
    real, ours = world.server("redis").raw(), world.server(PRODUCT).raw()
    names = [name for name in text(real.command("EVAL", FUNCTIONS, "0")) if not re.match(LEFT_OUT, name)]
    assert len(names) > 100
    differences = []
    for name in sorted(names):
        for call in calls(name):
            wanted, got = (re.sub("0x[0-9a-f]+", "", text(one.command("EVAL", CALL % call, "0"))) for one in (real, ours))
            # The words of 7.2.
            if wanted.replace("set_repl() requires two arguments", "set_repl() requires one argument") != got:
                differences.append((call, wanted, got))
    assert not differences, "\n".join(map(str, differences[:20]))
