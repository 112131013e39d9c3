import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { type Files, openFiles } from '../../../src/layers/files/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const RELEASED = new URL('../../simulation/backup/released/increment.backup', import.meta.url)
const schema = z.object({ id: z.number(), email: z.string() })
const indexes = { byEmail: { on: ['email'], unique: true } } as const
const definition = defineTable({ schema, key: 'id', shards: 2, indexes })

const sandbox = new NodeSandbox()
const file = (name: string): string => join(sandbox.directory, name)
let environment: Record<string, string>
let kv: KeyMesh
let files: Files

beforeAll(async () => {
  const node = sandbox.start('single', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  kv = await connect({ seeds: await node.listening(), timeout: 60_000 })
  files = await openFiles(kv)
})
afterAll(async () => {
  await kv?.close()
  await sandbox[Symbol.asyncDispose]()
})

test('a released chain is restored, and new increments keep its users', async () => {
  const restore = ['restore', fileURLToPath(RELEASED)]
  expect(await keymesh(restore)).toMatch(/add --with-users.*\(3 files, 2 rows\)/s)
  expect([await kv.get('plain'), await read('small')]).toEqual(['second', 's'])
  expect(await keymesh([...restore, '--with-users'])).toContain('and the users')
  await keymesh(['backup', '--with-users', file('u0')])
  expect(await keymesh(['backup', '--since', file('u0'), file('u1')])).toContain('with users')
  expect(await keymesh(['files', 'check'])).toContain('checked 3 files: no problems')
})

test('a folder and a file are saved and restored by name', async () => {
  await files.write('photos/cat', 'c'.repeat(3_000_000))
  await files.write('photos2/other', 'o'.repeat(5_000))
  const source = new PassThrough()
  source.write('d'.repeat(600_000))
  const written = files.write('photos/dog', source)
  expect(await keymesh(['backup', '--folder', '/photos', file('p0')])).toContain(
    'full backup of 14 keys, folder "photos/"'
  )
  source.end()
  await written
  expect(await keymesh(['backup', '--since', file('p0'), file('p1')])).toContain('4 changed keys')
  for (const name of ['cat', 'dog']) await files.delete(`photos/${name}`, { immediate: true })
  await files.write('photos/new', 'n')
  await keymesh(['restore', file('p1'), '--file', 'photos/dog', '--to', 'old/'])
  expect(await keymesh(['restore', file('p1'), '--delete-others', '--yes'])).toMatch(
    /restored 2 files .*deleted 1 other key/
  )
  const paths = ['photos/cat', 'photos/dog', 'old/dog', 'photos/new', 'photos2/other']
  const sizes = await Promise.all(paths.map(async (path) => (await read(path))?.length))
  expect(sizes).toEqual([3_000_000, 600_000, 600_000, undefined, 5_000])

  await keymesh(['restore', file('p1'), '--file', 'photos/ca'], 1)
  await keymesh(['restore', file('p1'), '--folder', 'photos2'], 2)
  await keymesh(['backup', '--file', 'photos', file('none')], 1)
  expect(existsSync(file('none'))).toBe(false)
  expect(await keymesh(['backup', '--prefix', 'files/photos/', file('empty')])).toMatch(
    /the backup is empty: no key begins with .*use --folder/s
  )
  expect(await keymesh(['backup', '--prefix', 'files/m/', file('part')])).toContain('only a part')
  await files.write('photos/cat2', 'kept')
  await keymesh(['backup', '--file', 'photos/cat', file('cat')])
  const restore = ['restore', file('cat'), '--folder', 'photos', '--delete-others']
  expect(await keymesh(restore)).toContain('restored 1 file ')
  expect(await read('photos/cat2')).toBe('kept')
})

test('a table is saved and restored by name', async () => {
  const db = await openTables(kv, { a: definition, ab: definition }, { prefix: 'db/' })
  for (const table of [db.a, db.ab]) await table.insert({ id: 1, email: 'old' })
  await keymesh(['backup', '--table', 'a', '--prefix', 'db/', file('t')])
  for (const table of [db.a, db.ab]) {
    await table.update({ id: 1 }, { email: 'new' })
    await table.insert({ id: 2, email: 'old' })
  }
  expect(await keymesh(['restore', file('t')], 1)).toContain('Nothing was changed')
  await keymesh(['restore', file('t'), '--to', 'copy'])
  await keymesh(['restore', file('t'), '--delete-others', '--yes'])
  const { copy } = await openTables(kv, { copy: definition }, { prefix: 'db/', migrate: false })
  const owners = await Promise.all([db.a, db.ab, copy].map((one) => one.get({ email: 'old' })))
  expect(owners.map((row) => row?.id)).toEqual([1, 2, 1])
})

test('an import keeps files and tables consistent', async () => {
  const own = await openFiles(kv, { prefix: 'app/f/' })
  const { t } = await openTables(kv, { t: definition }, { prefix: 'app/t/' })
  await own.write('dir/a', 'a'.repeat(5_000))
  await t.insert({ id: 1, email: 'old' })
  await keymesh(['export', '--prefix', 'app/', file('all.jsonl')])
  const lines = readFileSync(file('all.jsonl'), 'utf8').trim().split('\n')
  writeFileSync(file('all.jsonl'), lines.toReversed().join('\n'))
  await own.delete('dir/a')
  await t.update({ id: 1 }, { email: 'new' })
  await keymesh(['import', file('all.jsonl')])
  const rename = ['--prefix', 'app/f/m/dir/', '--to-prefix', 'app/f/m/copy/']
  await keymesh(['import', file('all.jsonl'), ...rename])
  expect(await keymesh(['files', 'check', '--prefix', 'app/f/'])).toContain('2 files: no problems')
  for (const part of [lines.slice(0, 2), lines.slice(2)]) {
    writeFileSync(file('part.jsonl'), part.join('\n'))
    await keymesh(['import', file('part.jsonl'), '--to-prefix', 'split/'])
  }
  expect(await keymesh(['files', 'get', 'dir/a', '--prefix', 'split/app/f/'])).toContain('aaaa')
  const indexOnly = ['import', file('all.jsonl'), '--prefix', 'app/t/i/']
  expect(await keymesh(indexOnly, 1)).toContain('its index entries are left out')
  await t.insert({ id: 2, email: 'new' })
  expect((await t.get({ email: 'old' }))?.id).toBe(1)
})

test('an import or a restore by name leaves every store usable', async () => {
  const { t } = await openTables(kv, { t: definition }, { prefix: 'shop/t/' })
  await t.insert({ id: 1, email: 'a' })
  await keymesh(['backup', '--prefix', 'shop/', file('shop')])
  await keymesh(['export', '--prefix', 'shop/t/', file('shop.jsonl')])
  const around = ['--prefix', 'shop/t/', '--to-prefix', 'shop/']
  for (const command of [
    ['restore', file('shop'), '--table', 't'],
    ['import', file('shop.jsonl')]
  ]) {
    expect(await keymesh([...command, ...around], 1)).toContain('could not be opened')
  }
  writeFileSync(file('staff.csv'), 'id,name\n1,Ada\n')
  const plain = ['import', file('staff.csv'), '--key', 'id', '--to-prefix', 'files/']
  expect(await keymesh(plain, 1)).toContain('"files/1"')
  expect(await kv.getMany(['shop/.layer', 'files/1'])).toEqual([undefined, undefined])
})

test('a check says if there is no store', async () => {
  for (const layer of ['files', 'table']) {
    expect(await keymesh([layer, 'check', '--prefix', 'typo/'])).toContain('there is no ')
  }
})

test('plain keys are not restored into a store', async () => {
  await kv.put('mqtt/m/x', 1)
  await keymesh(['backup', '--prefix', 'mqtt', file('plain')])
  await kv.delete('mqtt/m/x')
  await (await openFiles(kv, { prefix: 'mqtt/' })).write('x', 'file')
  expect(await keymesh(['restore', file('plain')], 1)).toContain('the file store at "mqtt/"')
  await keymesh(['restore', file('plain'), '--to-prefix', 'files/m/'], 1)
  await keymesh(['restore', file('plain'), '--delete-others', '--yes'])
  expect(await kv.get('mqtt/m/x')).toBe(1)
})

test('a schedule writes increments, and keeps the backups that they build on', async () => {
  const options = ['--every', '1s', '--full-every', '3s', '--keep', '1', '--prefix', 'plain']
  const child = spawnCommand(['backup', ...options, '--json', file('chains')], { environment })
  onTestFinished(() => void child.kill('SIGKILL'))
  let output = ''
  child.stdout?.on('data', (chunk) => {
    output += chunk
  })
  const kinds = () => [...output.matchAll(/"since":(n|")/g)].map(([, c]) => (c === 'n' ? 'F' : 'i'))
  await expect.poll(() => kinds().join(''), { timeout: 60_000 }).toMatch(/^Fi+Fi/)
  child.kill('SIGTERM')
  expect(await once(child, 'close')).toEqual([0, null])
  const kept = readdirSync(file('chains')).sort()
  expect(kept).toHaveLength(kinds().length - kinds().lastIndexOf('F'))
  await keymesh(['backup', 'verify', join(file('chains'), kept.at(-1) as string)])
})

const read = async (path: string) => (await files.open(path))?.text()

/** Checks the exit code, and returns all output. */
async function keymesh(args: string[], code = 0): Promise<string> {
  const run = await runCommand(args, { environment })
  expect(run.code, run.stderr).toBe(code)
  return run.stderr + run.stdout
}
