import { writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { build } from 'esbuild'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { RELEASE } from '../../../src/base/platform/release.ts'
import * as client from '../../../src/client/index.ts'
import type * as aedes from '../../../src/layers/aedes/index.ts'
import type * as files from '../../../src/layers/files/index.ts'
import type * as queue from '../../../src/layers/queue/index.ts'
import * as tables from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { errorOf } from '../../support/simulation/program.ts'

// The clients come from the sources. The other copies are minified bundles that never connect.

type Copy = typeof client & typeof aedes & typeof files & typeof queue & typeof tables

const ENTRY_POINTS = ['', '/aedes', '/files', '/queue', '/tables']
const sandbox = new NodeSandbox()
let copy: Copy
let newer: Copy

beforeAll(async () => {
  const contents = ENTRY_POINTS.map((path) => `export * from 'keymesh${path}'`).join('\n')
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: '.' },
    tsconfigRaw: {},
    bundle: true,
    minify: true,
    platform: 'node',
    write: false
  })
  const load = (release: string): Copy => {
    const file = join(sandbox.directory, `${release}.cjs`)
    writeFileSync(file, outputFiles[0]?.text.replaceAll(`"${RELEASE}"`, `"${release}"`) ?? '')
    return createRequire(import.meta.url)(file)
  }
  copy = load(RELEASE)
  newer = load('99.0.0')
})

afterAll(() => sandbox[Symbol.asyncDispose]())

const withClient = (use: (kv: client.KeyMesh) => Promise<void>) =>
  simulate({ seed: 1, nodes: 1, partitions: 4 }, ({ clients: [kv] }) => use(kv.namespace('app/')))

test('each error class matches the same errors in all copies and versions', () => {
  type Classes = Record<string, typeof Error>
  const own = Object.entries({ ...client, ...tables } as unknown as Classes)
  const classes = own.filter(([name]) => name.endsWith('Error'))
  expect(classes.length).toBeGreaterThan(8)
  for (const [name, { prototype }] of classes) {
    for (const [errorName, type] of classes) {
      const error = Object.create(type.prototype)
      const matches = error instanceof ((newer as unknown as Classes)[name] as typeof Error)
      const inherits = Object.prototype.isPrototypeOf.call(prototype, error)
      expect(matches, `${errorName} instanceof ${name}`).toBe(inherits)
    }
  }
})

test('other values, and the subclasses of an application, do not match', () => {
  const { ConflictError, KeyMeshError } = copy
  class OwnError extends ConflictError {}
  const values = [null, undefined, 'text', new Error(), new ConflictError(1, 0), new OwnError(1, 0)]
  expect(values.filter((value) => value instanceof KeyMeshError)).toEqual(values.slice(-2))
  expect(values.filter((value) => value instanceof OwnError)).toEqual(values.slice(-1))
})

test('a lock from another copy fences other namespaces, and a mirror has its value', () =>
  withClient((kv) =>
    copy.hold(kv, 'leader', { value: 'a' }, async (lock) => {
      await kv.namespace('other/').put('state', 1, { fence: lock })
      expect(await kv.lock('leader', { within: lock })).toMatchObject({ token: lock.token })
      expect([...(await copy.mirror(kv, { key: 'leader' }))]).toEqual([['leader', 'a']])
    })
  ))

test('a queue from another copy adds, rolls back and completes a job', () =>
  withClient(async (kv) => {
    const mails = copy.queue(kv, 'mails')
    const stop = new AbortController()
    await kv.transaction(async (tx) => mails.add(tx, 'Ada'))
    await mails.work({ signal: stop.signal }, async ({ attempt, value, complete }) => {
      await complete((tx) => (attempt === 1 ? tx.rollback() : tx.put('sent', value)))
      if (attempt > 1) stop.abort()
    })
    expect([await kv.get('sent'), await mails.counts()]).toMatchObject(['Ada', { pending: 0 }])
  }))

test('tables, files and the placement hash work in another copy', () =>
  withClient(async (kv) => {
    const users = tables.defineTable({ schema: z.object({ id: z.number() }), key: ['id'] })
    const [own, other] = [
      await tables.openTables(kv, { users }),
      await copy.openTables(kv, { users })
    ]
    await own.users.insert({ id: 1 })
    expect(await errorOf(other.users.insert({ id: 1 }))).toBeInstanceOf(tables.DuplicateError)
    const store = await copy.openFiles(kv)
    await store.write('a.txt', 'hello')
    expect(await (await store.open('a.txt'))?.text()).toBe('hello')
    expect(copy.placementHash('key')).toBe(client.placementHash('key'))
  }))

test('another version refuses the client, and names both versions', () =>
  withClient(async (kv) => {
    const message = `from version ${RELEASE} of the package keymesh, but was passed to version 99.0`
    const uses = [
      () => newer.hold(kv, 'leader'),
      () => newer.mirror(kv, { key: 'a' }),
      () => newer.openTables(kv, {}),
      () => newer.dropTable(kv, 'users'),
      () => newer.openFiles(kv),
      async () => newer.queue(kv, 'mails'),
      async () => newer.emitter(kv),
      async () => newer.persistence(kv)
    ]
    for (const use of uses) expect(String(await errorOf(use())), String(use)).toContain(message)
  }))
