import { deepStrictEqual } from 'node:assert'
import { ByteReader, ByteWriter, concatBytes, utf8 } from '../../src/base/protocol/bytes.ts'
import { decodeCommand, encodeCommand } from '../../src/base/protocol/command.ts'
import { decodeFrame, FRAME } from '../../src/base/protocol/frame.ts'
import { decodeReads, encodeReads } from '../../src/base/protocol/get-many.ts'
import { readChanges } from '../../src/base/protocol/history-block.ts'
import { HEX_ID } from '../../src/base/protocol/ids.ts'
import { DATA_CODEC, KEY } from '../../src/base/protocol/key-operation.ts'
import { decodeRecord } from '../../src/base/protocol/key-record.ts'
import {
  arrayOf,
  type FrameLayout,
  fields,
  frameOf,
  integer
} from '../../src/base/protocol/layout/head.ts'
import {
  boolean,
  bytes,
  type Layout,
  list,
  raw,
  rest,
  signed,
  varint
} from '../../src/base/protocol/layout/layout.ts'
import {
  flagsByte,
  ifBit,
  mark,
  struct,
  versionByte
} from '../../src/base/protocol/layout/struct.ts'
import { union, variant } from '../../src/base/protocol/layout/union.ts'
import { LOCK_CODECS, LOCK_NAME } from '../../src/base/protocol/lock.ts'
import { CONFIRM } from '../../src/base/protocol/node-messages.ts'
import { decodeRead, encodeRead } from '../../src/base/protocol/read.ts'
import { RESULT } from '../../src/base/protocol/result.ts'
import { KEY_SPAN, SCAN_PAGE } from '../../src/base/protocol/scan.ts'
import { TRANSACT_CODEC } from '../../src/base/protocol/transaction.ts'
import {
  decodeWatchQuery,
  decodeWatchResponse,
  encodeWatchQuery,
  encodeWatchResponse
} from '../../src/base/protocol/watch.ts'
import { writeKey } from '../../src/core/state/history/blocks.ts'
import { repeated, type Section, timed } from './measure.ts'

// Compares the codecs that are written by hand with layouts for the same bytes. The layouts omit
// rare fields and most checks, so complete ones would be slower still.

const ITEMS_MAX = 1_000
const OPTIONS = struct(flagsByte(), { ifRevision: ifBit(1, varint), ttlMs: ifBit(2, varint) })
const WRITES = { put: variant(1, OPTIONS, { key: KEY, value: bytes() }) }
const CHECK = union('type', { revision: variant(1, { key: KEY, revision: varint }) }, String)
const WORK = struct({
  checks: list(ITEMS_MAX, CHECK),
  writes: list(ITEMS_MAX, union('type', WRITES, String))
})
const PART = struct({ group: varint, knownApplied: varint }, WORK)
const OPERATIONS = {
  ...WRITES,
  delete: variant(2, OPTIONS, { key: KEY }),
  increment: variant(3, OPTIONS, { key: KEY, by: signed }),
  transact: variant(9, { unused: boolean, parts: list(ITEMS_MAX, PART) }),
  release: variant(18, LOCK_NAME, { token: varint })
}
const WRITTEN = { written: variant(1, { revision: varint }) }
const VOTE = struct({
  group: varint,
  applied: varint,
  results: list(ITEMS_MAX, union('type', WRITTEN, String))
})
const RESULTS = {
  ...WRITTEN,
  counted: variant(4, { value: signed, revision: varint }),
  transacted: variant(12, { votes: list(ITEMS_MAX, VOTE) }),
  granted: variant(17, { token: varint, ttlMs: varint })
}
const READ = struct(flagsByte(), { record: ifBit(1, struct({ revision: varint, value: rest })) })
const READS = list(ITEMS_MAX, struct({ group: varint, applied: varint, read: bytes() }))
const ENTRY = struct({ key: KEY }, flagsByte(), {
  isLeased: ifBit(4, mark),
  revision: varint,
  value: bytes()
})
const PAGE = struct(flagsByte(), { entries: list(ITEMS_MAX, ENTRY) })
const VERSION_1 = versionByte(1, String)
const COMMAND = struct(VERSION_1, {
  session: HEX_ID,
  seq: varint,
  ackedUpTo: varint,
  knownApplied: varint,
  operation: union('type', WRITES, String)
})
const RECORD = struct({ hash: raw(8) }, VERSION_1, {
  revision: varint,
  created: varint,
  value: rest
})
const RECORDED = struct({ stampRise: varint, stampLag: varint }, flagsByte(), {
  position: varint,
  ordinal: varint,
  revision: varint,
  rowKey: bytes(),
  record: ifBit(2, bytes())
})
const POLL = struct(VERSION_1, {
  span: KEY_SPAN,
  bytesMax: varint,
  holdMs: varint,
  positions: list(ITEMS_MAX, struct({ group: varint, after: varint }))
})
const CHANGE = struct({ position: varint, ordinal: varint }, flagsByte(), {
  key: KEY,
  revision: varint,
  value: ifBit(2, bytes())
})
const CHANGES = struct({ group: varint }, flagsByte(), {
  upTo: varint,
  applied: varint,
  changes: list(ITEMS_MAX, CHANGE)
})
const WATCH_RESPONSE = struct(VERSION_1, { pages: list(ITEMS_MAX, CHANGES) })
const CONFIRM_GROUP = fields({ group: integer, from: integer, to: integer, term: integer })
const CONFIRMATION = frameOf(
  FRAME.confirm,
  fields({ nonce: integer, round: integer, groups: arrayOf(ITEMS_MAX, CONFIRM_GROUP) })
)

type Codec<T> = Pick<Layout<T>, 'encode' | 'decode'>

const framed = <T>({ encode, decode }: FrameLayout<T>): Codec<T> => ({
  encode: (value) => concatBytes(encode(value)),
  decode: (frame) => decode(decodeFrame(frame).head)
})

/** Returns the works to time: encoding by hand and by the layout, then decoding. */
function compared<T>(
  name: string,
  byHand: { encode(value: T): Uint8Array; decode(input: Uint8Array): unknown },
  derived: { encode(value: never): Uint8Array; decode(input: Uint8Array): unknown },
  value: T
) {
  const encoded = byHand.encode(value).slice()
  deepStrictEqual(derived.encode(value as never), encoded)
  const works = [
    () => byHand.encode(value),
    () => derived.encode(value as never),
    () => byHand.decode(encoded),
    () => derived.decode(encoded)
  ]
  return { name, works }
}

const [key, value, revision] = [utf8('bench/012345'), new Uint8Array(100), 123_456]
const put = { type: 'put', key, value } as const
const written = { type: 'written', revision } as const
const [operation, result] = [union('type', OPERATIONS, String), union('type', RESULTS, String)]

function reads() {
  const read = {
    encode: ({ record }: ReturnType<typeof decodeRead>) => encodeRead(record, 0),
    decode: decodeRead
  }
  const many = { encode: encodeReads, decode: (body: Uint8Array) => decodeReads(body, 10) }
  const records = Array(10).fill({ group: 1, applied: revision, read: value })
  const entries = Array.from({ length: 100 }, () => ({ key, revision, value }))
  const groups = [1, 2, 3].map((group) => ({ group, from: 1, to: 2, term: 3 }))
  const round = { nonce: revision, round: revision, groups }
  return [
    compared('the reply to a get', read, READ, { record: { revision, value } }),
    compared('the reply to a get of 10 keys', many, READS, records),
    compared('a page of 100 keys', SCAN_PAGE, PAGE, { entries, next: undefined }),
    compared('a confirmation of 3 logs', framed(CONFIRM), framed(CONFIRMATION), round)
  ]
}

function writes() {
  const work = { checks: [{ type: 'revision', key, revision }], writes: [put] } as const
  const parts = [1, 2].map((group) => ({ group, knownApplied: revision, ...work }))
  const votes = [1, 2].map((group) => ({ group, applied: revision, results: [written] }))
  const granted = { type: 'granted', token: revision, ttlMs: 10_000 } as const
  const release = { type: 'release', key, isInternal: false, token: revision } as const
  const transact = { type: 'transact', unused: false, parts } as const
  const sent = { session: 'a'.repeat(32), seq: revision, ackedUpTo: 1, knownApplied: revision }
  const codecs = { ...LOCK_CODECS, transact: TRANSACT_CODEC }
  const byHand = union('type', codecs, String)
  return [
    compared('put', DATA_CODEC, operation, put),
    compared('its result', RESULT, result, written),
    compared('its command', { encode: encodeCommand, decode: decodeCommand }, COMMAND, {
      ...sent,
      operation: put
    }),
    compared('delete', DATA_CODEC, operation, { type: 'delete', key }),
    compared('increment', DATA_CODEC, operation, { type: 'increment', key, by: 1 }),
    compared('its result', RESULT, result, { type: 'counted', value: 1, revision }),
    compared('the grant of a lock', RESULT, result, granted),
    compared('release', byHand, operation, release),
    compared('a transaction of 2 parts', byHand, operation, transact),
    compared('its result', RESULT, result, { type: 'transacted', votes })
  ]
}

function watches() {
  const positions = Array.from({ length: 100 }, (_, group) => ({ group, after: revision }))
  const query = { span: { start: key, end: undefined }, bytesMax: 65_536, holdMs: 2_000, positions }
  const changes = positions.map(({ group: ordinal }) => ({
    position: revision,
    ordinal,
    key,
    revision,
    value,
    expired: false
  }))
  const page = { group: 1, verdict: 'ok', upTo: revision, applied: revision, changes } as const
  const poll = { encode: encodeWatchQuery, decode: decodeWatchQuery }
  const response = {
    encode: () => encodeWatchResponse([page], 16_384),
    decode: decodeWatchResponse
  }
  return [
    compared('a poll of 100 partitions', poll, POLL, query),
    compared('100 watched changes', response, WATCH_RESPONSE, { pages: [page] })
  ]
}

function stored() {
  const record = { hash: new Uint8Array(8), revision, created: revision, value }
  const recordByHand = {
    encode: () =>
      new ByteWriter(128)
        .raw(record.hash)
        .u8(1)
        .varint(revision)
        .varint(revision)
        .raw(value)
        .finish(),
    decode: decodeRecord
  }
  const change = { position: revision, revision, rowKey: key, record: value, expired: false }
  const recorded = { stampRise: 1, stampLag: 0, ordinal: 0, previous: undefined, wasFlushed: false }
  const changeByHand = {
    encode() {
      const writer = new ByteWriter(160).varint(recorded.stampRise).varint(recorded.stampLag)
      writeKey(writer, change, recorded)
      return writer.finish()
    },
    decode: (input: Uint8Array) => readChanges(new ByteReader(input), 0)
  }
  return [
    compared('the record of a key, without hashing', recordByHand, RECORD, record),
    compared('a change in the history', changeByHand, RECORDED, { ...change, ...recorded })
  ]
}

export function layoutSections(seconds: number): Section[] {
  const all = [...reads(), ...writes(), ...watches(), ...stored()]
  // As in a node, the shared code of the layouts has seen many formats before it is optimized.
  for (let i = 0; i < 1_000; i++) for (const { works } of all) for (const work of works) work()
  const rows = all.map(({ name, works }) => {
    const times = timed(
      name,
      works.map((work) => repeated(name, work)),
      seconds / works.length
    )
    return { name, values: times.rows.map(({ values }) => values[0] ?? 0) }
  })
  const columns = ['encode by hand', 'by a layout', 'decode by hand', 'by a layout']
  return [{ title: 'Codecs by hand and layouts: CPU ns, median', columns, rows }]
}
