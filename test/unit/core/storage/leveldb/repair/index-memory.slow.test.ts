import fs from 'node:fs'
import path from 'node:path'
import { expect, test } from 'vitest'
import type { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { silentLogger } from '../../../../../../src/base/platform/logger.ts'
import type { StateStore } from '../../../../../../src/base/platform/state-store.ts'
import { sum } from '../../../../../../src/base/platform/sum.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { StoreNeedsRestart } from '../../../../../../src/core/storage/errors.ts'
import { isUncompressed } from '../../../../../../src/core/storage/leveldb/database/table-options.ts'
import {
  FRAGMENT_HEADER_BYTES,
  LOG_BLOCK_BYTES
} from '../../../../../../src/core/storage/leveldb/formats/file-formats.ts'
import { currentManifest } from '../../../../../../src/core/storage/leveldb/formats/file-names.ts'
import { compressedIndexBytes } from '../../../../../../src/core/storage/leveldb/formats/table-reader.ts'
import { openWithinIndexMemory } from '../../../../../../src/core/storage/leveldb/repair/index-memory.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../../../../src/node/lifecycle.ts'
import { temporaryDirectory } from '../../../../../support/storage/layouts.ts'

const MIB = 1024 * 1024
const LIMIT_BYTES = 4 * MIB
const BATCH_KEYS = 50
const VALUE = utf8('value')
const longKey = (i: number): Uint8Array => utf8(`${'folder/'.repeat(580)}${100_000 + i}`)

/** `oversizedBytesMax` is half of the memory for ordinary indexes. */
function open(directory: string, oversizedBytesMax = LIMIT_BYTES, diskLowBytes = 0) {
  const options = { migration: OLD_STORES, writeBufferBytes: MIB }
  const limits = { tableIndexBytes: 2 * oversizedBytesMax, openTablesMax: 1_000, diskLowBytes }
  return openWithinIndexMemory(directory, { ...limits, logger: silentLogger }, (openTablesMax) =>
    openVerifiedLevel(directory, { ...options, openTablesMax })
  )
}

/** Writes the keys from `from` up to `to`, and stops after a batch that reports a fault. */
async function fill(
  store: StateStore,
  from: number,
  to: number,
  { keyOf = longKey, value = VALUE } = {}
) {
  for (let next = from; next < to;) {
    const batch = Array.from({ length: BATCH_KEYS }, () => ({ key: keyOf(next++), value }))
    const fault = await new Promise<DiskFault | undefined>((done) => store.write(batch, done))
    if (fault !== undefined) return { fault, next }
  }
  return undefined
}

function indexBytes(directory: string): number {
  const tables = fs.readdirSync(directory).filter((name) => /^\d+\.ldb$/.test(name))
  return sum(tables.map((name) => compressedIndexBytes(path.join(directory, name))))
}

async function expectKeys(store: StateStore, count: number): Promise<void> {
  const keys = Array.from({ length: count }, (_, i) => i)
  expect(keys.filter((i) => store.get(longKey(i)) === undefined)).toEqual([])
  expect(store.verification?.verifyFiles()).toBeUndefined()
  await closeStore(store)
}

/** A store as a release without the limit wrote it. */
async function oversizedStore(): Promise<string> {
  const directory = temporaryDirectory()
  const store = await open(directory, Infinity)
  await fill(store, 0, 7_000)
  await closeStore(store)
  expect(indexBytes(directory)).toBeGreaterThan(3 * LIMIT_BYTES)
  return directory
}

test('long keys cost one restart, after which their indexes no longer grow', async () => {
  const directory = temporaryDirectory()
  const first = await open(directory)
  const { fault, next = 0 } = (await fill(first, 0, 7_000)) ?? {}
  await closeStore(first)
  expect(fault).toBeInstanceOf(StoreNeedsRestart)
  expect(fault?.isDamage).toBe(false)
  const second = await open(directory)
  expect(await fill(second, next, 10_000)).toBeUndefined()
  await expectKeys(second, 10_000)
  expect(indexBytes(directory)).toBeLessThan(1.2 * LIMIT_BYTES)
})

test('a store beyond the limit is brought within it before it opens', async () => {
  const directory = await oversizedStore()
  await expectKeys(await open(directory), 7_000)
  expect(indexBytes(directory)).toBeLessThan(1.2 * LIMIT_BYTES)
})

test('such a store opens unchanged if its disk has no room', async () => {
  const directory = await oversizedStore()
  await expectKeys(await open(directory, LIMIT_BYTES, Infinity), 7_000)
  expect(isUncompressed(directory)).toBe(true)
})

test('a flipped bit that hides the end of the manifest is corrected first', async () => {
  const directory = await oversizedStore()
  const file = path.join(directory, currentManifest(directory))
  const manifest = fs.readFileSync(file)
  const lengthAt = (at: number): number => manifest.readUint16LE(at + 4)
  let last = manifest.length - 1 - ((manifest.length - 1) % LOG_BLOCK_BYTES)
  while (last + 2 * FRAGMENT_HEADER_BYTES + lengthAt(last) <= manifest.length)
    last += FRAGMENT_HEADER_BYTES + lengthAt(last)
  // With its lowest zero bit set, the last fragment looks like one that a crash has cut short.
  manifest.writeUint16LE(lengthAt(last) | (lengthAt(last) + 1), last + 4)
  fs.writeFileSync(file, manifest)
  await expectKeys(await open(directory), 7_000)
  expect(indexBytes(directory)).toBeLessThan(1.2 * LIMIT_BYTES)
})

test('such a store opens whole after a crash between a manifest and its table', async () => {
  const directory = await oversizedStore()
  const renameSync = fs.renameSync
  fs.renameSync = (from, to) => {
    if (String(to).endsWith('.ldb')) throw Object.assign(new Error('crash'), { code: 'EIO' })
    renameSync(from, to)
  }
  const opening = open(directory).finally(() => Object.assign(fs, { renameSync }))
  await expect(opening).rejects.toThrow('crash')
  await expectKeys(await open(directory), 7_000)
})

test('compressible rows with ordinary keys stay compressed, and open fewer tables', async () => {
  const directory = temporaryDirectory()
  const limits = { tableIndexBytes: 256 * 1024, openTablesMax: 1_000, diskLowBytes: 0 }
  const counts: number[] = []
  const reopen = () =>
    openWithinIndexMemory(directory, { ...limits, logger: silentLogger }, (openTablesMax) => {
      counts.push(openTablesMax)
      const options = { migration: OLD_STORES, writeBufferBytes: MIB, openTablesMax }
      return openVerifiedLevel(directory, options)
    })
  const keyOf = (i: number): Uint8Array => utf8(`${'folder/'.repeat(8)}${100_000 + i}`)
  const json = utf8('{"status":"active","tags":["one","two"]},'.repeat(25))
  const first = await reopen()
  const { fault, next = 0 } = (await fill(first, 0, 40_000, { keyOf, value: json })) ?? {}
  await closeStore(first)
  expect(fault).toBeInstanceOf(StoreNeedsRestart)
  const second = await reopen()
  expect(await fill(second, next, next + 5_000, { keyOf, value: json })).toBeUndefined()
  await closeStore(second)
  expect([counts, isUncompressed(directory)]).toEqual([[1_000, 74], false])
})
