import { describe, expect, test } from 'vitest'
import {
  brokenLinks,
  lockGaps,
  machinePathViolations,
  missingScriptFiles,
  unlistedPages
} from '../support/pages.ts'
import {
  type Finding,
  globalFindings,
  languageFindings,
  pureFindings,
  testFindings
} from './bans.ts'
import { redefinedDurations } from './durations.ts'
import * as imports from './imports.ts'
import { partitionAccessViolations as access } from './partition-access.ts'
import { retiredStepViolations as retired } from './retired-steps.ts'
import { type Source, sourceOf } from './source.ts'
import { obsoleteGates } from './version-gates.ts'

// Each rule must report a planted violation, and accept the most similar allowed code.

type Rule = (source: Source) => readonly (string | Finding)[]

const gates: Rule = (source) => obsoleteGates([source])

/** Title, rule, path, code to report, code to accept. */
const PLANTED: readonly (readonly [string, Rule, string, string, string])[] = [
  ['key', access, 'src/core/x.ts', 'replica?.state.read(key)', 'replica.tryRead()?.get(key)'],
  ['range', access, 'src/core/x.ts', 'deps.cache.readRange()', 'view.range()'],
  ['chunks', access, 'src/core/x.ts', 'let { chunks } = a.state', 'let { chunks } = a.operation'],
  ['pause', access, 'src/core/x.ts', '({ expiryPause }) => 1', '({ clockTime }) => 1'],
  ['gate', gates, 'src/core/x.ts', 'let A_SINCE = 2; a < A_SINCE', 'let A_SINCE = 9; a < A_SINCE'],
  ['literal gate', gates, 'src/core/x.ts', 'a?.clusterVersion > 2', 'a.clusterVersion > 9'],
  ['retired step', retired, 'src/core/x.ts', "a({ type: 'prepare' })", "a.type === 'prepare'"],
  [
    'shared duration',
    (source) =>
      redefinedDurations([sourceOf('src/base/protocol/timing.ts', 'const A_MS = 1'), source]),
    'src/core/x.ts',
    'const A_MS = 2',
    'const B_MS = 2'
  ],
  ['realm', languageFindings, 'src/x.ts', 'a instanceof Error', 'a instanceof Malformed'],
  [
    'inheritance',
    languageFindings,
    'src/core/raft/x.ts',
    'class A extends B {}',
    'class A extends Error {}'
  ],
  ['todo', languageFindings, 'src/core/raft/x.ts', '// TODO later', '// Done: nothing to do'],
  ['fixme', languageFindings, 'test/x.ts', '/* FIXME */', '/* fixed */'],
  ['ts-ignore', languageFindings, 'src/core/raft/x.ts', '// @ts-ignore', '// typed'],
  ['ts-expect', languageFindings, 'src/x.ts', '// @ts-expect-error', '// expected'],
  ['ts-nocheck', languageFindings, 'test/x.ts', '// @ts-nocheck', '// @ts-expect-error: claim'],
  ['lint excuse', languageFindings, 'src/core/raft/x.ts', '// biome-ignore lint: x', '// biome'],
  ['locale', languageFindings, 'src/core/raft/x.ts', 'a.localeCompare(b)', 'a.compare(b)'],
  ['locale text', languageFindings, 'src/core/raft/x.ts', 'a?.toLocaleString()', 'a.toString()'],
  ['Date', globalFindings, 'src/core/raft/x.ts', 'const a = Date.now()', 'const a = { Date: 1 }'],
  ['Date type', globalFindings, 'src/core/raft/x.ts', 'let a: Date', 'let a: { Date: number }'],
  ['Date in the API', globalFindings, 'src/client/x.ts', 'let a: Date = new Date()', 'let a: Date'],
  ['new Date', globalFindings, 'src/core/raft/x.ts', 'new Date()', 'clock.Date'],
  ['date of', globalFindings, 'src/core/raft/x.ts', 'Date(ms)', 'new Date(ms) instanceof Date'],
  ['clock', globalFindings, 'src/core/raft/x.ts', 'performance.now()', 'clock.monotonic()'],
  ['chance', globalFindings, 'src/core/raft/x.ts', 'Math.random()', 'Math.floor(1)'],
  ['crypto', globalFindings, 'src/core/raft/x.ts', 'crypto.randomUUID()', 'random.bytes(8)'],
  ['timeout', globalFindings, 'src/core/raft/x.ts', 'setTimeout(f, 1)', 'timers.after(1, f)'],
  ['interval', globalFindings, 'src/core/raft/x.ts', 'setInterval(f, 1)', 'a.setInterval(f, 1)'],
  ['immediate', globalFindings, 'src/core/raft/x.ts', 'setImmediate(f)', 'timers.soon(f)'],
  ['microtask', globalFindings, 'src/core/raft/x.ts', 'queueMicrotask(f)', 'timers.soon(f)'],
  ['process', globalFindings, 'src/core/raft/x.ts', 'process.exit(1)', 'function f(process: P) {}'],
  ['console', globalFindings, 'src/core/raft/x.ts', 'console.log(1)', 'logger.log(1)'],
  ['signal', globalFindings, 'src/core/raft/x.ts', 'AbortSignal.timeout(1)', 'AbortSignal.any([])'],
  ['global', globalFindings, 'src/core/raft/x.ts', 'globalThis.x', 'const a = 1'],
  ['async', pureFindings, 'src/core/raft/x.ts', 'async function f() {}', 'function async() {}'],
  ['await', pureFindings, 'src/core/state/x.ts', 'await f()', 'f()'],
  [
    'promise',
    pureFindings,
    'src/base/protocol/x.ts',
    'let a: Promise<void>',
    'let a: { Promise: 1 }'
  ],
  ['sort', pureFindings, 'src/base/protocol/x.ts', 'a.sort()', 'a.sort((x, y) => x - y)'],
  [
    'sorted numbers',
    pureFindings,
    'src/base/protocol/x.ts',
    'f(a).sort()',
    'Int8Array.from(a).sort()'
  ],
  ['sorted', pureFindings, 'src/base/protocol/x.ts', 'a.toSorted()', 'a.toSorted(byName)'],
  ['inexact', pureFindings, 'src/core/state/x.ts', 'Math.pow(2, 3)', 'Math.imul(2, 3)'],
  ['pure file', pureFindings, 'src/client/routing/request-router.ts', 'await f()', 'f()'],
  ['skip', testFindings, 'test/x.test.ts', 'describe.skip("a", f)', 'describe("a", f)'],
  ['mock', testFindings, 'test/x.test.ts', 'vi.fn()', 'vitest.fn()'],
  ['sleep', testFindings, 'test/x.test.ts', 'await sleep(1)', 'sim.runUntil(1)'],
  ['unseeded', testFindings, 'test/x.test.ts', 'Math.random()', 'random.below(2)']
]

describe('rules about one file', () => {
  test.each(PLANTED)('%s', (...[, rule, path, bad, good]) => {
    expect(rule(sourceOf(path, bad))).toHaveLength(1)
    expect(rule(sourceOf(path, good))).toEqual([])
  })

  test('a type import, a dynamic one and a re-export count as imports', () => {
    const text = `
      import type { A } from './a.ts'
      export { b } from './b.ts'
      const c = await import('./c.ts')
      let d: import('./d.ts').D
      export * from './e.ts'`
    const targets = sourceOf('src/core/raft/x.ts', text).imports.map(({ target }) => target)
    expect(targets).toEqual(['a', 'b', 'c', 'd', 'e'].map((name) => `src/core/raft/${name}.ts`))
  })
})

/** Builds source files from their paths and the modules that they import. */
function project(files: Readonly<Record<string, readonly string[]>>): Source[] {
  return Object.entries(files).map(([path, specifiers]) =>
    sourceOf(path, specifiers.map((specifier) => `import '${specifier}'`).join('\n'))
  )
}

describe('rules about imports', () => {
  test('layers: only imports of lower layers are accepted', () => {
    const up = project({
      'src/core/raft/a.ts': ['../state/b.ts', '../../interfaces/redis/c.ts'],
      'src/client/routing/a.ts': ['../keymesh.ts']
    })
    const sideways = project({ 'src/core/raft/a.ts': ['../auth/b.ts', '../../layers/files/c.ts'] })
    const unknown = project({ 'src/core/raft/a.ts': ['../attic/b.ts', '../../../test/c.ts'] })
    const down = project({
      'src/core/state/a.ts': ['../raft/b.ts', './c.ts', '../../base/platform/d.ts']
    })
    expect(imports.layerViolations(up)).toHaveLength(3)
    expect(imports.layerViolations(sideways)).toHaveLength(2)
    expect(imports.layerViolations(unknown)).toHaveLength(2)
    expect(imports.layerViolations(down)).toEqual([])
  })

  test('the subfolders and listed files of a nested folder have an order too', () => {
    const from = (path: string, ...targets: string[]) =>
      imports.layerViolations(project({ [`src/core/replication/${path}`]: targets }))
    expect(from('writes/a.ts', '../reads/b.ts', '../replica.ts', '../new/c.ts')).toHaveLength(3)
    expect(from('log/a.ts', '../watches/b.ts', '../unlisted.ts')).toHaveLength(2)
    expect(from('replica.ts', './log/a.ts')).toHaveLength(1)
    expect(from('log/a.ts', './b.ts', '../replica.ts', '../writes/c.ts')).toEqual([])
  })

  test('a tool that imports from another is reported', () => {
    const from = (path: string, ...targets: string[]) =>
      imports.layerViolations(project({ [`src/${path}/a.ts`]: targets }))
    expect(from('layers/archive', '../backup/b.ts', '../standby/c.ts')).toHaveLength(2)
    expect(from('cli/transfer', '../backup/b.ts', '../../layers/backup/c.ts')).toHaveLength(2)
    expect(from('cli/copy', '../../layers/copy/b.ts', '../../layers/moments/c.ts')).toEqual([])
  })

  test('a fixture of another suite is reported', () => {
    const targets = ['../unit/b.ts', '../support/c.ts', './d.ts', '../scale.ts']
    expect(imports.suiteViolations(project({ 'test/fuzz/a.ts': targets }))).toHaveLength(1)
  })

  test('pure code may import platform, but not transport', () => {
    const impure = project({ 'src/core/state/a.ts': ['../../base/transport/b.ts'] })
    expect(imports.pureViolations(impure)).toHaveLength(1)
    const pure = project({
      'src/core/state/a.ts': ['../raft/b.ts', '../../base/platform/clock.ts']
    })
    expect(imports.pureViolations(pure)).toEqual([])
  })

  test('misplaced and unknown packages are reported', () => {
    const bad = project({
      'src/core/raft/a.ts': ['libp2p', '@libp2p/tcp', 'left-pad'],
      'src/client/b.ts': ['classic-level', 'fastify']
    })
    expect(imports.packageViolations(bad)).toHaveLength(5)
    const good = project({
      'src/base/transport/libp2p-links.ts': ['libp2p', '@libp2p/tcp'],
      'src/core/storage/leveldb/database/addon.ts': ['classic-level', 'node:path']
    })
    expect(imports.packageViolations(good)).toEqual([])
  })

  test('misplaced adapters and their importers are reported', () => {
    const none = new Set<string>()
    const misplaced = project({ 'src/core/replication/a.ts': ['node:fs'] })
    expect(imports.adapterViolations(misplaced, none)).toHaveLength(1)
    const clocked = project({ 'src/core/replication/a.ts': [] })
    expect(imports.adapterViolations(clocked, new Set(['src/core/replication/a.ts']))).toHaveLength(
      1
    )
    const reached = project({
      'src/core/storage/file-disk.ts': ['node:fs'],
      'src/core/replication/a.ts': ['../storage/file-disk.ts']
    })
    expect(imports.adapterViolations(reached, none)).toHaveLength(1)
    const through = project({
      'src/core/storage/level.ts': ['classic-level'],
      'src/core/storage/store.ts': ['./level.ts'],
      'src/core/replication/a.ts': ['../storage/store.ts']
    })
    expect(imports.adapterViolations(through, none)).toHaveLength(1)
    const composed = project({
      'src/core/storage/file-disk.ts': ['node:fs'],
      'src/node/start-node.ts': ['../core/storage/file-disk.ts', 'node:path'],
      'src/node/index.ts': ['./start-node.ts']
    })
    expect(imports.adapterViolations(composed, none)).toEqual([])
  })

  test('an indirect import of storage by the client is reported', () => {
    const long = project({
      'src/client/index.ts': ['./connect.ts'],
      'src/client/connect.ts': ['../base/protocol/a.ts'],
      'src/base/protocol/a.ts': ['../../core/storage/log.ts'],
      'src/core/storage/log.ts': []
    })
    expect(imports.clientReachViolations(long)).toHaveLength(1)
    const short = project({
      'src/client/index.ts': ['../base/protocol/a.ts'],
      'src/base/protocol/a.ts': []
    })
    expect(imports.clientReachViolations(short)).toEqual([])
  })

  test('a dead file is reported', () => {
    const files = { 'src/node/index.ts': ['./a.ts'], 'src/node/a.ts': [], 'src/core/raft/b.ts': [] }
    expect(imports.deadFiles(project(files))).toHaveLength(1)
  })

  test('a folder of unit tests without a folder in src is reported', () => {
    const src = project({ 'src/core/raft/a.ts': [] })
    const check = (path: string) => imports.mirrorViolations(project({ [path]: [] }), src)
    expect(['test/unit/attic/a.test.ts', 'test/unit/a.test.ts'].flatMap(check)).toHaveLength(2)
    expect(['test/unit/core/raft/a.test.ts', 'test/fuzz/a.ts'].flatMap(check)).toEqual([])
  })
})

describe('rules about pages', () => {
  test('machine paths', () => {
    const bad = [{ path: 'a.md', text: 'see `/home/me/keymesh` and (/root/x)' }]
    expect(machinePathViolations(bad)).toHaveLength(2)
    const good = [{ path: 'a.md', text: 'PUT /v1/kv/home and https://example.org/home/a' }]
    expect(machinePathViolations(good)).toEqual([])
  })

  test('links', () => {
    const text = '[a](b.md) [c](d.md#part) [e](https://example.org) [f](#here)'
    const pages = [{ path: 'docs/a.md', text }]
    expect(brokenLinks(pages, (path) => path === 'docs/b.md')).toHaveLength(1)
    expect(brokenLinks(pages, () => true)).toEqual([])
    expect(unlistedPages(['a.md', 'b.md', 'README.md'], '[b](b.md)')).toHaveLength(1)
    expect(unlistedPages(['b.md', 'README.md', 'images'], '[b](b.md)')).toEqual([])
  })

  test('scripts', () => {
    const scripts = { a: 'tsc && node a/b.ts', b: 'node bin/c.js --x', c: 'vitest run' }
    expect(missingScriptFiles(scripts, (file) => file === 'a/b.ts')).toHaveLength(1)
    expect(missingScriptFiles(scripts, () => true)).toEqual([])
  })

  test('the lock file', () => {
    const root = { optionalDependencies: { a: '1' } }
    expect(lockGaps({ packages: { '': root } })).toHaveLength(1)
    expect(lockGaps({ packages: { '': root, 'node_modules/a': {} } })).toEqual([])
  })
})
