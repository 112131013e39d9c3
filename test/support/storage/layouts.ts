import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { onTestFinished } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { StateStore } from '../../../src/base/platform/state-store.ts'
import { concatBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import { keyHash } from '../../../src/core/storage/leveldb/formats/bloom-filter.ts'
import { Manifest, tableFile } from '../../../src/core/storage/leveldb/formats/file-formats.ts'
import { fileName } from '../../../src/core/storage/leveldb/formats/file-names.ts'
import {
  encodeBlock,
  encodeManifest,
  encodeTable,
  type TableEntry
} from '../../../src/core/storage/leveldb/formats/file-writers.ts'

/** A key and its sequence number, which is negative for a deletion. */
export type Version = readonly [key: string, sequence: number]
/** The tables of each level. */
export type Layout = Readonly<Record<number, readonly (readonly Version[])[]>>

const ENTRIES_PER_BLOCK = 2

export function temporaryDirectory(): string {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-split-'))
  onTestFinished(() => fs.rmSync(directory, { recursive: true }))
  return directory
}

export const valueAt = (sequence: number): Uint8Array | undefined =>
  sequence < 0 ? undefined : seededRandom(`value ${sequence}`).bytes(700)

function entryOf([key, sequence]: Version): TableEntry {
  const suffix = Buffer.alloc(8)
  suffix.writeUInt32LE(Math.abs(sequence) * 256 + (sequence < 0 ? 0 : 1))
  return [concatBytes([utf8(key), suffix]), valueAt(sequence) ?? new Uint8Array(0)]
}

/** Writes a LevelDB directory. The tables are numbered from 10 on, in the order of the layout. */
export function storeWith(layout: Layout): string {
  const directory = temporaryDirectory()
  const manifest = Object.assign(new Manifest(), {
    logNumber: 3,
    nextFileNumber: 10,
    lastSequence: 1e6
  })
  for (const [level, tables] of Object.entries(layout)) {
    for (const versions of tables) {
      const entries = versions.map(entryOf)
      const contents = tableOf(entries)
      const number = manifest.nextFileNumber++
      const [[smallest], [largest]] = [entries[0], entries.at(-1)] as [TableEntry, TableEntry]
      const table = { number, level: Number(level), bytes: contents.length, smallest, largest }
      manifest.tables.set(number, tableFile(table))
      fs.writeFileSync(path.join(directory, fileName(number, 'ldb')), contents)
    }
  }
  fs.writeFileSync(path.join(directory, fileName(3, 'log')), '')
  fs.writeFileSync(path.join(directory, 'MANIFEST-000002'), encodeManifest(manifest))
  fs.writeFileSync(path.join(directory, 'CURRENT'), 'MANIFEST-000002\n')
  return directory
}

function tableOf(entries: readonly TableEntry[]): Uint8Array {
  const blocks = Array.from({ length: Math.ceil(entries.length / ENTRIES_PER_BLOCK) }, (_, i) =>
    entries.slice(i * ENTRIES_PER_BLOCK, (i + 1) * ENTRIES_PER_BLOCK)
  )
  return encodeTable(
    blocks.map((block) => ({
      stored: encodeBlock(block),
      separator: (block.at(-1) as TableEntry)[0],
      hashes: block.map(([key]) => keyHash(key.subarray(0, -8)))
    }))
  )
}

/** The keys for which `get` does not return the version with the highest sequence number. */
export function wrongKeys(store: StateStore, layout: Layout): string[] {
  const versions = Object.values(layout).flat(2)
  const newest = new Map(versions.toSorted((a, b) => Math.abs(a[1]) - Math.abs(b[1])))
  const isWrong = ([key, sequence]: Version): boolean =>
    store.get(utf8(key))?.join() !== valueAt(sequence)?.join()
  return [...newest].filter(isWrong).map(([key]) => key)
}

export const compact = (store: StateStore, first: string, last: string): Promise<unknown> =>
  new Promise((done) => store.compact(utf8(first), utf8(last), done))

export function fail(fault: Error): never {
  throw fault
}
