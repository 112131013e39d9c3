import type { ClassicLevel, Iterator, IteratorOptions } from 'classic-level'
import { errorCode } from '../../../../base/platform/errors.ts'
import {
  isLastPage,
  type KeyRange,
  type KeysQuery,
  type KeyTexts,
  PAGE_BYTES
} from '../../../../base/platform/state-store.ts'
import { compareBytes, toPlainBytes } from '../../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../../base/protocol/encoding/slab.ts'
import { keyOfText, keyText } from '../../structures/key-text.ts'
import { withoutMarker } from './empty-values.ts'

export type Level = ClassicLevel<Uint8Array, Uint8Array>
type LevelIterator<Field = Uint8Array> = Iterator<unknown, Field, Field>
export type Entry = readonly [key: Uint8Array, value: Uint8Array]
/** The keys that an iterator has passed without a seek, including both bounds. */
export type Stretch = readonly [first: Uint8Array, last: Uint8Array]

/** The result of a lookup. `value` is undefined if the key is absent. */
export interface FoundRow {
  readonly value: Uint8Array | undefined
}

/** Is told of each read before its result is used. All methods throw DiskFault. */
export interface ReadChecks {
  /**
   * Reads `key` from verified blocks, if the tables have the write-ahead logs up to `lastLog`.
   * Returns undefined if LevelDB must be asked.
   */
  findRow(key: Uint8Array, lastLog: number): FoundRow | undefined
  verifyGet(key: Uint8Array, isFound: boolean): void
  /** Gets the ascending stretches of an iterator. */
  verifyRead(stretches: readonly Stretch[], isReverse?: boolean): void
}

/** The methods with which classic-level implements an iterator of abstract-level. */
interface NativeIterator {
  _nextv(size: number): Promise<[key: string, value: string][]>
  _seek(key: string): void
}

/** The rows that a page of up to 1,024 fetches in one turn of the event loop. */
const ROWS_PER_TURN = 128
const KEYS_PER_TURN = 1_024
const TURNS_PER_PAGE_MAX = 8
/** How many rows to read after a seek. If the second one is skipped, the iterator seeks again. */
const PROBE_ROWS = 2
const READ_AHEAD_ROWS = 16
/** A read that stops at its limit of bytes does not check LevelDB's status. */
const UNLIMITED_BYTES = 2 ** 31
/**
 * After a page above this size, the iterator is made to free its native copy of the last read. Even
 * a closed iterator keeps that copy until a full garbage collection, and native memory does not
 * trigger one.
 */
const RETAINED_BYTES_MAX = 16 * 1024

export async function readVerifiedPage(
  level: Level,
  range: KeyRange,
  limit: number,
  checks: ReadChecks | undefined
): Promise<Entry[]> {
  const { gte, lt, reverse, skip } = range
  const stretches: Stretch[] = []
  let first = gte
  const recordSkip: KeyRange['skip'] = (key, value) => {
    const next = skip?.(key, value)
    if (next !== undefined) stretches.push([first, key])
    first = next ?? first
    return next
  }
  const page = await readPage(level, skip ? { ...range, skip: recordSkip } : range, limit)
  const reached = isLastPage(page, limit) ? undefined : page.at(-1)?.[0]
  const last: Stretch = reverse ? [reached ?? gte, lt] : [first, reached ?? lt]
  if (compareBytes(...last) <= 0) stretches.push(last)
  // A damaged key can lie outside the range.
  checks?.verifyRead(stretches.length > 0 ? stretches : [[gte, lt]], reverse)
  return page
}

/** Reads keys as `StateStore.listKeys` defines them. */
export async function readVerifiedKeys(
  level: Level,
  query: KeysQuery,
  checks: ReadChecks | undefined
): Promise<KeyTexts> {
  const { gte, lt } = query
  const ascii = isAscii(gte) && isAscii(lt) && (await readKeys(level, query, textOptions(query)))
  const isExact = ascii && !ascii.texts.some((text) => NOT_ASCII.test(text))
  const list = isExact ? ascii : await readKeys(level, query, { gte, lt })
  checks?.verifyRead([[gte, list.next ?? lt]])
  return list
}

async function readKeys<Field extends Uint8Array | string>(
  level: Level,
  { countMax, bytesMax }: KeysQuery,
  range: IteratorOptions<Field, Field>
): Promise<KeyTexts> {
  const options = { ...range, values: false, valueEncoding: 'utf8', highWaterMarkBytes: bytesMax }
  let isLast = false
  const read = async (iterator: LevelIterator<Field>, keys: Field[]): Promise<number> => {
    let bytes = 0
    while (!isLast && keys.length < countMax && bytes <= bytesMax) {
      const rows = await iterator.nextv(Math.min(KEYS_PER_TURN, countMax - keys.length))
      for (const { 0: key } of rows) {
        keys.push(key)
        bytes += key.length
      }
      isLast = rows.length === 0
    }
    return bytes
  }
  const keys = await iterate<Field, Field>(level, options, (key) => key, read)
  const texts = keys.map((key) => (typeof key === 'string' ? key : keyText(key)))
  return { texts, next: isLast ? undefined : keyOfText(`${texts.at(-1)}\0`) }
}

/**
 * Reads a range of one key. Without a limit, the iterator reaches its end and checks its status.
 */
export async function readRow(level: Level, { gte, lt }: KeyRange): Promise<Entry[]> {
  const iterator = level.values({ gte, lt })
  try {
    // `all` would reserve native memory for 1,000 rows, which only a full collection frees.
    const [value] = await iterator.nextv(2)
    if (value === undefined) return []
    // A large value has ended the first read. Otherwise this one returns at once.
    await iterator.nextv(1)
    return [[gte, withoutMarker(toPlainBytes(value))]]
  } finally {
    await iterator.close()
  }
}

/** Unlike that of node:buffer, it is safe for short arrays; see base/platform/crc32.ts. */
const isAscii = (key: Uint8Array): boolean => key.every((byte) => byte < 0x80)
const NOT_ASCII = /\P{ASCII}/u

/** Makes classic-level return strings. The bounds must be ASCII. */
function textOptions({ gte, lt, reverse = false }: KeyRange): IteratorOptions<string, string> {
  return { gte: keyText(gte), lt: keyText(lt), reverse, keyEncoding: 'utf8', valueEncoding: 'utf8' }
}

/** Reads a page as `StateView.page` defines it. */
export async function readPage(level: Level, range: KeyRange, limit: number): Promise<Entry[]> {
  const { gte, lt, reverse = false, skip } = range
  const mayBeAscii = range.isAscii && isAscii(gte) && isAscii(lt)
  const ascii = mayBeAscii && (await readAscii(level, range, limit))
  if (ascii) return ascii
  return await iterate<Uint8Array, Entry>(
    level,
    { gte, lt, reverse },
    ([key]) => key,
    (iterator, entries) =>
      skip === undefined
        ? readRows(iterator, limit, entries, toPlainBytes)
        : readSkipping(iterator, limit, entries, { skip, lt })
  )
}

/**
 * classic-level allocates a buffer for each key and each value, which costs several times as much
 * as a string. Returns undefined if a byte is not ASCII, because decoding may have replaced it.
 */
async function readAscii(
  level: Level,
  range: KeyRange,
  limit: number
): Promise<Entry[] | undefined> {
  let allBits = 0
  const toBytes = (text: string): Uint8Array => {
    const bytes = transientSlab.allocate(text.length)
    let bits = 0
    for (let i = 0; i < text.length; i++) {
      bytes[i] = text.charCodeAt(i)
      bits |= text.charCodeAt(i)
    }
    allBits |= bits
    return bytes
  }
  const options = textOptions(range)
  const page =
    limit <= ROWS_PER_TURN
      ? await readAtOnce(level, { ...options, limit }, toBytes)
      : await iterate<string, Entry>(
          level,
          options,
          ([key]) => keyText(key),
          (iterator, entries) => readRows(iterator, limit, entries, toBytes)
        )
  return allBits < 0x80 ? page : undefined
}

/** Reads a short page in one job of the thread pool. */
async function readAtOnce(
  level: Level,
  options: IteratorOptions<string, string> & { readonly limit: number },
  toBytes: (text: string) => Uint8Array
): Promise<Entry[]> {
  const iterator = level.iterator({ ...options, highWaterMarkBytes: UNLIMITED_BYTES })
  try {
    const entries: Entry[] = []
    Object.assign(iterator, { _nextv: readToEnd })
    addRows(entries, 0, await iterator.nextv(options.limit), toBytes)
    return entries
  } finally {
    await iterator.close()
  }
}

/**
 * A read that asks for more rows than the limit of its iterator reaches the end, and so needs no
 * `checkStatus`. Only `_nextv` allows that. It must run within `nextv`, for which a closing
 * database waits; otherwise the process would abort.
 */
async function readToEnd(this: NativeIterator, limit: number): Promise<[string, string][]> {
  const read = (Object.getPrototypeOf(this) as NativeIterator)._nextv.bind(this)
  const rows = await read(limit + 1)
  if (rows.reduce((sum, row) => sum + row[0].length + row[1].length, 0) > RETAINED_BYTES_MAX) {
    this._seek(rows[0]?.[0] as string)
    await read(1)
  }
  return rows
}

/** Opens an iterator for `read`, which fills `entries` and resolves to their size in bytes. */
async function iterate<Field, Row>(
  level: Level,
  options: IteratorOptions<Field, Field>,
  keyOf: (row: Row) => Field,
  read: (iterator: LevelIterator<Field>, entries: Row[]) => Promise<number>
): Promise<Row[]> {
  const { signal } = new AbortController()
  const iterator = level.iterator<Field, Field>({
    highWaterMarkBytes: PAGE_BYTES,
    ...options,
    signal
  })
  try {
    const entries: Row[] = []
    const bytes = await read(iterator, entries)
    const last = entries.at(-1)
    if (last === undefined) return entries
    // After a seek, even an iterator that had ended performs the next read, which frees the copy.
    if (bytes > RETAINED_BYTES_MAX) iterator.seek(keyOf(last))
    await checkStatus(iterator, signal)
    return entries
  } finally {
    await iterator.close()
  }
}

/**
 * Ends the iterator, and throws if it has passed over a table or block that it could not read. Its
 * rows may then be incomplete or outdated. classic-level checks LevelDB's status only in a read
 * that reaches the end of the range or is aborted.
 */
async function checkStatus<Field>(
  iterator: LevelIterator<Field>,
  signal: AbortSignal
): Promise<void> {
  // The event aborts the native iterator. With `signal.aborted` set, `nextv` would not call it.
  signal.dispatchEvent(new Event('abort'))
  try {
    await iterator.nextv(1)
  } catch (error) {
    if (errorCode(error) !== 'LEVEL_ABORTED') throw error
  }
}

/** Reads up to `limit` rows into `entries`, and resolves to their size in bytes. */
async function readRows<Field extends Uint8Array | string>(
  iterator: LevelIterator<Field>,
  limit: number,
  entries: Entry[],
  toBytes: (field: Field) => Uint8Array
): Promise<number> {
  const rowsPerTurn = Math.max(ROWS_PER_TURN, Math.ceil(limit / TURNS_PER_PAGE_MAX))
  let bytes = 0
  while (entries.length < limit && bytes < PAGE_BYTES) {
    const rows = await iterator.nextv(Math.min(rowsPerTurn, limit - entries.length))
    if (rows.length === 0) break
    bytes = addRows(entries, bytes, rows, toBytes)
  }
  return bytes
}

/** Adds `rows` until `entries` fill a page, and returns their new size. */
function addRows<Field extends Uint8Array | string>(
  entries: Entry[],
  bytesBefore: number,
  rows: readonly (readonly [Field, Field])[],
  toBytes: (field: Field) => Uint8Array
): number {
  let bytes = bytesBefore
  for (const [key, value] of rows) {
    if (bytes >= PAGE_BYTES) break
    const entry = [toBytes(key), withoutMarker(toBytes(value))] as const
    entries.push(entry)
    bytes += key.length + entry[1].length
  }
  return bytes
}

/**
 * Like `readRows`, but omits the rows that `skip` excludes. Seeks ahead only if the last row of a
 * read was skipped.
 */
async function readSkipping(
  iterator: LevelIterator,
  limit: number,
  entries: Entry[],
  { skip, lt }: { readonly skip: NonNullable<KeyRange['skip']>; readonly lt: Uint8Array }
): Promise<number> {
  let bytes = 0
  let next: Uint8Array | undefined
  for (let count = PROBE_ROWS; entries.length < limit && bytes < PAGE_BYTES;) {
    const rows = await iterator.nextv(Math.min(count, limit - entries.length))
    if (rows.length === 0) break
    let isSkipping = false
    for (const [key, value] of rows) {
      isSkipping = next !== undefined && compareBytes(key, next) < 0
      if (isSkipping) continue
      const entry = [toPlainBytes(key), withoutMarker(toPlainBytes(value))] as const
      entries.push(entry)
      bytes += key.length + entry[1].length
      next = skip(...entry)
    }
    count = isSkipping ? PROBE_ROWS : READ_AHEAD_ROWS
    if (!isSkipping || next === undefined) continue
    // A seek beyond the range would step over the tombstones at the end of the store.
    if (compareBytes(next, lt) >= 0) break
    iterator.seek(next)
  }
  return bytes
}
