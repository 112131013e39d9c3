import fs from 'node:fs'
import path from 'node:path'
import { DiskFault, type Done } from '../../../base/platform/disk.ts'
import { Semaphore } from '../../../base/platform/semaphore.ts'
import type { StateStore } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { inSlot } from '../../storage/disk/disk-waits.ts'
import { readManifest, type TableFile } from '../../storage/leveldb/formats/file-formats.ts'
import { currentManifest, fileName } from '../../storage/leveldb/formats/file-names.ts'
import { IntervalTree } from '../../storage/structures/interval-tree.ts'

/** A smaller table is not worth rewriting. */
const TABLE_BYTES_MIN = 256 * 1024

/**
 * Makes `compact` also rewrite the tables that the store has now. Those of older versions can hold
 * deleted rows that a snapshot kept alive, and LevelDB rewrites a table of the deepest level only
 * if a newer one overlaps it. So one key of each is first written again, unchanged.
 */
export function compactingOldTables(store: StateStore, directory: string): StateStore {
  const manifest = readManifest(fs.readFileSync(path.join(directory, currentManifest(directory))))
  const tables = new IntervalTree<TableFile>()
  for (const table of manifest.tables.values())
    if (table.bytes >= TABLE_BYTES_MIN) tables.add(table)
  const writer = new Semaphore(1)
  const inTurn = (write: (end: Done) => void, done: Done): void =>
    inSlot(writer, (leave) =>
      write((fault) => {
        leave()
        done(fault)
      })
    )
  const keysToRewrite = (first: Uint8Array, last: Uint8Array): Uint8Array[] =>
    [...tables.overlapping(first, last)]
      .filter(({ number }) => fs.existsSync(path.join(directory, fileName(number, 'ldb'))))
      .map(({ span }) => (compareBytes(span.start, first) < 0 ? first : span.start))
  const rewrite = (keys: readonly Uint8Array[], done: Done): void => {
    try {
      store.write(
        keys.map((key) => ({ key, value: store.get(key) })),
        done
      )
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      done(error)
    }
  }
  return {
    ...store,
    write: (batch, done) => inTurn((end) => store.write(batch, end), done),
    compact: (first, last, done) => {
      const keys = keysToRewrite(first, last)
      const compact: Done = (fault) => (fault ? done(fault) : store.compact(first, last, done))
      if (keys.length === 0) compact(undefined)
      else inTurn((end) => rewrite(keys, end), compact)
    }
  }
}
