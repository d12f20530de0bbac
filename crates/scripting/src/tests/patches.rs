//! The interpreter has the fixes that `build.rs` lists.

use super::{check, run};

/// Keys with one hash are iterated in an order that depends only on the order of insertion.
#[test]
fn every_byte_of_a_long_string_is_hashed() {
    let source = "
        local function order(length, at, first)
          local t, seen = {}, {}
          for i = 1, 24 do t[('x'):rep(at - 1) .. string.char(first + i * i % 101) .. ('x'):rep(length - at)] = i end
          for _, i in pairs(t) do seen[#seen + 1] = i end
          return table.concat(seen, ' ')
        end
        for _, length in ipairs{40, 128, 129, 301} do
          for at = 1, length do
            if order(length, at, 0) == order(length, at, 133) then return {length, at} end
          end
        end
        return 0";
    assert_eq!(run(source), ":0");
}

#[test]
fn the_level_of_a_long_bracket_is_bounded() {
    let quoted = |level| format!("return [{0}[x]{0}]", "=".repeat(level));
    assert_eq!(run(&quoted(1000)), "$1 x");
    assert!(run(&quoted((1 << 24) + 1)).contains("long string delimiter too long"));
}

#[test]
fn published_defects_are_absent() {
    let parameters: String = (0..150).map(|at| format!("p{at}, ")).collect();
    let vararg = format!(
        "return coroutine.wrap(function() local function f({parameters}...) return 1 end return (f()) end)()"
    );
    check(&[
        (&vararg, ":1"),
        ("local t = {1, [-2^31] = 7} return t[-2^31]", ":7"),
        ("return pcall(unpack, {}, -2^31, 2^31 - 1) and 1 or 0", ":0"),
        ("local n = 0 load(function() n = n + 1 collectgarbage() end) return n", ":1"),
    ]);
}

#[test]
fn numbers_convert_as_with_printf_and_strtod() {
    let source = "
        local numbers = {0, -0.0, -1, 0.5, 1.5, 1e14 - 0.5, 1/0}
        for power = 0, 16 do for near = -1, 1 do numbers[#numbers + 1] = 10^power + near end end
        for _, n in ipairs(numbers) do
          local whole = string.format('%.0f', n)
          if n .. '' ~= string.format('%.14g', n) or tonumber(whole) ~= tonumber(whole .. ' ') then return whole end
        end
        return {tonumber('007'), tonumber('0x10'), tonumber('1e3'), tostring(tonumber('')), tostring(tonumber('1a'))}";
    assert_eq!(run(source), "*5 :7 :16 :1000 $3 nil $3 nil");
}

#[test]
fn results_outside_a_domain_do_not_depend_on_the_linking() {
    let source = "return table.concat({math.asin(2), math.acos(-2), math.log10(-1), math.log10(0), math.acos(1)}, ' ')";
    assert_eq!(run(source), "$18 nan nan nan -inf 0");
}

#[test]
fn reused_blocks_keep_their_contents_and_are_released() {
    let source = "
        local kept = {}
        for i = 1, 50000 do
          local t = {}
          for j = 1, i % 23 do t[j] = ('x'):rep((i + j) % 300) end
          kept[i % 97] = {i, t}
        end
        for _, pair in pairs(kept) do
          for j, text in ipairs(pair[2]) do if text ~= ('x'):rep((pair[1] + j) % 300) then return -1 end end
        end
        kept = nil
        collectgarbage()
        return 0";
    let mut engine = super::engine();
    let before = engine.memory();
    assert_eq!(super::run_on(&mut engine, &mut Default::default(), source), ":0");
    assert!(engine.memory() < before + (32 << 10), "{before} to {}", engine.memory());
}
