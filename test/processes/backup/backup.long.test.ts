import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { connect, type KeyMesh } from 'keymesh'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import { collect, readerOf } from '../../support/backup/fixture.ts'
import { type RunOptions, runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

interface Store {
  readonly kv: KeyMesh
  readonly environment: Readonly<Record<string, string>>
}

const sandbox = new NodeSandbox()
const cluster = sandbox.cluster({ partitions: 8 })
const file = (name: string): string => join(sandbox.directory, name)
let source: Store
let target: Store

beforeAll(async () => {
  const single = sandbox.start('single', ['--bootstrap', '--partitions', '2'])
  await Promise.all([cluster.start(), single.ready(READY_MS_MAX)])
  source = await storeAt(await Promise.all(cluster.nodes.map((node) => node.listening())))
  target = await storeAt([await single.listening()])
})
afterAll(async () => {
  await Promise.all([source?.kv.close(), target?.kv.close()])
  await sandbox[Symbol.asyncDispose]()
})

test('a restored cluster refuses the tokens and cursors of the old one', async () => {
  await source.kv.put('a/1', 'saved', { ttl: 3_600_000 })
  await keymesh(source, ['backup', file('a'), '--prefix', 'a/'])
  expect(statSync(file('a')).mode & 0o777).toBe(0o600)
  const { revision } = await source.kv.put('a/1', 'later')
  await using old = await source.kv.lock('a/lock', { ttl: 60_000 })
  const watch = source.kv.watch({ prefix: 'a/' })
  const from = (await watch.next()).value.cursor
  await watch.return?.()

  await keymesh(target, ['restore', '-'], 0, { stdin: readFileSync(file('a')) })
  const entry = await target.kv.getEntry('a/1')
  expect(entry?.value).toBe('saved')
  expect(entry?.expiresIn).toBeLessThan(3_600_000)
  expect(entry?.revision).toBeGreaterThan(revision + 2 ** 40)
  await using fresh = await target.kv.lock('a/lock', { ttl: 60_000 })
  expect(fresh.token).toBeGreaterThan(old.token)
  const stdin = `if a/lock lock ${old.token}\nput a/1 stale`
  await keymesh(target, ['txn'], 1, { stdin })
  await expect(target.kv.watch({ prefix: 'a/', from }).next()).rejects.toMatchObject({
    code: 'compacted'
  })
})

test('a chain is restored below a prefix, and deletes other keys only with consent', async () => {
  await source.kv.batch(['b/1', 'b/2'].map((put) => ({ put, value: 'first' })))
  await keymesh(source, ['backup', file('b0'), '--prefix', 'b/'])
  await source.kv.batch([{ delete: 'b/2' }, { put: 'b/3', value: 'second' }])
  expect(await keymesh(source, ['backup', '--since', file('b0'), file('b1')])).toContain(
    '1 changed key and 1 deletion since b0'
  )
  expect(await keymesh(source, ['backup', '--since', file('b1'), file('b0')], 2)).toContain(
    'cannot be overwritten'
  )
  renameSync(file('b0'), file('renamed'))
  const keys = ['copy/1', 'copy/2', 'copy/3', 'outside']
  await target.kv.batch(keys.map((put) => ({ put, value: 'own' })))
  const restore = ['restore', file('b1'), '--to-prefix', 'copy/']
  expect(await keymesh(target, [...restore, '--delete-others'], 2)).toContain('would delete 1 key')
  expect(await target.kv.getMany(keys)).toEqual(['own', 'own', 'own', 'own'])
  await keymesh(target, restore)
  expect(await target.kv.getMany(keys)).toEqual(['first', 'own', 'second', 'own'])
  await keymesh(target, [...restore, '--delete-others', '--yes'])
  expect(await target.kv.getMany(keys)).toEqual(['first', undefined, 'second', 'own'])

  rmSync(file('renamed'))
  expect(await keymesh(source, ['backup', 'verify', file('b1')], 1)).toContain(
    'b0, which is missing'
  )
  expect(await keymesh(source, ['backup', '--since', file('b1'), file('b2')])).toContain(
    'writing a full backup'
  )
  writeFileSync(file('cut'), readFileSync(file('b2')).subarray(0, -1))
  expect(await keymesh(target, ['restore', file('cut')], 2)).toContain('is truncated')
  expect(await target.kv.get('b/1')).toBeUndefined()
})

test('a schedule keeps the newest backups, and the backups of other clusters', async () => {
  const run = async (store: Store, count: number): Promise<string[]> => {
    const args = ['backup', '--every', '1s', '--keep', '2', '--json', file('hourly')]
    const child = spawnCommand(args, store)
    onTestFinished(() => void child.kill('SIGKILL'))
    let output = ''
    child.stdout?.on('data', (chunk) => {
      output += chunk
    })
    const saved = () => output.match(/keymesh-\w+\.\w+\.backup/g) ?? []
    await expect.poll(() => saved().length, { timeout: 60_000 }).toBeGreaterThanOrEqual(count)
    child.kill('SIGTERM')
    expect(await once(child, 'close')).toEqual([0, null])
    return saved().slice(-2)
  }
  const expected = [...(await run(source, 1)), ...(await run(target, 3))]
  expect(readdirSync(file('hourly')).sort()).toEqual(expected.sort())
})

test('totals are exact during transfers, also if a node dies during the backup', async () => {
  const { kv } = source
  // These incompressible values sort before the accounts and fill the pipe, so the backup waits.
  for (let i = 0; i < 64; i++) {
    const value = createHash('shake128', { outputLength: 200_000 }).update(`${i}`).digest('base64')
    await kv.put(`filler/${i}`, value)
  }
  let [isRunning, transfers] = [true, 0]
  const transfer = async (worker: number): Promise<void> => {
    for (; isRunning; transfers++) {
      await kv.batch([-3, 1, 2].map((by) => ({ increment: `money/${worker}/${by}`, by })))
    }
  }
  const load = Promise.all([0, 1, 2, 3].map(transfer))
  await expect.poll(() => transfers).toBeGreaterThan(0)
  for (let round = 0; round < 3; round++) {
    const child = spawnCommand(['backup', '-'], source)
    onTestFinished(() => void child.kill('SIGKILL'))
    const [closed, stdout] = [once(child, 'close'), child.stdout as NodeJS.ReadableStream]
    await once(stdout, 'readable')
    if (round === 1) await cluster.kill(0)
    await kv.put(`round/${round}`, 'after the moment')
    const records = await collect((await readerOf(await buffer(stdout))).records())
    expect(await closed).toEqual([0, null])
    const below = (prefix: string) => records.filter(({ key }) => utf8Text(key)?.startsWith(prefix))
    const balances = below('money/').map((one) => Number('value' in one && utf8Text(one.value)))
    expect(balances.reduce((sum, balance) => sum + balance)).toBe(0)
    expect([below('filler/').length, below('round/').length]).toEqual([64, round])
  }
  isRunning = false
  await load
})

async function storeAt(seeds: readonly string[]): Promise<Store> {
  const environment = { KEYMESH_SEED: seeds.join(), KEYMESH_TIMEOUT: '60s' }
  return { kv: await connect({ seeds, timeout: 60_000 }), environment }
}

/** Checks the exit code, and returns all output. */
async function keymesh(store: Store, args: string[], code = 0, options: RunOptions = {}) {
  const run = await runCommand(args, { ...store, ...options })
  expect(run.code, run.stderr).toBe(code)
  return run.stderr + run.stdout
}
