import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { equalBytes } from '../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../src/base/protocol/ids.ts'
import { META_KEY } from '../../src/core/state/rows/row-keys.ts'
import { openFiles } from '../../src/core/storage/disk/files.ts'
import { isReference } from '../../src/core/storage/layout/reference.ts'
import {
  GROUP_POINTER,
  pointerKey,
  prefixRange,
  statePrefix,
  subKeyOf
} from '../../src/core/storage/layout/store-keys.ts'
import { readValue } from '../../src/core/storage/values/value-files.ts'
import { Anomaly } from './model.ts'

type Level = ClassicLevel<Uint8Array, Uint8Array>
type Row = readonly [key: Uint8Array, value: Uint8Array]

export function openStore(data: string): Level {
  const options = { keyEncoding: 'view', valueEncoding: 'view', createIfMissing: false }
  return new ClassicLevel(join(data, 'state'), options)
}

/**
 * Compares the replicas of each partition byte by byte, directly in the files of stopped
 * nodes. `placement` has the data directories of each partition. Returns the number of rows.
 */
export async function compareReplicas(placement: readonly (readonly string[])[]): Promise<number> {
  const stores = new Map<string, Level>()
  for (const data of new Set(placement.flat())) stores.set(data, openStore(data))
  try {
    let count = 0
    for (const [partition, directories] of placement.entries()) {
      const replicas = directories.map((data) => rowsOf(stores.get(data) as Level, partition))
      for (; ; count++) {
        const rows = await Promise.all(replicas.map(async (one) => (await one.next()).value))
        if (rows.every((row) => row === undefined)) break
        if (rows.every((row) => isEqual(row, rows[0]))) continue
        const lines = rows.map((row, i) => `${directories[i]}: ${show(row)}`)
        throw new Anomaly(`the replicas of partition ${partition} differ:\n  ${lines.join('\n  ')}`)
      }
    }
    return count
  } finally {
    await Promise.all([...stores.values()].map((store) => store.close()))
  }
}

/** Omits the meta row, whose applied index changes with each election while the nodes stop. */
async function* rowsOf(store: Level, partition: number): AsyncGenerator<Row, undefined> {
  const group = groupOfPartition(partition)
  const stored = await store.get(pointerKey(group))
  const pointer = stored && GROUP_POINTER.decode(stored)
  if (pointer?.live === false) throw new Anomaly(`${store.location} lacks partition ${partition}`)
  const range = prefixRange(statePrefix(group, pointer?.generation ?? 0))
  const values = openFiles(store.location)
  let hasMeta = false
  for await (const [key, row] of store.iterator(range)) {
    const value = isReference(row) ? readValue(values, key, row) : row
    if (equalBytes(subKeyOf(key), META_KEY)) hasMeta = true
    else yield [subKeyOf(key), value]
  }
  values.close()
  if (!hasMeta) throw new Anomaly(`${store.location} has no meta row of partition ${partition}`)
}

function isEqual(a: Row | undefined, b: Row | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return Buffer.compare(a[0], b[0]) === 0 && Buffer.compare(a[1], b[1]) === 0
}

function show(row: Row | undefined): string {
  if (row === undefined) return 'no further row'
  const [key, value] = [Buffer.from(row[0]), Buffer.from(row[1])]
  const start = value.subarray(0, 24).toString('hex')
  return `the row ${JSON.stringify(key.toString('latin1'))} has ${value.length} bytes: ${start}`
}
