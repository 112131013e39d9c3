import { existsSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Load } from '../load.ts'
import { type KillOrder, MOVE_STEPS } from './move-steps.ts'

// Three zones, of which zone a has two nodes. Replicas move between those two while clients are
// writing, and the zone is killed at one step of a move after the other.

const sandbox = new NodeSandbox()
const orderFile = join(sandbox.directory, 'kill-order')
const environment = {
  MEMBER_PROGRAM: new URL('./kill-at-step.ts', import.meta.url).href,
  KILL_ORDER: orderFile
}
const loads: Load[] = []
let seed: string
let urls: readonly [string, string]
let zone: readonly NodeProcess[]
/** The node ids in zone a. The tests drain them in turn. */
let ids: readonly string[]

const start = (name: string, args: readonly string[]): NodeProcess =>
  sandbox.start(name, ['--zone', name.charAt(0), ...args], environment)

async function cluster(...words: string[]): Promise<void> {
  const settings = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
  const { code, stderr } = await runCommand(['cluster', ...words], { environment: settings })
  expect({ code, stderr }).toMatchObject({ code: 0 })
}

beforeAll(async () => {
  const b = start('b', ['--bootstrap', '--expect', '4', '--partitions', '16'])
  seed = await b.listening()
  const c = start('c', ['--seed', seed])
  zone = ['a1', 'a2'].map((name) => start(name, ['--seed', seed]))
  urls = await Promise.all([b.ready(READY_MS_MAX), c.ready(READY_MS_MAX)])
  const addresses = await Promise.all(zone.map((node) => node.listening()))
  ids = addresses.map((address) => address.slice(address.lastIndexOf('/') + 1))
  // Every node then leads a log, and each drain consists of several moves.
  await cluster('set', 'logs', '16', '--wait')
})
afterAll(() => sandbox[Symbol.asyncDispose]())

const status = async () => (await (await fetch(`${urls[0]}/v1/cluster`)).json()) as ClusterStatus

/** The partitions that have no leader in zone a. */
const ledElsewhere = async (): Promise<readonly unknown[]> =>
  (await status()).partitions.filter(({ leader }) => !ids.includes(leader ?? ''))

/** The groups that have no leader in zone b or c. */
async function leaderless(): Promise<readonly unknown[]> {
  const { system, partitions } = await status()
  return [system, ...partitions].filter(({ leader }) => leader === null || ids.includes(leader))
}

test.each(MOVE_STEPS)('all partitions serve if a zone dies as a leader %s', async (step) => {
  const [drained = '', other = ''] = MOVE_STEPS.indexOf(step) % 2 === 0 ? ids : ids.toReversed()
  await cluster('undrain', other, '--wait')
  // Only a leader that is drained hands over, so it must lead until its replacement is a voter.
  const handsOver = step === 'hands over to a new voter'
  await cluster('set', 'leader-zones', handsOver ? 'a' : '', '--wait')
  if (handsOver) await expect.poll(ledElsewhere, { timeout: 60_000 }).toEqual([])
  const load = new Load(`step${loads.length}`, () => urls)
  loads.push(load)
  try {
    await load.waitForWrites(50)
    const order: KillOrder = { step, pids: zone.map(({ pid }) => pid) }
    writeFileSync(`${orderFile}.new`, JSON.stringify(order))
    renameSync(`${orderFile}.new`, orderFile)
    await cluster('drain', drained)
    await expect.poll(() => existsSync(orderFile), { timeout: 30_000 }).toBe(false)
    expect(await Promise.all(zone.map((node) => node.exited()))).toEqual(['SIGKILL', 'SIGKILL'])
    await expect.poll(leaderless, { timeout: 20_000 }).toEqual([])
    // These writes reach every partition.
    await load.waitForWrites(200)
  } finally {
    rmSync(orderFile, { force: true })
    await load.stop()
  }
  await load.expectAll([urls[1]])
  expect(await leaderless()).toEqual([])
  zone = ['a1', 'a2'].map((name) => start(name, ['--seed', seed]))
  await cluster('drain', drained, '--wait')
})

test('no acknowledged write is lost', async () => {
  for (const load of loads) await load.expectAll([urls[0]])
})
