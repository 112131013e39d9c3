import assert from 'node:assert/strict'
import { type KeyMesh, KeyMeshError } from '../../../src/client/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'

// Programs with a well-known bug, each with its correction. All use the default timeout and TTL.

type Program = (simulation: Simulation) => Promise<void>

const ROUNDS = 10

/** Runs `step`, and returns false if it fails as a call may under faults. */
async function succeeds(step: () => Promise<unknown>): Promise<boolean> {
  try {
    await step()
    return true
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    const isLockLost = error.code === 'fenced' || error.code === 'lock_lost'
    if (error.retryable || error.outcome === 'unknown' || isLockLost) return false
    throw error
  }
}

async function finalValue(kv: KeyMesh, key: string): Promise<number> {
  return (await kv.get<number>(key)) ?? 0
}

function countUnderLock(isFenced: boolean): Program {
  return async ({ clients, cluster }) => {
    let acknowledged = 0
    const addOne = async (kv: KeyMesh): Promise<void> => {
      const lock = await kv.lock('job', { wait: 60_000 })
      await succeeds(async () => {
        const count = (await kv.get<number>('count')) ?? 0
        await kv.runtime.sleep(300)
        await kv.put('count', count + 1, isFenced ? { fence: lock } : {})
        acknowledged++
      })
      await lock.release()
    }
    await Promise.all(
      clients.map(async (kv) => {
        for (let i = 0; i < ROUNDS; i++) await succeeds(() => addOne(kv))
      })
    )
    await cluster.heal()
    assert.ok((await finalValue(clients[0], 'count')) >= acknowledged, 'an update was lost')
  }
}

type Transfer = (kv: KeyMesh) => Promise<unknown>

const inTwoWrites: Transfer = async (kv) => {
  await kv.increment('from', -1)
  await kv.increment('to', 1)
}

const inOneBatch: Transfer = (kv) =>
  kv.batch([
    { increment: 'from', by: -1 },
    { increment: 'to', by: 1 }
  ])

function transfers(transfer: Transfer): Program {
  return async ({ clients: [reader], cluster }) => {
    const main = async (kv: KeyMesh): Promise<void> => {
      for (let i = 0; i < ROUNDS; i++) await succeeds(() => transfer(kv))
    }
    await Promise.all([cluster.spawn(main), cluster.spawn(main)])
    await cluster.heal()
    // A transfer with an unknown outcome may still commit, so both keys are read at once.
    const total = await reader.transaction(
      async (tx) => ((await tx.get<number>('from')) ?? 0) + ((await tx.get<number>('to')) ?? 0)
    )
    assert.equal(total, 0, 'money was lost')
  }
}

type Deposit = (kv: KeyMesh, id: string) => Promise<unknown>

const blindly: Deposit = (kv) => kv.increment('balance')

const withReceipt: Deposit = (kv, id) =>
  kv.transaction(
    async (tx) => {
      if ((await tx.get(id)) !== undefined) return
      tx.put(id, true)
      tx.increment('balance')
    },
    // As short as that of the blind retry, so that faults force retries here too.
    { timeout: 5_000 }
  )

function retriedDeposits(deposit: Deposit): Program {
  return async ({ clients, cluster }) => {
    await Promise.all(
      clients.map(async (kv, client) => {
        for (let i = 0; i < ROUNDS; i++) {
          while (!(await succeeds(() => deposit(kv, `receipt:${client}:${i}`))));
        }
      })
    )
    await cluster.heal()
    const balance = await finalValue(clients[0], 'balance')
    assert.equal(balance, clients.length * ROUNDS, 'a deposit was repeated or lost')
  }
}

export const TEXTBOOK = [
  { bug: 'a lock without a fence', wrong: countUnderLock(false), correct: countUnderLock(true) },
  {
    bug: 'a transfer in two writes',
    wrong: transfers(inTwoWrites),
    correct: transfers(inOneBatch)
  },
  { bug: 'a blind retry', wrong: retriedDeposits(blindly), correct: retriedDeposits(withReceipt) }
] as const
