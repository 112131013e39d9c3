import fs from 'node:fs'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { groupOfPartition } from '../../src/base/protocol/ids.ts'
import { partitionOf } from '../../src/base/protocol/partitioning.ts'
import { OLD_STORES } from '../../src/core/migration/stores/old-stores.ts'
import { encodeRecord } from '../../src/core/state/keys/keys.ts'
import { hashItem, MultisetHash } from '../../src/core/state/rows/multiset-hash.ts'
import { recordHash } from '../../src/core/state/rows/record-hash.ts'
import { dataKey, expiryKey, META_KEY } from '../../src/core/state/rows/row-keys.ts'
import { decodeMeta, encodeMeta } from '../../src/core/state/saved-state/meta.ts'
import { entryKeyOf, entryValueOf } from '../../src/core/storage/layout/index-keys.ts'
import { stateKey, statePrefix } from '../../src/core/storage/layout/store-keys.ts'
import { openVerifiedLevel } from '../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../src/node/lifecycle.ts'

// Writes keys directly into the stores of a stopped cluster, about 50 times faster than puts.

export interface KeySet {
  readonly count: number
  readonly partitions: number
  /** Unix ms. */
  readonly expiresAt?: number
}

type Level = ClassicLevel<Uint8Array, Uint8Array>

const VALUE_BYTES = 100
const BATCH_ROWS = 10_000
const NO_BYTES = new Uint8Array(0)

export const storedKey = (i: number): string => `stored/${1_000_000_000 + i}`

/**
 * Adds `storedKey(0)` and the following keys to the data directories, with values of 100 random
 * bytes. The cluster must be new, and each node must have a replica of every partition.
 */
export async function storeKeys(directories: readonly string[], keys: KeySet): Promise<void> {
  const [first = ''] = directories
  const template = `${first}-template`
  const level = await open(template)
  const metaKeys = new Map<string, { count: number; hash: MultisetHash }>()
  const nodes = await Promise.all(directories.map((data) => readRows(path.join(data, 'state'))))
  await writeIndex(level, keys)
  for (const [partition, numbers] of numbersByPartition(keys).entries()) {
    const prefix = statePrefix(groupOfPartition(partition), 0)
    const hash = await writePartition(level, prefix, numbers, keys.expiresAt)
    metaKeys.set(stateKey(prefix, META_KEY).join(), { count: numbers.length, hash })
  }
  await level.close()
  for (const [i, data] of directories.entries()) {
    const state = path.join(data, 'state')
    fs.rmSync(state, { recursive: true })
    copyStore(template, state)
    const writes = (nodes[i] ?? []).map(([key, value]) => {
      const added = metaKeys.get(key.join())
      if (added === undefined) return { key, value }
      const meta = decodeMeta(value)
      const totals = { keys: meta.keys + added.count, dataHash: meta.dataHash.plus(added.hash) }
      return { key, value: encodeMeta({ ...meta, ...totals, counter: meta.counter + 1 }) }
    })
    const store = await openVerifiedLevel(state, { migration: OLD_STORES })
    await new Promise<void>((resolve, reject) => {
      store.verification.confirm(reject)
      store.write(writes, (fault) => (fault === undefined ? resolve() : reject(fault)))
    })
    await closeStore(store)
  }
  fs.rmSync(template, { recursive: true })
}

async function open(directory: string): Promise<Level> {
  // Rows arrive in order, so each full write buffer becomes a table of the usual size for good.
  const options = { keyEncoding: 'view', valueEncoding: 'view', writeBufferSize: 2 ** 21 }
  const level: Level = new ClassicLevel(directory, options)
  await level.open()
  return level
}

async function readRows(directory: string): Promise<[Uint8Array, Uint8Array][]> {
  const level = await open(directory)
  const rows = await level.iterator().all()
  await level.close()
  return rows
}

function numbersByPartition({ count, partitions }: KeySet): number[][] {
  const numbers = Array.from({ length: partitions }, (): number[] => [])
  for (let i = 0; i < count; i++)
    numbers[partitionOf(Buffer.from(storedKey(i)), partitions)]?.push(i)
  return numbers
}

/** Scans trust the key index, which a new cluster has already marked as complete. */
async function writeIndex(level: Level, { count, partitions }: KeySet): Promise<void> {
  for (let from = 0; from < count; from += BATCH_ROWS) {
    const batch = level.batch()
    for (let i = from; i < Math.min(count, from + BATCH_ROWS); i++) {
      const key = Buffer.from(storedKey(i))
      const prefix = statePrefix(groupOfPartition(partitionOf(key, partitions)), 0)
      const entryKey = entryKeyOf(stateKey(prefix, dataKey(key)))
      batch.put(entryKey, entryValueOf(entryKey))
    }
    await batch.write()
  }
}

async function writePartition(
  level: Level,
  prefix: Uint8Array,
  numbers: readonly number[],
  expiresAt: number | undefined
): Promise<MultisetHash> {
  const hash = new MultisetHash()
  const random = crypto.getRandomValues(new Uint8Array(650 * VALUE_BYTES))
  for (let from = 0; from < numbers.length; from += BATCH_ROWS) {
    const batch = level.batch()
    for (const [i, number] of numbers.slice(from, from + BATCH_ROWS).entries()) {
      const key = Buffer.from(storedKey(number))
      const offset = (i * VALUE_BYTES) % random.length
      const plain = {
        value: random.subarray(offset, offset + VALUE_BYTES),
        revision: 1,
        created: 1
      }
      const rowKey = dataKey(key)
      const record = encodeRecord(rowKey, expiresAt === undefined ? plain : { ...plain, expiresAt })
      hash.add(recordHash(record))
      batch.put(stateKey(prefix, rowKey), record)
      if (expiresAt === undefined) continue
      const expiry = expiryKey(expiresAt, key)
      hash.add(hashItem(expiry, NO_BYTES, 0))
      batch.put(stateKey(prefix, expiry), NO_BYTES)
    }
    await batch.write()
  }
  return hash
}

/** Tables never change, so the copies share them. */
function copyStore(from: string, to: string): void {
  fs.mkdirSync(to)
  for (const name of fs.readdirSync(from)) {
    const copy = name.endsWith('.ldb') ? fs.linkSync : fs.copyFileSync
    copy(path.join(from, name), path.join(to, name))
  }
}
