import fs from 'node:fs'
import { ClassicLevel, type Iterator } from 'classic-level'
import { DiskFault, diskDamage } from '../platform/disk.ts'
import { errorCode, errorMessage, isError } from '../platform/errors.ts'
import {
  type KeyRange,
  PAGE_BYTES,
  type StateStore,
  type StateView,
  type StateWrite
} from '../platform/state-store.ts'
import { compareBytes } from '../protocol/bytes.ts'
import { syncDirectoryNow } from './directory-sync.ts'
import { REPLACE_NODE, StoreLocked, StoreUnsupported } from './errors.ts'
import { spaceUnder } from './files.ts'

type Level = ClassicLevel<Uint8Array, Uint8Array>
type LevelIterator = Iterator<Level, Uint8Array, Uint8Array>
type Entry = readonly [key: Uint8Array, value: Uint8Array]
/** Wraps a callback so that it is not called after the store is closed. */
type CallbackFilter = <Args extends unknown[]>(
  done: (...args: Args) => void
) => (...args: Args) => void

/** Adding a write to a batch takes about 1 µs; large batches yield to the event loop. */
const WRITES_PER_TURN = 500
/** The most rows that a range read fetches in one turn of the event loop. */
const ROWS_PER_TURN = 128
/** How many rows to read after a seek. If the second one is skipped, the iterator seeks again. */
const PROBE_ROWS = 2
const READ_AHEAD_ROWS = 16
/**
 * After reading a page above this size, the iterator rereads one row to shrink its native copy of
 * the last read. Even a closed iterator keeps that copy until a full garbage collection, and native
 * memory does not trigger one.
 */
const RETAINED_BYTES_MAX = 16 * 1024
/**
 * I/O errors that indicate damage: a truncated file, or a corrupt reference to another file. The
 * message ends with a slash if the referenced file name was overwritten with zeros.
 */
const DAMAGE_IO_ERROR =
  /^IO error: .*(: (No such file or directory|Invalid argument|Is a directory|Not a directory)|\/)$/
const WRITE_BUFFER_BYTES = 16 * 1024 * 1024

export interface LevelOptions {
  /** LevelDB's memtable size. Default 16 MiB, which holds several flushes of 2 MiB. */
  readonly writeBufferBytes?: number
}

/**
 * Opens or creates the state store. Throws StoreLocked if it is already open, StoreUnsupported if
 * the file system is unsuitable, and DiskFault for any other failure.
 */
export async function openLevel(
  directory: string,
  { writeBufferBytes = WRITE_BUFFER_BYTES }: LevelOptions = {}
): Promise<StateStore> {
  const level: Level = new ClassicLevel<Uint8Array, Uint8Array>(directory, {
    keyEncoding: 'view',
    valueEncoding: 'view',
    writeBufferSize: writeBufferBytes
  })
  try {
    await level.open()
  } catch (error) {
    throw toOpenError(directory, error)
  }
  let isClosed = false
  const unlessClosed: CallbackFilter = (done) => {
    return (...args) => {
      if (!isClosed) done(...args)
    }
  }
  return {
    get: (key) => {
      try {
        const value = level.getSync(key)
        return value === undefined ? undefined : toUint8Array(value)
      } catch (cause) {
        throw toDiskFault('read the state store', cause)
      }
    },
    view: () => openView(level, unlessClosed),
    write: (batch, done) => write(level, batch, unlessClosed(done)),
    compact: (first, last, done) => {
      settle(level.compactRange(first, last), 'compact the state store', unlessClosed(done))
    },
    estimateBytes: (range, done) => estimateBytes(level, range, unlessClosed(done)),
    space: () => spaceUnder(directory),
    close: (done) => {
      isClosed = true
      settle(level.close(), 'close the state store', (failed) => {
        if (failed !== undefined) throw failed
        done()
      })
    }
  }
}

function estimateBytes(
  level: Level,
  { gte, lt }: KeyRange,
  done: (fault: DiskFault | undefined, bytes: number) => void
): void {
  level.approximateSize(gte, lt).then(
    (bytes) => done(undefined, bytes),
    (error: unknown) => done(toDiskFault('read the state store', error), 0)
  )
}

function toOpenError(directory: string, error: unknown): Error {
  const cause = isError(error) ? error.cause : undefined
  if (isError(cause) && errorCode(cause) === 'LEVEL_LOCKED') {
    return new StoreLocked(`${directory} is in use by ${lockHolder(cause)}`, { cause })
  }
  // Except on Windows, LevelDB must sync its directory. Check whether that is why it failed.
  if (process.platform !== 'win32' && fs.existsSync(directory) && !syncDirectoryNow(directory)) {
    const reason = 'its file system cannot sync directories, which LevelDB needs'
    return new StoreUnsupported(`cannot open ${directory}: ${reason}`, { cause })
  }
  return toDiskFault(`open ${directory}`, cause ?? error)
}

function lockHolder({ message }: Error): string {
  const isOwn = message.includes('already held by process')
  return isOwn ? 'another node of this process' : 'another process'
}

/** Views a Buffer as a plain Uint8Array, so that `slice` copies. `Buffer.slice` does not. */
function toUint8Array(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

function toDiskFault(action: string, cause: unknown): DiskFault {
  const reason = errorMessage(cause)
  const message = `cannot ${action}: ${reason}`
  if (!isDamage(cause)) return new DiskFault(message, { cause })
  return diskDamage(`${message}. ${REPLACE_NODE}`, { cause })
}

function isDamage(cause: unknown): boolean {
  if (!(isError(cause) && 'code' in cause)) return false
  return cause.code === 'LEVEL_CORRUPTION' || DAMAGE_IO_ERROR.test(cause.message)
}

/** Passes the result of `work` to `done`. If `done` throws, the rejection is left unhandled. */
function settle(
  work: Promise<void>,
  action: string,
  done: (fault: DiskFault | undefined) => void
): void {
  work.then(
    () => done(undefined),
    (error: unknown) => done(toDiskFault(action, error))
  )
}

/**
 * Writes a synced batch: after a power failure, an unsynced LevelDB may not even hold a prefix of
 * its writes. A long batch is written as a chained batch, which takes less main-thread time per
 * write. A short one is passed as an array, because its values may be large and only a garbage
 * collection frees a chained batch.
 */
function write(
  level: Level,
  batch: readonly StateWrite[],
  done: (fault: DiskFault | undefined) => void
): void {
  if (batch.length <= WRITES_PER_TURN) {
    const operations = batch.map(({ key, value }) =>
      value === undefined ? { type: 'del' as const, key } : { type: 'put' as const, key, value }
    )
    settle(level.batch(operations, { sync: true }), 'write to the state store', done)
    return
  }
  const chain = level.batch()
  const add = (from: number): void => {
    const to = Math.min(from + WRITES_PER_TURN, batch.length)
    try {
      for (let i = from; i < to; i++) {
        const { key, value } = batch[i] as StateWrite
        if (value === undefined) chain.del(key)
        else chain.put(key, value)
      }
    } catch (cause) {
      done(toDiskFault('write to the state store', cause))
      return
    }
    if (to < batch.length) setImmediate(add, to)
    else settle(chain.write({ sync: true }), 'write to the state store', done)
  }
  add(0)
}

function openView(level: Level, unlessClosed: CallbackFilter): StateView {
  const snapshot = level.snapshot()
  return {
    page: ({ gte, lt, reverse = false, skip }: KeyRange, limit, done) => {
      const report = unlessClosed(done)
      const bounds = { gte, lt, reverse }
      const iterator = level.iterator({ ...bounds, snapshot, highWaterMarkBytes: PAGE_BYTES })
      const entries: Entry[] = []
      const reading = readPage(iterator, limit, entries, skip).finally(() => iterator.close())
      settle(reading, 'read the state store', (failed) => report(failed, entries))
    },
    release: () => {
      // `close` waits for reads in progress and is idempotent.
      settle(snapshot.close(), 'release a view of the state store', (failed) => {
        if (failed !== undefined) throw failed
      })
    }
  }
}

async function readPage(
  iterator: LevelIterator,
  limit: number,
  entries: Entry[],
  skip: KeyRange['skip']
): Promise<void> {
  const bytes = await (skip === undefined
    ? readRows(iterator, limit, entries)
    : readSkipping(iterator, limit, entries, skip))
  const last = entries.at(-1)
  if (last === undefined || bytes <= RETAINED_BYTES_MAX) return
  iterator.seek(last[0])
  await iterator.nextv(1)
}

/** Reads up to `limit` rows into `entries`, and resolves to their size in bytes. */
async function readRows(iterator: LevelIterator, limit: number, entries: Entry[]): Promise<number> {
  let bytes = 0
  while (entries.length < limit && bytes < PAGE_BYTES) {
    const rows = await iterator.nextv(Math.min(ROWS_PER_TURN, limit - entries.length))
    if (rows.length === 0) break
    for (const [key, value] of rows) {
      if (bytes >= PAGE_BYTES) break
      entries.push([toUint8Array(key), toUint8Array(value)])
      bytes += key.length + value.length
    }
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
  skip: NonNullable<KeyRange['skip']>
): Promise<number> {
  let bytes = 0
  let next: Uint8Array | undefined
  for (let count = PROBE_ROWS; entries.length < limit && bytes < PAGE_BYTES; ) {
    const rows = await iterator.nextv(Math.min(count, limit - entries.length))
    if (rows.length === 0) break
    let isSkipping = false
    for (const [key, value] of rows) {
      isSkipping = next !== undefined && compareBytes(key, next) < 0
      if (isSkipping) continue
      const entry = [toUint8Array(key), toUint8Array(value)] as const
      entries.push(entry)
      bytes += key.length + value.length
      next = skip(...entry)
    }
    count = isSkipping ? PROBE_ROWS : READ_AHEAD_ROWS
    if (isSkipping && next !== undefined) iterator.seek(next)
  }
  return bytes
}
