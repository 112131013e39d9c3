import { compareBytes } from '../../protocol/bytes.ts'
import { partitionOfGroup } from '../../protocol/ids.ts'
import type { KeyCount } from '../../protocol/inspection/api.ts'
import { spanOfPrefix } from '../../protocol/scan.ts'
import type { Replica } from '../../replication/replica.ts'
import { decodeRecord, withoutValue } from '../../state/keys.ts'
import { dataSpan, keyText, userKeyOf } from '../../state/row-keys.ts'
import { byKey, FirstItems } from '../ordering.ts'
import {
  type CountTask,
  type EntryRow,
  type FolderRow,
  type KeyText,
  keyBytes,
  type ListFilter,
  type Reports
} from '../queries.ts'
import { runTasks, type StoreReader } from './store-reader.ts'

const FIRST_ROWS = 16
const ROWS_MAX = 256
/** The smallest sample to extrapolate from. The store reports sizes with a granularity of 4 KiB. */
const SAMPLE_BYTES_MIN = 16 * 1024

interface Cursor {
  readonly replica: Replica
  readonly gte: Uint8Array
  readonly rows: number
}

const rowsBelow = (prefix: KeyText) => dataSpan(spanOfPrefix(keyBytes(prefix)))
const isLive = (stored: Uint8Array, now: number): boolean =>
  now < (decodeRecord(stored).expiresAt ?? Number.POSITIVE_INFINITY)

/**
 * Lists one page of keys and folders from several replicas. A folder of any size costs one seek per
 * partition. Once the page is full, further reads stop at the page's last key.
 */
export class Listing {
  readonly #reader: StoreReader
  readonly #filter: ListFilter
  readonly #rows: FirstItems<EntryRow | FolderRow>
  readonly #cursors: Cursor[]
  readonly #keys: number
  readonly #folderEnds = new Map<KeyText, Uint8Array>()
  #lt: Uint8Array

  constructor(reader: StoreReader, replicas: readonly Replica[], filter: ListFilter) {
    const { start, end, limit } = filter
    const [gte, lt] = dataSpan({
      start: keyBytes(start),
      end: end === '' ? undefined : keyBytes(end)
    })
    this.#reader = reader
    this.#filter = filter
    this.#rows = new FirstItems<EntryRow | FolderRow>(limit, byKey)
    this.#cursors = replicas.map((replica) => ({ replica, gte, rows: FIRST_ROWS }))
    this.#keys = replicas.reduce((sum, { state }) => sum + state.keyCount, 0)
    this.#lt = lt
  }

  run(done: (report: Reports['list']) => void): void {
    runTasks(
      this.#cursors,
      (cursor, finish) => this.#advance(cursor, finish),
      () => done({ rows: this.#rows.items, keys: this.#keys })
    )
  }

  #advance({ replica, gte, rows }: Cursor, finish: () => void): void {
    if (replica.state.keyCount === 0 || compareBytes(gte, this.#lt) >= 0) {
      finish()
      return
    }
    const now = replica.clock.peek()
    const skip = (rowKey: Uint8Array, stored: Uint8Array): Uint8Array | undefined => {
      const folder = this.#folderOf(keyText(userKeyOf(rowKey)))
      return folder !== undefined && isLive(stored, now) ? this.#endOf(folder) : undefined
    }
    this.#reader.read(replica, { range: { gte, lt: this.#lt, skip }, limit: rows }, (page) => {
      const live = page.entries.filter(([, stored]) => isLive(stored, now))
      for (const [rowKey, stored] of live)
        this.#add(replica, keyText(userKeyOf(rowKey)), stored, now)
      this.#narrow()
      if (page.next !== undefined) {
        const last = live.at(-1)
        const afterFolder = (last && skip(...last)) ?? page.next
        const next = compareBytes(afterFolder, page.next) > 0 ? afterFolder : page.next
        this.#cursors.push({ replica, gte: next, rows: Math.min(2 * rows, ROWS_MAX) })
      }
      finish()
    })
  }

  #add({ group }: Replica, key: KeyText, stored: Uint8Array, now: number): void {
    const folder = this.#folderOf(key)
    if (folder !== undefined) {
      const known = this.#rows.add({ key: folder, groups: [group] }) as FolderRow | undefined
      if (known !== undefined && known.groups.at(-1) !== group) known.groups.push(group)
      return
    }
    const { value, revision, expiresAt } = decodeRecord(stored)
    const expiry = expiresAt === undefined ? {} : { expiresIn: Math.ceil(expiresAt - now) }
    this.#rows.add({
      key,
      size: value.length,
      revision,
      ...expiry,
      partition: partitionOfGroup(group)
    })
  }

  /**
   * Once the page is full, makes later reads stop before its last row. That row only marks the
   * start of the next page, so its list of groups may be incomplete.
   */
  #narrow(): void {
    const { bound } = this.#rows
    if (bound !== undefined) this.#lt = rowsBelow(bound.key)[0]
  }

  #endOf(folder: KeyText): Uint8Array {
    const end = this.#folderEnds.get(folder) ?? rowsBelow(folder)[1]
    this.#folderEnds.set(folder, end)
    return end
  }

  #folderOf(key: KeyText): KeyText | undefined {
    const { prefix, delimiters } = this.#filter
    let end = Number.POSITIVE_INFINITY
    for (const delimiter of delimiters) {
      const at = key.indexOf(delimiter, prefix.length)
      if (at >= 0) end = Math.min(end, at + delimiter.length)
    }
    return end <= key.length ? key.slice(0, end) : undefined
  }
}

/**
 * Counts the keys under `prefix`. If there are more than `rowsMax`, estimates the total from the
 * disk space that the counted keys take.
 */
export function countKeys(
  reader: StoreReader,
  replica: Replica,
  { prefix, rowsMax }: CountTask,
  done: (count: KeyCount) => void
): void {
  const [gte, lt] = rowsBelow(prefix)
  const options = { range: { gte, lt }, limit: rowsMax, project: withoutValue }
  reader.read(replica, options, ({ entries, next }) => {
    const now = replica.clock.peek()
    const keys = entries.filter(([, stored]) => isLive(stored, now)).length
    if (next === undefined) {
      done({ keys, accuracy: 'exact' })
      return
    }
    reader.estimateBytes(replica, { gte, lt: next }, (countedBytes) => {
      reader.estimateBytes(replica, { gte, lt }, (bytes) => {
        const estimate = Math.min(replica.state.keyCount, (keys * bytes) / countedBytes)
        done(
          countedBytes < SAMPLE_BYTES_MIN
            ? { keys, accuracy: 'at-least' }
            : { keys: estimate, accuracy: 'estimate' }
        )
      })
    })
  })
}
