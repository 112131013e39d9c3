import * as fc from 'fast-check'
import { compareBytes, concatBytes, utf8 } from '../../src/base/protocol/bytes.ts'
import type { StateEntry } from '../../src/base/protocol/links/node-messages.ts'
import { encodeConfiguration } from '../../src/core/raft/codec.ts'
import { hashItem, MultisetHash } from '../../src/core/state/rows/multiset-hash.ts'
import { recordHash } from '../../src/core/state/rows/record-hash.ts'
import { META_KEY } from '../../src/core/state/rows/row-keys.ts'
import { encodeMeta, type Meta } from '../../src/core/state/saved-state/meta.ts'
import { Runner } from '../support/state/fixture.ts'
import { byteCorruption, edgeInteger } from './corruption.ts'

const KEY = 'k'.charCodeAt(0)
const SESSION = 's'.charCodeAt(0)

/** Returns all records of a small state except the meta record. */
function validRecords(): readonly StateEntry[] {
  const runner = new Runner()
  for (const key of ['a', 'b', 'c']) runner.put(key, key.repeat(9))
  runner.put('d', 'brief', { ttlMs: 5 })
  const idempotency = {
    key: Uint8Array.of(1, 2),
    digest: new Uint8Array(32),
    notAfter: runner.time
  }
  runner.run({ type: 'claim', idempotency })
  const work = {
    checks: [{ type: 'exists', key: Uint8Array.of(1), exists: false }],
    writes: [
      { type: 'put', key: utf8('a'), value: utf8('other') },
      { type: 'put', key: utf8('b'), value: utf8('brief'), ttlMs: 5 },
      { type: 'delete', key: utf8('c') }
    ]
  } as const
  runner.run({ type: 'create', others: [2, 3], work })
  const writes = [{ type: 'increment', key: utf8('n'), by: 1 }] as const
  runner.run({ type: 'prepare', anchor: 2, anchorKnownApplied: 7, work: { checks: [], writes } })
  const lock = { isInternal: false, key: utf8('lock') }
  const how = { shared: true, wait: true, ttlMs: 1_000, owner: 'somebody' }
  for (const shared of [true, true, false]) runner.run({ type: 'acquire', ...lock, ...how, shared })
  const check = { type: 'lock', ...lock, token: runner.machine.counter - 1 } as const
  runner.run({
    type: 'prepare',
    anchor: 2,
    anchorKnownApplied: 8,
    work: { checks: [check], writes: [] }
  })
  runner.machine.prepareFlush()
  return [...runner.table.records.values()].filter(([key]) => compareBytes(key, META_KEY) !== 0)
}

/** Recomputes the hashes of possibly corrupt `entries` and adds a matching meta record. */
function withValidHashes(entries: readonly StateEntry[], more: Partial<Meta>): StateEntry[] {
  const data = new MultisetHash()
  const sessions = new MultisetHash()
  const counts = { keys: 0, sessions: 0 }
  const rehashed = entries.map(([key, value]): StateEntry => {
    if (key[0] === SESSION) {
      counts.sessions++
      sessions.add(hashItem(key, value, 0))
      return [key, value]
    }
    if (key[0] !== KEY || value.length <= 8) {
      data.add(hashItem(key, value, 0))
      return [key, value]
    }
    counts.keys++
    const [a, b] = hashItem(key, value, 8)
    const seal = new Uint8Array(8)
    new DataView(seal.buffer).setInt32(0, a)
    new DataView(seal.buffer).setInt32(4, b)
    const record = concatBytes([seal, value.slice(8)])
    data.add(recordHash(record))
    return [key, record]
  })
  const meta = encodeMeta({
    index: 1_000,
    term: 1,
    counter: 9,
    time: 1_700_000_000_000,
    configurationIndex: 1,
    configuration: encodeConfiguration({ members: [{ replica: 1, node: 'node1', voter: true }] }),
    ...counts,
    minKnownApplied: 0,
    dataHash: data,
    sessionHash: sessions,
    ...more
  })
  return [...rehashed, [META_KEY, meta] as const]
}

const forgedMeta: fc.Arbitrary<Partial<Meta>> = fc.record(
  {
    index: edgeInteger,
    term: edgeInteger,
    counter: edgeInteger,
    minKnownApplied: edgeInteger,
    time: edgeInteger,
    configurationIndex: edgeInteger,
    configuration: fc.uint8Array({ maxLength: 12 })
  },
  { requiredKeys: [] }
)

/**
 * A state with valid hashes in which records may be missing, duplicated or undecodable, as a faulty
 * leader or one of another version might send it.
 */
export const forgedState: fc.Arbitrary<readonly StateEntry[]> = fc
  .record({
    changes: fc.array(fc.tuple(fc.nat(), byteCorruption, byteCorruption, fc.nat(5)), {
      maxLength: 2
    }),
    meta: fc.oneof(fc.constant({}), forgedMeta)
  })
  .map(({ changes, meta }) => {
    const records = [...validRecords()]
    for (const [at, changeKey, changeValue, how] of changes) {
      const i = at % records.length
      const [key, value] = records[i] as StateEntry
      if (how === 0) records.splice(i, 1)
      else if (how === 1) records.push([key, value])
      else if (how === 2)
        records[i] = [concatBytes([key.slice(0, 1), changeKey(key.slice(1))]), value]
      else records[i] = [key, changeValue(value)]
    }
    return withValidHashes(records, meta).sort((a, b) => compareBytes(a[0], b[0]))
  })
