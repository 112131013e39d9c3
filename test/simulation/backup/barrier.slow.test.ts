import { expect, test } from 'vitest'
import { BARRIER_LEASE_MS } from '../../../src/base/protocol/backup/barrier.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import type { CallOf, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'
import { BANK, Bank } from '../../support/backup/bank-fixture.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  PARTITIONS,
  runProgram
} from '../../support/simulation/program.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { momentOf, restoreToMoment } from './moment-fixture.ts'

// Goal: a restore to a moment loses no part of a concurrent transaction, and blocks no writer for
// long once it is interrupted.

type Mutation = CallOf<'mutate'>['operation']

const SHAPE = { ...ONE_NODE, history: FULL_HISTORY }
const NEVER = new Promise<never>(() => {})

function scenario(name: string, run: (kv: KeyMesh, s: Simulation) => Promise<void>) {
  test(name, async () => {
    const options = { seed: 1, nodes: 1, partitions: 2, history: HOUR_MS, timeout: 30_000 }
    await simulate(options, (s) => run(s.clients[0], s))
  })
}

function mutate(kv: KeyMesh, group: number, operation: Mutation, barrier?: string) {
  const { context } = internalsOf(kv, 'mutate()')
  return toPromise<CallOutcome<'mutate'>>(undefined, (done) =>
    context.call({ kind: 'mutate', group, operation }, { timeoutMs: 5_000, barrier }, done)
  )
}

/** Returns a moment in which `a/1` and `a/2` were 1. They are 2 now. */
async function spoil(kv: KeyMesh) {
  const setBoth = (value: number) => kv.batch(['a/1', 'a/2'].map((put) => ({ put, value })))
  await setBoth(1)
  const at = await momentOf(kv)
  await setBoth(2)
  return { at, prefix: 'a/' }
}

test.each(LOG_COUNTS)('the total of a busy bank survives, in %i logs', async (logs) => {
  await runProgram('bank', { ...SHAPE, logs }, async ({ clients: [kv, tellers], runtime }) => {
    const bank = new Bank(12)
    await bank.setAll(kv)
    const at = await momentOf(kv)
    for (let round = 0; round < scaled(1, 3); round++) {
      await kv.put(`${BANK}0`, 1_000_000)
      bank.start(tellers, 4, 2)
      await runtime.sleep(20)
      await restoreToMoment(kv, { at, prefix: BANK })
      const { transfers } = bank
      while (bank.transfers < transfers + 4) await runtime.sleep(5)
      await bank.stop()
      expect(await bank.totalIn(kv)).toBe(bank.total)
    }
  })
})

test('a barrier is raised only once prepared transactions have written', async () => {
  await runProgram('prepared', { ...SHAPE, logs: PARTITIONS }, async (program) => {
    const [kv, other] = program.clients
    // The pause of a backup in the last partition keeps the transaction prepared in the second.
    const keys = [keyIn(0, 'b/'), keyIn(1, 'a/'), keyIn(2, 'b/')]
    const ref = { id: 'b'.repeat(32), prefix: utf8('') }
    await mutate(kv, 3, { type: 'backup', step: 'begin', ...ref, pauseMs: 500 })
    const transaction = other.batch(keys.map((put) => ({ put, value: 1 })))
    await program.runtime.sleep(100)
    expect(await kv.getMany(keys.slice(1, 2))).toEqual([undefined])
    await mutate(kv, 2, { type: 'barrier', step: 'raise', id: ref.id, prefixes: [utf8('a/')] })
    expect(await kv.getMany(keys)).toEqual([1, 1, 1])
    await transaction
  })
})

test.each(LOG_COUNTS)(
  'only its holder passes a barrier, until it ends, in %i logs',
  async (logs) => {
    await runProgram('holder', { ...SHAPE, logs }, async ({ clients: [kv, other], runtime }) => {
      // The transaction is decided in a partition without the barrier.
      const [outside, inside] = [keyIn(0, 'b/'), keyIn(1, 'a/')]
      const barrier = { type: 'barrier', id: 'b'.repeat(32), prefixes: [utf8('a/')] } as const
      const put = { type: 'put', key: utf8(inside), value: utf8('1') } as const
      await mutate(kv, 2, { ...barrier, step: 'raise' })
      const transaction = other.batch([outside, inside].map((key) => ({ put: key, value: 2 })))
      await runtime.sleep(500)
      await mutate(kv, 2, put, barrier.id)
      expect(await kv.getMany([outside, inside])).toEqual([undefined, 1])
      await mutate(kv, 2, { ...barrier, step: 'lower' })
      await transaction
      const late = await mutate(kv, 2, put, barrier.id).catch((error: Error) => error.message)
      expect(JSON.stringify(late)).toContain('the write barrier has ended')
      expect(await kv.getMany([outside, inside])).toEqual([2, 2])
    })
  }
)

scenario('writers of the selection wait, and nobody else does', async (kv, { clients, sleep }) => {
  const [, other] = clients
  const finished: string[] = []
  const calls: Promise<unknown>[] = []
  const beforeWrites = async (): Promise<void> => {
    const copy = other.transaction(async (tx) => tx.put('copy', await tx.get('a/1')))
    const started = { put: other.put('a/2', 3), copy, get: other.get('a/1'), b: other.put('b', 3) }
    for (const [name, call] of Object.entries(started))
      calls.push(call.then(() => finished.push(name)))
    // The lease is renewed.
    await sleep(1.5 * BARRIER_LEASE_MS)
    expect(finished.sort()).toEqual(['b', 'get'])
  }
  await restoreToMoment(kv, { ...(await spoil(kv)), beforeWrites })
  await Promise.all(calls)
  expect(await kv.getMany(['a/1', 'a/2', 'copy'])).toEqual([1, 3, 1])
})

scenario(
  'a killed restore blocks writers only for its lease, and can be repeated',
  async (kv, s) => {
    const options = await spoil(kv)
    const kill = async (): Promise<void> => {
      const doomed = await s.cluster.connect()
      await new Promise<void>((resolve) => {
        const beforeWrites = (): Promise<never> => {
          s.cluster.killClient(doomed)
          resolve()
          return NEVER
        }
        void restoreToMoment(doomed, { ...options, beforeWrites })
      })
    }
    await kill()
    const killedAt = s.monotonic()
    await kv.put('a/1', 3)
    expect(s.monotonic() - killedAt).toBeGreaterThan(BARRIER_LEASE_MS / 2)
    expect(s.monotonic() - killedAt).toBeLessThan(BARRIER_LEASE_MS + 500)
    await kill()
    await restoreToMoment(kv, options)
    expect(await kv.getMany(['a/1', 'a/2'])).toEqual([1, 1])
  }
)

scenario('a paused restore goes on only if nobody has written meanwhile', async (kv, s) => {
  const [, other] = s.clients
  const pause = (work: () => Promise<unknown>) => async (): Promise<void> => {
    s.cluster.pauseClient(kv, 2 * BARRIER_LEASE_MS)
    await work()
  }
  await restoreToMoment(kv, { ...(await spoil(kv)), beforeWrites: pause(() => other.put('b', 1)) })
  expect(await kv.getMany(['a/1', 'a/2'])).toEqual([1, 1])
  const write = () => other.batch(['a/1', 'a/2'].map((put) => ({ put, value: 3 })))
  const restore = restoreToMoment(kv, { ...(await spoil(kv)), beforeWrites: pause(write) })
  await expect(restore).rejects.toThrow(/other programs wrote/)
  expect(await kv.getMany(['a/1', 'a/2'])).toEqual([3, 3])
})

scenario('of two restores of the same keys, one is refused', async (kv, { clients }) => {
  const options = await spoil(kv)
  const beforeWrites = async (): Promise<void> => {
    const second = restoreToMoment(clients[1], { ...options, prefix: 'a' })
    expect(await errorOf(second)).toMatchObject({ code: 'conflict' })
  }
  await restoreToMoment(kv, { ...options, beforeWrites })
})
