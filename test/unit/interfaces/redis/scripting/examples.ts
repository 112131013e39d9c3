/** Scripts with the replies that Redis gives for them. */
export const RESULTS: readonly (readonly [script: string, reply: unknown])[] = [
  ["return {1, 2.9, -2.9, 'a', true, false, nil, 7}", [1, 2, -2, 'a', 1, null]],
  ["return 10 / 2 .. ' ' .. 2^53 .. ' ' .. 1 / 3", '5 9.007199254741e+15 0.33333333333333'],
  [
    "return ('%.0f %.0f %5.2f %#x %d'):format(0.5, 2.5, 0.125, 255, 2^53)",
    '0 2  0.12 0xff 9007199254740992'
  ],
  [
    "return {tonumber('0x1f'), tonumber(' 1e2 '), tonumber('z', 36), not tonumber('1x')}",
    [31, 100, 35, 1]
  ],
  ['local t = {1, 2, a = 3, b = 4} for k in pairs(t) do t[k] = nil end return not next(t)', 1],
  ['local t = {} for i = 50, 1, -1 do t[i] = i end return #t', 50],
  [
    "local t = {'b', 'c', 'a'} table.sort(t, function(a, b) return a > b end) return t",
    ['c', 'b', 'a']
  ],
  ["return {xpcall(function() error('a', 0) end, string.upper)}", [null, 'A']],
  ['local function f(a, ...) return {arg.n, arg[2], #arg} end return f(1, 2, 3)', [2, 3, 2]],
  ['local function f(...) local a = ... return arg == nil end return f(1)', 1],
  ['local function f(...) return function() return arg.n end end return f(nil, nil)()', 2],
  ...['c payload id ts', 'ts id payload c'].flatMap((names) => {
    const table = `local t, s = {}, '' for k in ('${names}'):gmatch('%a+') do t[k] = 1 end`
    return [
      [`${table} return cjson.encode(t)`, '{"id":1,"ts":1,"c":1,"payload":1}'],
      [`${table} return cmsgpack.pack(t)`, '\x84\xa2id\x01\xa2ts\x01\xa1c\x01\xa7payload\x01'],
      [`${table} for k in pairs(t) do s = s .. k end return s`, 'idtscpayload']
    ] as const
  }),
  ["return loadstring('return 1 + ...')(2)", 3],
  ['math.randomseed(10) return math.random(1000000)', 878852],
  ['return {math.frexp(48) * 4, math.ldexp(3, 4), math.fmod(-7, 3), -7 % 3}', [3, 48, -1, 2]],
  [
    "return cjson.encode({1, 'a/\\n', {}, {b = cjson.null}, 0.1})",
    '[1,"a\\/\\n",{},{"b":null},0.1]'
  ],
  ['return cjson.encode({[1] = 1, [4] = 2})', '[1,null,null,2]'],
  [
    'return cjson.decode([[ {"a": ["\\u00e9 \\ud83d\\ude00", -1e2]} ]]).a',
    ['\xc3\xa9 \xf0\x9f\x98\x80', -100]
  ],
  [
    "return cmsgpack.pack({1, -33, 256, 0.5}, {a = '\\255'})",
    '\x94\x01\xd0\xdf\xcd\x01\x00\xca\x3f\0\0\0\x81\xa1a\xa1\xff'
  ],
  ['return {cmsgpack.unpack(cmsgpack.pack(2^40, -2^40, {true}))}', [2 ** 40, -(2 ** 40), [1]]],
  ["return {cmsgpack.unpack_one('\\1\\2\\3', 1)}", [2, 2]],
  ["return struct.pack('>Hs<!4i', 258, 'ab', -2)", '\x01\x02ab\0\0\0\0\xfe\xff\xff\xff'],
  ["return {struct.unpack('Bc0d', struct.pack('Bc0d', 2, 'ab', 5))}", ['ab', 5, 12]],
  [
    'return {bit.tohex(bit.bswap(0x12345678)), bit.band(-1, 2^32 + 5), bit.ror(1, 1)}',
    ['78563412', 5, -(2 ** 31)]
  ],
  ["return redis.sha1hex('')", 'da39a3ee5e6b4b0d3255bfef95601890afd80709']
]

/** Scripts with a part of the error that Redis gives for them. */
export const ERRORS: readonly (readonly [script: string, error: string])[] = [
  ['local t\nreturn t.x', "user_script:2: attempt to index local 't' (a nil value)"],
  ['return 1 + ARGV[1]', "attempt to perform arithmetic on field '?' (a nil value)"],
  ["local function f() error('a', 2) end\nf()", 'user_script:2: a'],
  ['if true then\n', "'end' expected (to close 'if' at line 1) near '<eof>'"],
  ['local function f() return 1 + f() end f()', 'stack overflow'],
  ['return process', "nonexistent global variable 'process'"],
  ["return (''):constructor()", "attempt to call method 'constructor' (a nil value)"],
  ['return type.constructor', "attempt to index global 'type' (a function value)"],
  ['x = 1', 'Attempt to modify a readonly table'],
  ["rawset(string, 'len', 1)", 'Attempt to modify a readonly table'],
  ["getmetatable('').__index = 1", 'Attempt to modify a readonly table'],
  ['table.insert(redis, 1)', 'Attempt to modify a readonly table'],
  ['setmetatable(_G, nil)', 'Attempt to modify a readonly table'],
  ["redis.call('eval', '', 0)", 'not allowed from script'],
  ["#!lua flags=no-writes\nredis.call('del', 'a')", 'Write commands are not allowed'],
  ["cjson.decode('[1,')", 'Expected value but found T_END at character 4'],
  ["cmsgpack.unpack('\\221\\127\\255\\255\\255')", 'Missing bytes in input']
]

const LARGE = "local s = ('a'):rep(2^24 - 100) "
const SHARED_TABLES = 'local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end '

/** Without limits, each of these scripts would run for minutes or exhaust the memory. */
export const RUNAWAYS: readonly string[] = [
  'while true do end',
  'while true do pcall(function() repeat until false end) end',
  'local function f() pcall(f) pcall(f) end f()',
  "local s = 'a' while true do s = s .. s end",
  'local t = {} for i = 1, 1e12 do t[i] = {} end',
  'local t = {} for i = 1, 1e12 do t[-i] = i end',
  "return ('a'):rep(1e12)",
  "return ('a'):rep(100):find(('.-'):rep(30) .. 'b')",
  'table.insert({}, -1e15, 1)',
  "for i = 1, 1e9 do loadstring(('f(a.b)'):rep(43000) .. '--' .. i) end",
  `${LARGE}local t = {} for i = 1, 1e9 do t[s .. i] = i end`,
  `${LARGE}local a, b = s .. 1, s .. 2 while a ~= b do end`,
  `${LARGE}s:find(('a'):rep(1e6) .. 'b' .. ('a'):rep(1e6), 1, true)`,
  `${LARGE}while true do s:gsub('.', '') end`,
  `${LARGE}while true do s:upper() end`,
  `${LARGE}while true do redis.sha1hex(s) end`,
  `${LARGE}while true do redis.error_reply(s) pcall(redis.call, s) end`,
  "while true do cjson.decode('[' .. ('{},'):rep(5e6) .. '1]') end",
  `${SHARED_TABLES}return t`,
  `${SHARED_TABLES}return cjson.encode(t)`,
  `${SHARED_TABLES}return cmsgpack.pack(t)`
]
