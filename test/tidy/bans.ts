import { isPure } from './imports.ts'
import { ASYNC_LOADERS } from './layers.ts'
import { layerOf, lineOf, type Source, type Syntax, walk } from './source.ts'

/** Globals that are not deterministic, each with its replacement. */
const NONDETERMINISTIC = new Map([
  ['Date', 'time is an argument, or comes from platform/clock.ts'],
  ['performance', 'time is an argument, or comes from platform/clock.ts'],
  ['setTimeout', 'use the Timers of platform/clock.ts'],
  ['setInterval', 'use the Timers of platform/clock.ts'],
  ['setImmediate', 'use Timers.soon of platform/clock.ts'],
  ['queueMicrotask', 'use Timers.soon of platform/clock.ts'],
  ['crypto', 'random bits come from platform/random.ts'],
  ['process', 'settings come from src/core/runtime/limits.ts, signals are for src/cli'],
  ['console', 'use the Logger of platform/logger.ts; src/cli may print'],
  ['fetch', 'go through the transport'],
  ['WebSocket', 'go through the transport'],
  ['Atomics', 'one thread, no waiting'],
  ['WeakRef', 'garbage collection must decide nothing'],
  ['FinalizationRegistry', 'garbage collection must decide nothing'],
  ['Intl', 'compare bytes: the order must not depend on the locale'],
  ['globalThis', 'pass the dependency as an argument']
])

/** Members of globals that are not deterministic. */
const NONDETERMINISTIC_MEMBERS = new Map([
  ['Math.random', 'random bits come from platform/random.ts'],
  ['AbortSignal.timeout', 'use the Timers of platform/clock.ts']
])

/** Methods whose result depends on the locale. */
const LOCALE_METHODS = /^(localeCompare|toLocale\w*)$/
/** Floating-point functions that may differ in the last bit between builds of V8. */
const INEXACT = /^(pow|exp|expm1|sin|cos|tan|sinh|cosh|tanh|log|log2|log10|log1p|cbrt|hypot)$/

export interface Finding {
  readonly path: string
  readonly line: number
  readonly message: string
}

/**
 * Finds uses of nondeterministic globals. `adapterViolations` decides which files may have them.
 */
export function globalFindings(source: Source): Finding[] {
  const bound = boundNames(source.tree)
  const found: Finding[] = []
  walk(source.tree, (node, parent) => {
    const name = identifier(node)
    if (name !== undefined && !bound.has(name) && isReference(node, parent)) {
      const instead = NONDETERMINISTIC.get(name)
      if (instead !== undefined && !isDateValue(source, node, parent)) {
        found.push(finding(source, node, `${name}: ${instead}`))
      }
    }
    const member = memberName(node)
    const instead = member === undefined ? undefined : NONDETERMINISTIC_MEMBERS.get(member)
    if (instead !== undefined) found.push(finding(source, node, `${member}: ${instead}`))
  })
  return found
}

/** Applies to all code, tests and tools included. */
export function languageFindings(source: Source): Finding[] {
  const found: Finding[] = []
  const add = (node: Syntax, message: string): void => {
    found.push(finding(source, node, message))
  }
  walk(source.tree, (node) => {
    const message = forbiddenSyntax(node, source.path)
    if (message !== undefined) add(node, message)
    const method = methodName(node)
    if (method !== undefined && LOCALE_METHODS.test(method)) {
      add(node, `${method}: compare code units or bytes, not by language`)
    }
  })
  for (const { value, line } of source.comments) {
    const message = forbiddenComment(value, source.path)
    if (message !== undefined) found.push({ path: source.path, line, message })
  }
  return found
}

export function pureFindings(source: Source): Finding[] {
  if (!isPure(source.path)) return []
  const found: Finding[] = []
  walk(source.tree, (node, parent) => {
    const message = impureSyntax(node, parent, source.path)
    if (message !== undefined) found.push(finding(source, node, message))
  })
  return found
}

/** Finds sleeps, unseeded randomness, mocks and disabled tests. */
export function testFindings(source: Source): Finding[] {
  const hasVirtualTime = /\/src\/testing\/|\/simulated-cluster\.ts'/.test(source.text)
  const found: Finding[] = []
  walk(source.tree, (node, parent) => {
    const member = memberName(node)
    const name = identifier(node)
    if (member === 'Math.random') found.push(finding(source, node, 'draw from a seed'))
    if (member !== undefined && /^(test|it|describe)\.(skip|todo|fails)$/.test(member)) {
      found.push(finding(source, node, `${member}: every test runs, always`))
    }
    if (member !== undefined && /^vi\./.test(member)) {
      found.push(finding(source, node, 'no mocks: pass a simulated implementation'))
    }
    if (name === 'sleep' && !hasVirtualTime && isReference(node, parent)) {
      found.push(finding(source, node, 'sleep: wait for the cause, or advance the clock'))
    }
  })
  return found
}

export function show({ path, line, message }: Finding): string {
  return `${path}:${line} ${message}`
}

function forbiddenSyntax(node: Syntax, path: string): string | undefined {
  switch (node.type) {
    case 'BinaryExpression':
      return isRealmDependent(node, path) ? 'instanceof: use platform/errors.ts' : undefined
    case 'ClassDeclaration':
    case 'ClassExpression':
      return forbiddenBase(node)
    default:
      return undefined
  }
}

/** Under test runners, built-in objects may come from another realm and fail `instanceof`. */
function isRealmDependent(node: Syntax, path: string): boolean {
  if (!path.startsWith('src/') || path === 'src/base/platform/errors.ts') return false
  const type = node.operator === 'instanceof' ? identifier(node.right as Syntax) : undefined
  return /^(Aggregate|Range|Syntax|Type)?Error$/.test(type ?? '')
}

/** Only error classes may use inheritance. */
function forbiddenBase(node: Syntax): string | undefined {
  const base = node.superClass as Syntax | null | undefined
  if (base === null || base === undefined) return undefined
  if (/(Error|Fault)$/.test(identifier(base) ?? '')) return undefined
  return 'inheritance: hold the other object in a field'
}

function forbiddenComment(text: string, path: string): string | undefined {
  const word = /\b(TODO|FIXME|XXX|HACK)\b|@ts-(ignore|nocheck|expect-error)|biome-ignore/.exec(text)
  if (word === null) return undefined
  // A test may assert that some code does not compile.
  if (word[0] === '@ts-expect-error' && path.startsWith('test/')) return undefined
  return `${word[0]}: fix the code, or document the limit`
}

function impureSyntax(node: Syntax, parent: Syntax, path: string): string | undefined {
  if (!ASYNC_LOADERS.has(path)) {
    const waits = node.async === true || node.type === 'AwaitExpression'
    const promises = identifier(node) === 'Promise' && isReference(node, parent)
    if (waits || promises) return 'async: pure code must be synchronous'
  }
  const member = memberName(node)
  if (layerOf(path) === 'core/state' && member !== undefined && INEXACT.test(member.slice(5))) {
    if (member.startsWith('Math.')) return `${member}: not exact everywhere; use integers`
  }
  const method = methodName(node)
  const sorts = method === 'sort' || method === 'toSorted'
  if (sorts && !sortsNumbers(node) && (node.arguments as readonly unknown[]).length === 0) {
    return 'sort without a comparator: give a total one'
  }
  return undefined
}

/** Typed arrays sort numerically without a comparator: `Float64Array.from(…).sort()`. */
function sortsNumbers(call: Syntax): boolean {
  const made = (call.callee as Syntax).object as Syntax
  const maker = made.callee as Syntax | undefined
  const name = maker?.type === 'MemberExpression' ? (maker.object as Syntax) : maker
  return name !== undefined && /^(Float|Int|Uint|Big)\w+Array$/.test(identifier(name) ?? '')
}

function finding(source: Source, node: Syntax, message: string): Finding {
  return { path: source.path, line: lineOf(node), message }
}

function identifier(node: Syntax): string | undefined {
  return node.type === 'Identifier' ? (node.name as string) : undefined
}

/** Returns `a.b` for a member expression of two identifiers. */
function memberName(node: Syntax): string | undefined {
  if (node.type !== 'MemberExpression') return undefined
  const object = identifier(node.object as Syntax)
  const property = node.computed === true ? undefined : identifier(node.property as Syntax)
  return object === undefined || property === undefined ? undefined : `${object}.${property}`
}

/** Returns `sort` for `x.sort()`. */
function methodName(node: Syntax): string | undefined {
  if (node.type !== 'CallExpression' && node.type !== 'OptionalCallExpression') return undefined
  const callee = node.callee as Syntax
  const isMember = callee.type === 'MemberExpression' || callee.type === 'OptionalMemberExpression'
  return isMember && callee.computed !== true ? identifier(callee.property as Syntax) : undefined
}

/** Whether this identifier stands for a value or type, and is not just the name of a field. */
function isReference(node: Syntax, parent: Syntax): boolean {
  if (parent.type === 'PrivateName') return false
  const isField = parent.key === node || parent.property === node
  if (isField && parent.computed !== true && parent.shorthand !== true) return false
  return parent.label !== node && parent.imported !== node && parent.exported !== node
}

/** `new Date(ms)` and `instanceof Date` do not read the clock, nor do the types of the API. */
function isDateValue({ path }: Source, node: Syntax, parent: Syntax): boolean {
  if (identifier(node) !== 'Date') return false
  if (parent.type === 'TSTypeReference') return path.startsWith('src/client/')
  if (parent.type === 'BinaryExpression') return parent.operator === 'instanceof'
  const isMade = parent.type === 'NewExpression' && parent.callee === node
  return isMade && (parent.arguments as readonly unknown[]).length > 0
}

/** Names this file declares itself: an argument called `process` is not the global. */
function boundNames(tree: Syntax): Set<string> {
  const bound = new Set<string>()
  const bind = (pattern: unknown): void => {
    const node = pattern as Syntax | null
    if (node === null || typeof node !== 'object') return
    const name = identifier(node)
    if (name !== undefined) bound.add(name)
    for (const field of ['left', 'argument', 'value']) if (node[field]) bind(node[field])
    for (const field of ['elements', 'properties']) {
      for (const item of (node[field] as readonly unknown[] | undefined) ?? []) bind(item)
    }
  }
  walk(tree, (node) => {
    for (const parameter of (node.params as readonly unknown[] | undefined) ?? []) {
      bind(parameter)
    }
    if (node.type === 'VariableDeclarator' || /^(Function|Class)Declaration$/.test(node.type)) {
      bind(node.id)
    }
    if (/^Import.*Specifier$/.test(node.type)) bind(node.local)
  })
  return bound
}
