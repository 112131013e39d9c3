import { type Random, seededRandom } from '../../../src/base/platform/random.ts'

// Generates Lua programs that terminate and return a trace of the values that they computed. They
// avoid what Lua leaves unspecified: the order of `pairs`, the length of a table with holes, and
// the text of NaN, of negative zero and of errors.

const PRELUDE = `
local trace = {}
local function finite(x) return x > 0 and x < 1e15 and x or 1 end
local function emit(...)
  trace[#trace + 1] = select('#', ...)
  for i = 1, select('#', ...) do
    local v = select(i, ...)
    if type(v) == 'table' or type(v) == 'function' then v = type(v) end
    trace[#trace + 1] = v ~= v and 'nan' or v == 0 and 0 or tostring(v)
  end
  return ...
end
local meta, later = {}, {}
for event in ('add sub mul div mod pow concat lt eq call index newindex'):gmatch('%a+') do
  meta['__' .. event] = function(...) emit(event, ...) return #event, 7 end
end
local function object() return setmetatable({}, meta) end
`

type Type = 'number' | 'string' | 'table' | 'any'

/** In these templates, `$` is followed by a type, by a kind of word, or by a construct. */
const EXPRESSIONS: Readonly<Record<Type, readonly string[]>> = {
  number: [
    '$number $arithmetic $number',
    '($number) $arithmetic ($number)',
    '- $number',
    '#($string)',
    '2 ^ - 3 ^ 2',
    "'0x10' + ' 2.5 '",
    '(emit($number))',
    '(object() $arithmetic $number)',
    'math.floor($number)',
    "select('#', $list)",
    '($any and 3 or 4)'
  ],
  string: [
    '$string .. $string',
    '$string .. finite($number)',
    '($string):sub($small, $small)',
    '($string):upper():reverse()',
    'string.rep($string, $small):sub(1, 30)',
    '(($string):gsub($pattern, $replacement))',
    "('%q %5s'):format($string, type(($any)))",
    '($format):format(finite($number) * $sign)',
    'type(($any))',
    '(emit($string))'
  ],
  table: ['{$list}', '{$any; x = $any, [ $string ] = $any, $list}', '{y = $any}', 'object()'],
  any: [
    '$number',
    '$string',
    '$table',
    '$any and $any',
    '$any or $any',
    'not ($any)',
    '$number $comparison $number',
    '$string $comparison $string',
    '($any) == ($any)',
    'object() $comparison object()',
    '($table)[$small]',
    '($table).x',
    'emit($list)',
    '(emit($list))',
    '...',
    'object()($list)',
    'select(2, 0, $list)',
    'unpack($table, 1, 3)',
    '$function($list)',
    '(pcall($function, $list))',
    '({f = emit}):f($list)',
    '($string):find($pattern, $small)',
    '($string):match($pattern)',
    '($string):byte($small, $small)',
    'tonumber($string, 10)'
  ]
}

/** The names and strings include what would be special in the generated JavaScript. */
const WORDS: Readonly<Record<string, readonly string[]>> = {
  number: ['0', '1', '2', '7', '0.5', '2.5', '.125', '1e3', '0xff', '123456789.125', '1e-7'],
  string: [
    "''",
    "'a'",
    '"ab ba"',
    "'12'",
    "'(a(b))'",
    "'__proto__'",
    `'\\'"\`*/\\\\'`,
    '[==[\n]]\n]==]',
    "'\\200\\n'"
  ],
  table: ['{}', '{1, 2, 3}'],
  any: ['nil', 'true', 'false', '...', '0', "''"],
  name: ['a', 'b', 'c', 'this', 'held', 'constants', 'process', 'constructor', 'local1', 'let'],
  small: ['-3', '-1', '0', '1', '2', '3'],
  sign: ['1', '-1'],
  arithmetic: ['+', '-', '*', '/', '%'],
  comparison: ['<', '<=', '>', '>=', '==', '~='],
  format: ['%d', '%+05d', '%-6.3d', '%.0f', '%08.2f', '%.1e', '%g', '%.17g'].map((f) => `'${f}'`),
  replacement: ["'<%0>'", "'%1%%'", 'emit', '{a = 1}'],
  item: [
    'a',
    'b*',
    '.-',
    '%a+',
    '%S?',
    '[a-c]',
    '[^%d ]*',
    '()',
    '(.)',
    '(%w*)',
    '%b()',
    '%f[%w]',
    '%1',
    '$'
  ]
}

const STATEMENTS = [
  'emit($list)',
  'emit($list)',
  'do $block end',
  'if $any then $block end',
  'if $any then $block elseif $any then $block else $block end',
  `for i = $small, $small, $sign do
    later[#later + 1] = function() i = i + 1 return i end $block end`,
  'for k, v in ipairs($table) do emit(k, v) if $any then break end $block end',
  'for word in ($string):gmatch($pattern) do emit(word) end',
  'do local n = 0 while n < 2 and ($any) do n = n + 1 $block end end',
  'do local n = 0 repeat local m = n; n = n + 1 $block until m > 0 or $any end',
  'do local t, i = $table, 1; i, t[i], t.x = 2, $list; emit(i, t[1], t[2], t.x) end',
  `local function f(n, ...) if n > 0 then return f(n - 1, n, ...) end return ... end
    emit(f(2, $list))`,
  `local t = {3, finite($number), 2}
    table.insert(t, 2, 9) table.sort(t) emit(table.remove(t, 1), unpack(t))`,
  'if $any then return $list end',
  'if $any == 1 then error($table) end'
]

const TYPES = Object.keys(EXPRESSIONS) as Type[]
const DEPTH_MAX = 5

export function randomProgram(seed: string): string {
  const generator = new ProgramGenerator(seededRandom(seed))
  const calls = Array.from(
    { length: 4 },
    () => `emit((pcall(${generator.function(0)}, 1, nil, 'x')))`
  )
  const closures = 'for _, f in ipairs(later) do emit(f(), f()) end'
  return [PRELUDE, ...calls, closures, "return table.concat(trace, ' ')"].join('\n')
}

interface Local {
  readonly type: Type
  /**
   * Lua does not specify whether an operand sees an assignment by a call in the same expression.
   */
  readonly isAssignable: boolean
}

class ProgramGenerator {
  readonly #random: Random
  #locals = new Map<string, Local>()

  constructor(random: Random) {
    this.#random = random
  }

  function(depth: number): string {
    const outer = this.#locals
    const parameter = this.#word('name')
    this.#locals = new Map(
      [...outer].map(([name, { type }]) => [name, { type, isAssignable: false }])
    )
    this.#locals.set(parameter, { type: 'any', isAssignable: true })
    const text = this.#expand(`(function(${parameter}, ...) $block return $list end)`, depth)
    this.#locals = outer
    return text
  }

  #expand(template: string, depth: number): string {
    return template.replace(/\$([a-z]+)/g, (_, symbol: string) => this.#produce(symbol, depth + 1))
  }

  #produce(symbol: string, depth: number): string {
    if (symbol === 'function') return this.function(depth)
    if (symbol === 'block') return depth >= DEPTH_MAX ? '' : this.#block(depth)
    if (symbol === 'list') return this.#several(() => this.#expression('any', depth)).join(', ')
    if (symbol === 'pattern')
      return `'${this.#pick(['', '', '^'])}${this.#several(() => this.#word('item')).join('')}'`
    return symbol in EXPRESSIONS ? this.#expression(symbol as Type, depth) : this.#word(symbol)
  }

  #block(depth: number): string {
    const outer = this.#locals
    this.#locals = new Map(outer)
    const statements = this.#several(
      () => `${this.#variable(depth)};\n${this.#expand(this.#pick(STATEMENTS), depth)};`
    )
    const names = [...this.#locals.keys()]
    this.#locals = outer
    return `do ${statements.join(' -- comment\n')} emit(${names}) end`
  }

  /** Declares a variable or assigns to one. */
  #variable(depth: number): string {
    const name = this.#word('name')
    const local = this.#locals.get(name)
    if (local?.isAssignable && local.type !== 'string')
      return `${name} = ${this.#expression(local.type, depth)}`
    const type = this.#pick(TYPES)
    const value = this.#expression(type, depth)
    this.#locals.set(name, { type, isAssignable: true })
    return `local ${name}${this.#pick(['', ', _'])} = ${value}`
  }

  #expression(type: Type, depth: number): string {
    if (depth + this.#random.below(3) <= DEPTH_MAX)
      return this.#expand(this.#pick(EXPRESSIONS[type]), depth)
    const name = this.#word('name')
    const local = this.#locals.get(name)
    return local !== undefined && (type === 'any' || type === local.type) ? name : this.#word(type)
  }

  #several(produce: () => string): string[] {
    return Array.from({ length: 1 + this.#random.below(3) }, produce)
  }

  #word(kind: string): string {
    return this.#pick(WORDS[kind] as readonly string[])
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)] as T
  }
}
