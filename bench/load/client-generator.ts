import type { ReadOptions } from 'keymesh'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { clientModule, openClient } from '../rig/keymesh.ts'
import { sales, zipfianPairs } from './busy-keys.ts'
import { putBoth, sell, swap } from './client-transactions.ts'
import { runClosedLoop, Timed } from './closed-loop.ts'
import {
  type BusyKeyLoad,
  filled,
  isBusyKeyLoad,
  isLockLoad,
  isTransaction,
  type Job,
  KEY_PREFIX,
  keysOf,
  type LockLoad,
  MIX_PERIOD,
  randomIndexes,
  type Settings,
  type TransactionLoad
} from './job.ts'
import { randomPairs } from './pairs.ts'

await loadHash()

// Load generator for the client library.

const settings = settingsOf<Settings>()
const { targets, valueBytes } = settings
const keys = keysOf(settings.keys)
const value = filled(valueBytes)
const EVENTUAL: ReadOptions = { consistency: 'eventual' }

const { KeyMeshError } = await clientModule(settings.client)
const kv = await openClient(targets, settings.client)
serve((job: Job) => runClosedLoop(job, callOf(job), codeOf))

function codeOf(error: unknown): string {
  if (error instanceof KeyMeshError) return error.code
  throw error
}

function lockOf(load: LockLoad): () => Promise<unknown> {
  const draw = randomIndexes(keys.length, 1)
  let releasedAt = performance.now()
  if (load === 'lock') {
    return async () => {
      const lock = await kv.lock(keys[draw()] ?? '')
      await lock.release()
      return true
    }
  }
  return async () => {
    const lock = await kv.lock('handover', { wait: 60_000 })
    const took = new Timed(performance.now() - releasedAt)
    releasedAt = performance.now()
    await lock.release()
    return took
  }
}

/** A function that makes the next call of this load. */
function callOf({ load, keys: pairKeys = keys.length }: Job): () => Promise<unknown> {
  if (isTransaction(load)) return transactionOf(load, pairKeys)
  if (isBusyKeyLoad(load)) return onBusyKeys(load)
  if (isLockLoad(load)) return lockOf(load)
  const draw = randomIndexes(keys.length, 1)
  const key = (): string => keys[draw()] ?? ''
  let made = 0
  switch (load) {
    case 'put':
      return () => kv.put(key(), value)
    case 'get':
      return () => kv.get(key())
    case 'eventual':
      return () => kv.get(key(), EVENTUAL)
    case 'mix':
      return () => (made++ % MIX_PERIOD === 0 ? kv.put(key(), value) : kv.get(key()))
  }
}

function transactionOf(load: TransactionLoad, pairKeys: number): () => Promise<unknown> {
  const pair = randomPairs(load, { ...settings, keys: pairKeys }, 1)
  return load === 'rmw' ? () => swap(kv, pair()) : () => putBoth(kv, pair(), value)
}

function onBusyKeys(load: BusyKeyLoad): () => Promise<unknown> {
  if (load === 'zipfian') {
    const pair = zipfianPairs(keys)
    return () => swap(kv, pair())
  }
  const sale = sales(load, { prefix: KEY_PREFIX, keys: keys.length })
  return () => sell(kv, sale(), value)
}
