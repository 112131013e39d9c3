import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stripVTControlCharacters } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { waitForLeaders } from '../../../cluster/nodes.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { outputPattern, parseExamples, readManual } from '../../docs/examples.ts'
import { IS_LONG } from '../../scale.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'
import { substitute, Terminal } from './terminal.ts'

// Runs the examples of the manual against one cluster, and compares the output that they show.

const SEPARATOR = '--- end of example'
/** For examples without imports of their own. */
const PRELUDE = `import { ConflictError, hold, lockAll, mirror, msgpack } from 'keymesh'
import { LockedError, OutOfBoundsError } from 'keymesh'
import { PermanentError, queue, schedule } from 'keymesh/queue'
import { cbor } from 'keymesh/cbor'
import { packTuple, unpackTuple } from 'keymesh/tables'
import { kv } from './shared.js'
`
/** The other names that the examples in doc comments use. An example may declare them again. */
const FRAGMENT_PRELUDE = `${PRELUDE}import assert from 'node:assert'
import { createReadStream } from 'node:fs'
import { Aedes } from 'aedes'
import { connect, hasCode, type KeyEntry, type KeyMesh, type Lock } from 'keymesh'
import { createClient, liveConnection, liveKey, refreshToken } from 'keymesh'
import { emitter, persistence } from 'keymesh/aedes'
import { copy, endCopy } from 'keymesh/copy'
import { type Files, openFiles } from 'keymesh/files'
import { type Job, type Queue } from 'keymesh/queue'
import { useKey, useLiveQuery } from 'keymesh/react'
import { bindTables, defineTable, dropTable, liveQuery, openTables, within } from 'keymesh/tables'
import { simulate } from 'keymesh/testing'
import { issueToken } from 'keymesh/tokens'
import { z } from 'zod'
declare const address: string, signal: AbortSignal, runTasks: (lock: Lock) => void
declare const draw: (status: string, data: unknown) => void, send: (to: string) => void
declare const edge: KeyMesh, centre: KeyMesh, entry: KeyEntry, files: Files, response: Response
declare const job: Job<unknown>, reports: Queue<{ until: number }>, order: object
declare const issuerToken: string, id: string, owner: string
const users = defineTable({ schema: z.object({ id: z.number(), email: z.string() }), key: ['id'] })
const row = z.object({ id: z.number(), owner: z.string(), status: z.string() })
const db = await openTables(kv, { orders: defineTable({ schema: row, key: ['owner', 'id'] }) })
`
/** The declarations of the package `mqtt` refer to these. */
const BROWSER_TYPES = '/// <reference lib="dom" />'
const SHARED = `import { connect } from 'keymesh'
export const kv = await connect({ seeds: '127.0.0.1:7101', timeout: 20_000 })
`

const examples = readManual().flatMap(parseExamples)
const sandbox = new NodeSandbox()
const addresses: Record<string, string> = {}
let seed = ''

/** Except in the long tests, one node serves all three addresses of the manual, to save time. */
async function startCluster(): Promise<Pick<ProcessCluster, 'nodes' | 'urls'>> {
  if (IS_LONG) return await sandbox.cluster({ partitions: 4 }).start()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await node.ready(READY_MS_MAX)
  return { nodes: [node], urls: [url, url, url] }
}

beforeAll(async () => {
  const { nodes, urls } = await startCluster()
  seed = `127.0.0.1:${(await nodes[0]?.listening())?.split('/')[4]}`
  addresses['127.0.0.1:7101'] = seed
  for (const [i, url] of urls.entries()) {
    addresses[`http://127.0.0.1:${8101 + i}`] = url
    await waitForLeaders(url, READY_MS_MAX)
  }
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test.each(examples.filter(({ kind }) => kind === 'commands'))(
  'the commands at $location work as shown',
  async (example) => {
    await using terminal = new Terminal(addresses, { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '30s' })
    await terminal.runExample(example)
  }
)

test('the programs compile against the package and work as shown', async () => {
  using consumer = new Consumer()
  await consumer.install({ allPackages: true })
  const write = (name: string, code: string): void =>
    writeFileSync(join(consumer.directory, name), substitute(code, addresses))
  const programs = examples.filter(({ kind }) => kind === 'program')
  write('shared.ts', SHARED)
  // One process runs all programs, because loading the package takes most of the time.
  const main = [BROWSER_TYPES, PRELUDE, 'process.chdir(import.meta.dirname)']
  for (const [i, { code }] of programs.entries()) {
    write(`example-${i}.ts`, code.startsWith('import ') ? code : PRELUDE + code)
    main.push(`await import('./example-${i}.js')`, `console.log('${SEPARATOR}')`)
  }
  // Fragments are only compiled, so they are imported for their types.
  for (const [i, { code }] of examples.filter(({ kind }) => kind === 'fragment').entries()) {
    const wrapped = `${FRAGMENT_PRELUDE}export async function fragment() {\n${code}}`
    writeFileSync(
      join(consumer.directory, `fragment-${i}.ts`),
      /^import /m.test(code) ? code : wrapped
    )
    main.push(`import type {} from './fragment-${i}.js'`)
  }
  await consumer.compile('main', [...main, 'await kv.close()'].join('\n'))
  const outputs = (await consumer.start('main', [], 90_000)).split(`${SEPARATOR}\n`)
  expect(programs).not.toEqual([])
  for (const [i, { location, output }] of programs.entries()) {
    expect
      .soft(stripVTControlCharacters(outputs[i] ?? 'did not run'), location)
      .toMatch(outputPattern(output))
  }
})
