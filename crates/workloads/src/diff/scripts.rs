//! Scripts for the differential test. They see two keys and three arguments, and know nothing of their types.
//! The scene in which libraries go from one server to the other is here too.

use anyhow::Result;

use super::compare::Compare;
use super::session::Session;
use super::tokens::Gen;

/// Scripts whose replies and effects must be equal.
pub const SCRIPTS: &[&str] = &[
    "return redis.call('set', KEYS[1], ARGV[1])",
    "return redis.call('get', KEYS[1])",
    "return {redis.pcall('get', KEYS[1]), redis.pcall('incr', KEYS[2]), #ARGV}",
    "return {pcall(redis.call, 'lpush', KEYS[1], ARGV[1], ARGV[2])}",
    "local r = redis.pcall('hset', KEYS[1], 'f', ARGV[1]) if type(r) == 'table' and r.err then return redis.status_reply(r.err) end return r",
    "redis.call('set', KEYS[1], 'a') redis.call('append', KEYS[1], ARGV[1]) return redis.call('strlen', KEYS[1])",
    "redis.call('del', KEYS[1]) for i = 1, 20 do redis.call('rpush', KEYS[1], i) end return redis.call('lrange', KEYS[1], 0, -1)",
    "redis.call('del', KEYS[1]) redis.call('zadd', KEYS[1], 1, 'a', 2, 'b') return redis.call('zrange', KEYS[1], 0, -1, 'WITHSCORES')",
    "redis.call('del', KEYS[1]) redis.call('hset', KEYS[1], 'a', 1) redis.setresp(3) return redis.call('hgetall', KEYS[1])",
    "redis.call('select', 1) redis.call('set', KEYS[1], ARGV[1]) return redis.call('dbsize')",
    "return redis.call('exists', KEYS[1], KEYS[2], 'undeclared')",
    "redis.call('set', 'undeclared', ARGV[1]) return redis.call('get', 'undeclared')",
    "redis.call('set', 'job:' .. ARGV[3], KEYS[1]) return {redis.call('get', 'job:' .. ARGV[3]), redis.call('strlen', 'job:' .. ARGV[3])}",
    "redis.call('rpush', 'wait', KEYS[1] .. ':' .. #KEYS[2]) return redis.call('lmpop', 2, 'nothing', 'wait', 'LEFT')",
    "redis.call('del', 'events') redis.call('xadd', 'events', '1-1', 'key', KEYS[1]) return redis.call('xread', 'STREAMS', 'events', 0)",
    "return redis.pcall('xreadgroup', 'GROUP', 'nobody', 'c', 'STREAMS', 'events:' .. #KEYS[1], '>')",
    "redis.call('del', 'ids') redis.call('rpush', 'ids', ARGV[3]) return redis.call('sort', 'ids', 'BY', 'nosort', 'GET', 'job:*', 'GET', '#')",
    "local names = redis.call('keys', '[jw]*') table.sort(names) return {names, redis.call('dbsize')}",
    "local at, seen, n = '0', {}, 0 repeat local page = redis.call('scan', at, 'MATCH', 's:*') at = page[1] for _, name in ipairs(page[2]) do if not seen[name] then seen[name] = true n = n + redis.call('exists', name) end end until at == '0' return n",
    "local name = redis.call('randomkey') return name and redis.call('exists', name)",
    "if ARGV[2] == '1' then redis.call('flushdb') end return redis.call('dbsize')",
    "redis.call('expire', KEYS[1], 100000) return redis.call('ttl', KEYS[1]) > 0",
    "return redis.call('type', KEYS[1])",
    "return redis.call('rename', KEYS[1], KEYS[2])",
    "return {1, 2.7, 'x', true, false, {3, {4}}, nil, 5}",
    "return {ARGV[1], ARGV[2], ARGV[3], KEYS[1], KEYS[2], #KEYS}",
    "return {ok = ARGV[1]}",
    "return {err = 'MY ' .. ARGV[2]}",
    "return redis.error_reply(ARGV[2])",
    "return redis.status_reply('FINE')",
    "return redis.sha1hex(ARGV[1])",
    "return {double = 1.5}",
    "return {map = {a = 1}}",
    "redis.setresp(3) return {map = {a = true}}",
    "return {set = {x = true}}",
    "return {big_number = '123456789012345678901234567890'}",
    "return {verbatim_string = {format = 'txt', string = ARGV[1]}}",
    "return cjson.encode({ARGV[1], tonumber(ARGV[2]) or cjson.null, {1, 2, {3}}})",
    "return cjson.encode(ARGV)",
    "local ok, v = pcall(cjson.decode, ARGV[1]) return {ok and 1 or 0, type(v) == 'table' and 't' or tostring(v)}",
    "return cjson.encode(cjson.decode('[1,2.5,\"a\\\\u00e9\",null,true,{\"k\":[]}]'))",
    "return cmsgpack.pack(ARGV[1], tonumber(ARGV[2]), {1, 2, ARGV[3]})",
    "local ok, a, b = pcall(cmsgpack.unpack, ARGV[1]) return {ok and 1 or 0, type(a)}",
    "return {cmsgpack.unpack(cmsgpack.pack(ARGV[1], {a = ARGV[2]}, -5, 2^40, 0.5))}",
    "return struct.pack('>I2i4Hbc0s', 1, -2, 3, 4, ARGV[1], 'z')",
    "local ok, e = pcall(struct.unpack, '<I4s', ARGV[1]) return tostring(e)",
    "return {struct.unpack('>I2i4', struct.pack('>I2i4', 65535, -7))}",
    "local n = tonumber(ARGV[2]) or 0 return {bit.band(n, 255), bit.bor(n, 3), bit.bxor(n, 1), bit.lshift(n, 3), bit.tohex(n), bit.bswap(n), bit.arshift(n, 2)}",
    "return {string.find(ARGV[1], 'a+'), string.match(ARGV[1], '(%w)(%d*)'), (string.gsub(ARGV[1], '[%c%s]', '_'))}",
    "local n = 0 for w in string.gmatch(ARGV[1], '%w+') do n = n + 1 end return n",
    "return (string.gsub(ARGV[1], '.', function(c) return string.format('%02x', string.byte(c)) end))",
    "return (string.gsub(ARGV[1], '%w+', {a = 'b', foo = 1}))",
    "return {string.rep('ab', 3), string.upper(ARGV[1]), string.reverse('abc'), #ARGV[1], string.sub(ARGV[1], 2, -2)}",
    "local t = {3, 1, 2} table.sort(t) table.insert(t, 9) table.insert(t, 1, 0) table.remove(t, 2) return t",
    "return {tostring(1/3), tostring(1e15), tostring(1e14), tostring(-0.5), tostring(2^53), tostring(100)}",
    "return {math.floor(2.7), math.ceil(2.1), math.max(1, 5, 3), math.abs(-4), tostring(math.pi), math.fmod(7, 3)}",
    "return {select('#', unpack({1, 2, 3})), select(2, 'a', 'b')}",
    "local ok, e = pcall(error, {err = 'X y'}) return e",
    "local ok, e = pcall(function() local x = nil; return x.y end) return e",
    "return {xpcall(function() error('in') end, function(e) return 'h:' .. e end)}",
    "local c = coroutine.wrap(function(a) local b = coroutine.yield(a + 1) return b * 2 end) return {c(1), c(10)}",
    "return tostring(redis.call('ping')['ok'])",
    "return redis.call('echo', ARGV[1])",
    "return redis.pcall('mset', KEYS[1], ARGV[1], KEYS[2], ARGV[2])",
    "redis.set_repl(redis.REPL_ALL) return redis.call('set', KEYS[1], 'x')",
    "return {redis.replicate_commands(), redis.REPL_ALL, redis.REPL_NONE, redis.LOG_WARNING}",
    "return loadstring('return ' .. 7)()",
    "return next({}) == nil",
    "return redis.call('lpos', KEYS[1], ARGV[1])",
    "return redis.call('zadd', KEYS[1], 5, ARGV[1])",
    "return redis.call('sadd', KEYS[1], ARGV[1], 'b')",
    "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1])",
    "#!lua\nreturn redis.call('incr', KEYS[1])",
];

/// Lua expressions for numbers at the edges of the conversions.
#[rustfmt::skip]
const NUMBERS: &[&str] = &[
    "0", "-tonumber('0')", "0/0", "-(0/0)", "1/0", "-1/0", "0.1", "1/3", "-1.5", "1e-5", "1.5e-7", "5e-324", "2^31", "-2^31 - 1", "2^32",
    "1e14", "1e15", "2^52 + 0.5", "2^53", "2^53 + 2", "1e17", "2^62", "-2^62", "2^62 + 1024", "-2^62 - 1024", "5e18", "2^63 - 1024",
    "2^63", "-2^63", "2^64", "1e21", "1e100", "1.7976931348623157e308",
];

/// What scripts do with such a number `n`.
const USES_OF_NUMBERS: &[&str] = &[
    "return redis.call('echo', n)",
    "redis.call('set', KEYS[1], 10) return {redis.pcall('incrby', KEYS[1], n), redis.call('get', KEYS[1])}",
    "redis.call('del', KEYS[1]) redis.call('rpush', KEYS[1], n, 'b') return redis.pcall('lrange', KEYS[1], n, -1)",
    "redis.call('del', KEYS[1]) return {redis.pcall('zadd', KEYS[1], n, 'a'), redis.call('zscore', KEYS[1], 'a')}",
    "return {n, tostring(n), n .. '', string.format('%d %.17g', n, n)}",
    "return {double = n}",
    "return {bit.tobit(n), cmsgpack.pack(n), struct.pack('>i8', n)}",
    "return {pcall(cjson.encode, {n})}",
    "return n == n and {pcall(cjson.encode, {[n] = 1})}",
];

/// A script with one key. Redis before 7.2 writes such numbers differently.
pub fn with_edge_number(random: &mut Gen) -> Vec<u8> {
    [b"local n = ", &random.one_of(NUMBERS)[..], b" ", &random.one_of(USES_OF_NUMBERS)].concat()
}

/// Scripts that fail.
pub const FAILING: &[&str] = &[
    "error('x')",
    "error({err = 'CODE text'})",
    "return foo",
    "foo = 1",
    "a(",
    "return redis.call('nosuch')",
    "return redis.call('get')",
    "return redis.call('eval', 'return 1', 0)",
    "return redis.call('subscribe', 'x')",
    "return redis.call()",
    "return redis.call({})",
    "return redis.call('set', KEYS[1], nil)",
    "redis.call('incrby', KEYS[1], 'abc')",
    "rawset(_G, 'x', 1)",
    "redis.x = 1",
    "setmetatable(_G, {})",
    "return redis.log(9, 'x')",
    "return redis.setresp(7)",
    "return redis.set_repl(77)",
    "return cjson.decode('{\"a\" 1}')",
    "return cjson.encode({[1] = 1, [1000] = 2})",
    "local s = cmsgpack.unpack('\\193')",
    "local s = struct.unpack('i4', 'a')",
    "return string.find('a', '[')",
    "return bit.band('x')",
    "local f = function() return redis.call('nosuch') end\nlocal g = function()\nlocal r = f() return r end\nlocal r = g() return r",
    "#!lua flags=bad\nreturn 1",
    "#!lua",
    "#!lua flags=no-writes\nreturn redis.call('set', KEYS[1], 'x')",
];

/// Sources of libraries, some of them wrong.
pub const LIBRARIES: &[&str] = &[
    "#!lua name=one\nredis.register_function('f1', function(keys, args) return {#keys, #args, args[1]} end)",
    "#!lua name=one\nredis.register_function('f1', function(keys, args) return redis.call('set', keys[1], 'f') end)",
    "#!lua name=two\nredis.register_function{function_name='f2', callback=function(keys) return redis.call('get', keys[1]) end, flags={'no-writes'}, description='reads'}",
    "#!lua name=three\nredis.register_function('f1', function() return 3 end)",
    "#!lua name=bad name\nredis.register_function('f4', function() return 3 end)",
    "#!lua name=five\nreturn 1",
    "#!lua name=six\nfoo = 1",
    "no metadata",
];

/// Libraries of functions from one server to the other, and what is not possible in a pipeline.
pub fn libraries(session: &mut Session, random: &mut Gen) -> Result<()> {
    let policy = random.one_of(&["FLUSH", "REPLACE", "APPEND", "FOO"]);
    let (a, b) = session.both(&["FUNCTION", "DUMP"])?;
    let (Some(dump_a), Some(dump_b)) = (a.bytes(), b.bytes()) else {
        session.expect(&["FUNCTION", "DUMP"], Compare::Exact, &a, &b);
        return Ok(());
    };
    let command =
        |payload: &[u8]| [&b"FUNCTION"[..], b"RESTORE", payload, &policy].map(<[u8]>::to_vec);
    let to_a = session.clients[0].call(&command(dump_b))?;
    let to_b = session.clients[1].call(&command(dump_a))?;
    session.sent += 1;
    session.count(&command(dump_a), &to_a);
    // Which of several libraries an error names follows from the order in a hash table.
    if !(policy == b"APPEND" && to_a.is_error() && to_b.is_error()) {
        session.expect(&command(dump_a), Compare::Exact, &to_a, &to_b);
    }
    session.check(&["FUNCTION", "LIST", "WITHCODE"], Compare::Deep)?;
    session.check(&["SCRIPT", "DEBUG", "NO"], Compare::Exact)?;
    session.check(&["SCRIPT", "DEBUG", "FOO"], Compare::Exact)?;
    Ok(())
}
