import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { createContext, runInContext } from 'node:vm'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'
import { bundle, PROGRAM } from './runtime-bundle.ts'

// Environments that lack or replace globals.

const WEB_GLOBALS = `AbortController AbortSignal ArrayBuffer TextDecoder TextEncoder Uint8Array URL
  WebSocket atob btoa clearTimeout crypto performance queueMicrotask setTimeout`.split(/\s+/)

const sandbox = new NodeSandbox()
const consumer = new Consumer()
const seeds = { libp2p: '', WebSocket: '' }

beforeAll(async () => {
  await consumer.install({ allPackages: true })
  const cluster = await sandbox.cluster({ nodes: 1, partitions: 4 }).start()
  seeds.libp2p = cluster.seeds[0] ?? ''
  seeds.WebSocket = cluster.urls[0]?.replace('http', 'ws') ?? ''
})

afterAll(async () => {
  consumer[Symbol.dispose]()
  await sandbox[Symbol.asyncDispose]()
})

function unsupported(): never {
  throw new Error('a Node.js API is used which is not supported in the Edge Runtime')
}

const EDGE_GLOBALS = {
  AbortSignal: { abort: AbortSignal.abort, timeout: AbortSignal.timeout },
  EdgeRuntime: 'edge-runtime',
  MessageChannel: unsupported,
  setImmediate: unsupported,
  process: { emitWarning: unsupported, getBuiltinModule: unsupported, nextTick: unsupported }
}

/** The symbols cannot be deleted, so this replaces `Symbol` with a copy that lacks them. */
const WITHOUT_DISPOSE = `{
  const { dispose, asyncDispose, ...others } = Object.getOwnPropertyDescriptors(Symbol)
  globalThis.Symbol = Object.defineProperties(Symbol.bind(), others)
}`

test.each([
  ['browser', { MessageChannel }],
  ['edge-light', EDGE_GLOBALS]
])('the client works in a context like %s, without Symbol.asyncDispose', async (name, globals) => {
  const web = Object.fromEntries(WEB_GLOBALS.map((key) => [key, Reflect.get(globalThis, key)]))
  const context = createContext({ ...web, ...globals })
  runInContext(WITHOUT_DISPOSE, context)
  expect(runInContext('Symbol.asyncDispose', context)).toBeUndefined()
  const options = { platform: 'neutral', format: 'iife', globalName: 'program' } as const
  runInContext(await bundle(consumer, PROGRAM, { ...options, conditions: [name] }), context)
  const { useClient, EXPECTED } = context.program
  expect(await useClient({ seeds: seeds.WebSocket }, `${name}/`)).toEqual(EXPECTED)
})

test('a warning goes to the console of an edge runtime', async () => {
  const warnings: string[] = []
  const console = { warn: (message: string) => warnings.push(message) }
  const file = JSON.stringify(resolve('src/base/platform/warnings.ts'))
  const source = `import { emitWarning } from ${file}; emitWarning('a job has failed', 'CODE')`
  const context = createContext({ ...EDGE_GLOBALS, console, performance })
  runInContext(await bundle(consumer, source), context)
  expect(warnings).toEqual(['a job has failed'])
})

const FAKE_TIMERS = "vi.useFakeTimers({ now: 0, toNotFake: ['nextTick'] })"

const userTests = (order: string): string => `
import { expect, test, vi } from 'vitest'
${order === 'before' ? FAKE_TIMERS : ''}
const { useClient, EXPECTED } = await import('./program.js')
const { createNode } = await import('keymesh/node')
${order === 'after' ? FAKE_TIMERS : ''}

test.each(${JSON.stringify(Object.entries(seeds))})('%s', async (link, seeds) => {
  expect(await useClient({ seeds }, '${order}/' + link)).toEqual(EXPECTED)
})

test('an embedded node', async () => {
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0' }
  const { kv, ready } = await createNode({ data: '${order}', bootstrap: true, ...addresses })
  await ready
  const lock = await kv.lock('lock')
  vi.advanceTimersByTime(3_600_000)
  await kv.put('key', 1, { fence: lock })
  expect(lock.signal.aborted).toBe(false)
  expect(kv.runtime.now()).toBeGreaterThan(Date.now())
  await kv.close()
})`

test.each(['before', 'after'])('fake timers from %s the import stop no call', async (order) => {
  const program = await bundle(consumer, PROGRAM, { packages: 'external' })
  writeFileSync(join(consumer.directory, 'program.js'), program)
  writeFileSync(join(consumer.directory, 'user.test.js'), userTests(order))
  const flags = ['--testTimeout=30000', '--no-cache', '--reporter=verbose']
  expect(await consumer.check('vitest', ['run', ...flags])).toContain('3 passed')
})
