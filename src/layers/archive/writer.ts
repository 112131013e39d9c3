import { errorMessage } from '../../base/platform/errors.ts'
import { COUNTER_MS, isAheadOfDate } from '../../base/protocol/backup/successor-counter.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { clockOffsetOf, dateOfMoment } from '../../base/protocol/history/dates.ts'
import { type Stamp, timeOfStamp } from '../../base/protocol/history/stamp.ts'
import { type ClusterId, hex } from '../../base/protocol/ids.ts'
import { QUICK_RETRY_MS } from '../../base/protocol/timing.ts'
import { hasCode, isTemporary } from '../../client/calls/promises.ts'
import { backOff } from '../../client/routing/calls/retry.ts'
import { type BackupSummary, createBackup, usersIn } from '../backup-files/create.ts'
import { type ArchiveLink, writeBackupFile } from '../backup-files/file-format.ts'
import { InvalidBackup, orDamage, usersOf } from '../backup-files/file-reader.ts'
import {
  ALL_KEYS,
  type Cluster,
  clocksOf,
  cutOfAll,
  fullMapOf,
  mapOf,
  presentOf,
  recordedPresentOf,
  refusal,
  sleep
} from '../moments/cluster.ts'
import { checkNoRollback, RolledBack, type Seen } from '../moments/rollback.ts'
import { highestCounter, readRole } from '../moments/seals.ts'
import { SourceWasIncomplete } from '../moments/step-reader.ts'
import { requireWhole } from '../moments/whole-moment.ts'
import { type Archive, ORIGIN } from './archive.ts'
import { BATCH_MS, type StepBatch, stepBatches } from './step-batches.ts'
import { stepsOf } from './step-blocks.ts'
import { isStoreFailure } from './store.ts'

/*
 * An archive is a continuous backup in a directory or bucket. It has a chain of files with the
 * changes between two moments of the cluster, and full backups of some moments on that chain. A
 * restore loads a full backup, and applies the changes up to the wanted moment (restore.ts).
 *
 * A link of the chain is one of:
 * - changes: all steps after the previous link, as read from the cluster's history.
 * - a gap: those steps could not be read (see GapCause). The moments within it cannot be restored,
 *   and later ones only once the full backup of its end exists. The chain begins with a gap.
 *
 * Each link also names the moment of the latest full backup that is due. Separate loops append
 * links, write that backup, delete old files, look for lost ones, and read the users and the
 * counter, so that none of these waits for another.
 *
 * Invariants:
 * 1. A file appears complete or not at all, and never changes.
 * 2. A link is named after the stamp at which its predecessor ends, and is created only if that
 *    name is free. So any number of writers build one chain, and one that loses continues from its
 *    end.
 * 3. Retention deletes a full backup before the changes that follow it, so an interruption leaves
 *    no backup without its changes.
 *
 * The store thus needs only conditional creation: there is no lock, and no index file that could be
 * lost or outdated. A writer finds its position by listing the files. test/model/archive.ts checks
 * the rules.
 */

/**
 * The history no longer had the changes, the cluster has lost some that the archive has, or it was
 * an incomplete standby.
 */
export type GapCause = 'history' | 'rollback' | 'incomplete'

export type ArchiveEvent =
  | ({
      readonly type: 'full'
      readonly name: string
      readonly size: number
      readonly hasUsers: boolean
    } & BackupSummary)
  | { readonly type: 'saving'; readonly keys: number; readonly total: number }
  /** The moment can be restored. */
  | { readonly type: 'archived'; readonly stamp: Stamp }
  | { readonly type: 'gap'; readonly after: Stamp; readonly stamp: Stamp; readonly cause: GapCause }
  /** The newest moment needed this file, so a full backup follows. */
  | { readonly type: 'lost'; readonly name: string }
  | { readonly type: 'pruned'; readonly files: number }
  | { readonly type: 'waiting'; readonly partitions: readonly number[] }
  | { readonly type: 'retrying'; readonly message: string }

export interface WriterOptions {
  readonly fullEveryMs: number
  /** The minimum number of full backups, which may be Infinity. */
  readonly keep: number
  /** Saves the users even while there are none. */
  readonly withUsers: boolean
  readonly onEvent: (event: ArchiveEvent) => void
}

/** The end of the chain. */
interface Head extends Pick<ArchiveLink, 'after' | 'stamp' | 'fullAt'>, Seen {
  readonly users: Uint8Array | undefined
  /** Nothing has changed between `stamp` and this, so the history need reach back no further. */
  idleUntil: Stamp
}

type Contents = Omit<StepBatch, 'stamp'>

const RETRY = { firstMs: QUICK_RETRY_MS, maxMs: BATCH_MS, jitter: 'equal' } as const
/** A failed full backup may have read all data, so it is repeated less often. */
const FULL_RETRY = { ...RETRY, firstMs: 2 * BATCH_MS, maxMs: 60_000 } as const
const POLL_MS = 1_000
export const CHECK_MS = 60_000

const NO_HISTORY = failure('unavailable', 'the cluster has no history now; see "keymesh status"')

const mayPass = (error: unknown): boolean =>
  isStoreFailure(error) ||
  error instanceof InvalidBackup ||
  isTemporary(error) ||
  hasCode(error, 'compacted')

function gapCauseOf(error: unknown): GapCause {
  if (error instanceof SourceWasIncomplete) return 'incomplete'
  return error instanceof RolledBack ? 'rollback' : 'history'
}

/** Keeps an archive up to date. */
export class ArchiveWriter {
  readonly #source: Cluster
  readonly #cluster: ClusterId
  readonly #archive: Archive
  readonly #options: WriterOptions
  readonly #stop = new AbortController()
  #head: Head = {
    after: ORIGIN,
    stamp: ORIGIN,
    fullAt: ORIGIN,
    idleUntil: ORIGIN,
    counter: 0,
    changedAt: 0,
    users: undefined
  }
  #users: Uint8Array | undefined
  /** The cluster's highest counter if a restore cannot derive it from the date, and otherwise 0. */
  #counterAhead = 0
  #newestFull = ORIGIN
  /** The full backup of this stamp has failed, so the next file plans another. */
  #abandonedFull = ORIGIN
  #prunedFor = ORIGIN
  /** The chain has no gap after this stamp. */
  #gapEnd = ORIGIN
  /** A file has vanished, so only a full backup after this stamp leads to the head. */
  #lostAt = ORIGIN
  /** The files of changes that were seen since the newest full backup. */
  readonly #links = new Set<Stamp>()
  #isChecked = false

  constructor(source: Cluster, archive: Archive, options: WriterOptions) {
    const { signal } = this.#stop
    this.#source = { ...source, signal: AbortSignal.any([signal, source.signal ?? signal]) }
    this.#cluster = mapOf(source).clusterId
    this.#archive = archive
    this.#options = options
  }

  /** Rejects with the reason of the signal, or with the first error that waiting cannot end. */
  async run(): Promise<never> {
    await this.#begin()
    await Promise.all([
      this.#repeat(() => this.#copyChanges()),
      this.#repeat(() => this.#writeDueFull(), FULL_RETRY),
      this.#repeat(() => this.#prune(), FULL_RETRY),
      this.#repeat(() => this.#checkFiles(), RETRY, CHECK_MS),
      this.#repeat(() => this.#readUsers()),
      this.#repeat(() => this.#readCounter(), RETRY, COUNTER_MS)
    ])
    throw this.#source.signal?.reason
  }

  async #begin(): Promise<void> {
    const counter = await highestCounter(this.#source)
    const present = await presentOf(this.#source)
    await this.#readUsers()
    await this.#checkOwner()
    const stamp = (await this.#archive.head(this.#cluster))?.stamp ?? present
    await this.#claim(stamp, counter).catch(async (error: unknown) => {
      if (!isStoreFailure(error)) throw error
      // The store may be full of backups that are no longer wanted.
      await this.#listFulls()
      await this.#prune()
      await this.#claim(stamp, counter)
    })
    await this.#findHead()
  }

  async #claim(stamp: Stamp, counter: number): Promise<void> {
    const createOrigin = () =>
      this.#create({ kind: 'gap', after: ORIGIN, stamp, fullAt: stamp }, { counter })
    if ((await createOrigin()) && (await createOrigin())) {
      throw invalid(
        `the server of ${this.#archive.location} ignores If-None-Match, so two writers could ` +
          'damage the archive; use a server with conditional writes'
      )
    }
    await this.#checkOwner()
  }

  /** Returns false if the archive has no owner. */
  async #checkOwner(): Promise<boolean> {
    const owner = (await this.#archive.find('changes', ORIGIN))?.header.cluster
    if (owner === undefined || owner === this.#cluster) return owner !== undefined
    throw refusal(
      `${this.#archive.location} is the archive of cluster ${owner}, but this is cluster ` +
        `${this.#cluster}; give each cluster, also a restored one, a location of its own`
    )
  }

  async #repeat(
    task: () => Promise<void>,
    policy: Parameters<typeof backOff>[2] = RETRY,
    everyMs = POLL_MS
  ): Promise<void> {
    const { context, signal } = this.#source
    for (let failures = 0, pauseMs = 0; !signal?.aborted;) {
      try {
        await sleep(this.#source, pauseMs)
        await task()
        failures = 0
        pauseMs = everyMs
      } catch (error) {
        if (!mayPass(error)) return this.#stop.abort(error)
        this.#options.onEvent({ type: 'retrying', message: errorMessage(error) })
        pauseMs = backOff(failures++, context.random, policy)
      }
    }
  }

  async #readUsers(): Promise<void> {
    this.#users = usersIn(await fullMapOf(this.#source), this.#options.withUsers)
  }

  /** The history lacks the numbers that went to locks, which a restore must exceed too. */
  async #readCounter(): Promise<void> {
    const counter = await highestCounter(this.#source)
    const { date } = await clocksOf(this.#source)
    this.#counterAhead = isAheadOfDate(counter, date) ? counter : 0
  }

  async #findHead(): Promise<void> {
    const file = await this.#archive.head(this.#cluster, this.#head)
    if (file !== undefined && file.stamp > this.#head.stamp) {
      const { after, stamp, fullAt } = file
      let changedAt = 0
      if (file.kind === 'changes') for await (const step of stepsOf(file)) changedAt = step.stamp
      this.#gapEnd = fullAt
      this.#head = {
        after,
        stamp,
        fullAt,
        idleUntil: stamp,
        counter: file.header.counter,
        changedAt,
        users: await usersOf(file.source)
      }
    }
    await this.#listFulls()
  }

  async #listFulls(): Promise<void> {
    const known = this.#newestFull
    const newest = (await this.#archive.list('full')).at(-1) ?? ORIGIN
    if (newest < known) this.#noteLoss(this.#archive.describe('full', known))
    this.#newestFull = newest < known ? newest : Math.max(newest, this.#newestFull)
  }

  /** A lifecycle rule or an operator may delete files, also while there is nothing to write. */
  async #checkFiles(): Promise<void> {
    const { stamp, counter } = this.#head
    const seen = [...this.#links]
    this.#isChecked = false
    const listed = new Set(await this.#archive.list('changes', this.#newestFull))
    // Retention deletes only what precedes a full backup, so those are listed last.
    await this.#listFulls()
    const full = this.#newestFull
    const lost = [full, ...seen].find((one) => full <= one && one < stamp && !listed.has(one))
    if (lost !== undefined && this.#isRestorable)
      this.#noteLoss(this.#archive.describe('changes', lost))
    for (const one of listed) this.#links.add(one)
    for (const one of this.#links) if (one < full) this.#links.delete(one)
    if (!(await orDamage(this.#checkOwner()))) await this.#claim(stamp, counter)
    this.#isChecked = true
  }

  #noteLoss(name: string): void {
    this.#lostAt = this.#head.stamp
    this.#options.onEvent({ type: 'lost', name })
  }

  get #isRestorable(): boolean {
    return this.#newestFull >= this.#gapEnd && this.#newestFull > this.#lostAt
  }

  /** Returns when the chain continues elsewhere: after a gap, or the file of another writer. */
  async #copyChanges(): Promise<void> {
    const { onEvent } = this.#options
    const onWaiting = (partitions: readonly number[]) => onEvent({ type: 'waiting', partitions })
    const known = this.#head
    await this.#findHead()
    await this.#present()
    if (this.#head !== known) this.#reportProgress()
    const query = { since: this.#head.idleUntil, onWaiting }
    try {
      for await (const batch of stepBatches(this.#source, query, this.#head)) {
        if (!(await this.#save(batch))) return
        this.#reportProgress()
      }
    } catch (error) {
      if (!hasCode(error, 'compacted')) throw error
      await this.#addGap(gapCauseOf(error))
    }
  }

  #reportProgress(): void {
    if (!this.#isChecked || !this.#isRestorable) return
    this.#options.onEvent({ type: 'archived', stamp: this.#head.idleUntil })
  }

  async #addGap(cause: GapCause): Promise<void> {
    // No full backup could follow the gap before the standby is whole.
    requireWhole((await readRole(this.#source)).cursor)
    const after = this.#head.stamp
    const [counter, stamp] = [await highestCounter(this.#source), await this.#present()]
    this.#counterAhead = 0
    const link = { kind: 'gap', after, stamp, fullAt: stamp } as const
    if (stamp > after && (await this.#append(link, { counter, changedAt: 0 })))
      this.#options.onEvent({ type: 'gap', after, stamp, cause })
  }

  /**
   * The failure is temporary, because an erasure or a low disk turns the history off for a time.
   */
  async #present(): Promise<Stamp> {
    const stamp = await recordedPresentOf(this.#source)
    if (stamp === undefined) throw errorOf(NO_HISTORY)
    return stamp
  }

  async #save(batch: StepBatch): Promise<boolean> {
    const { stamp: after, fullAt, users, counter: saved } = this.#head
    const { stamp } = batch
    const hasFull = this.#newestFull >= fullAt
    const needsFull = fullAt <= this.#lostAt || (!hasFull && fullAt <= this.#abandonedFull)
    const hasNewUsers = this.#users !== undefined && !(users && equalBytes(users, this.#users))
    const hasNewCounter = this.#counterAhead > saved
    if (batch.blocks === undefined && !needsFull && !hasNewUsers && !hasNewCounter) {
      this.#head.idleUntil = stamp
      return true
    }
    const isDue = hasFull && timeOfStamp(stamp - fullAt) >= this.#options.fullEveryMs
    // All writers take their full backups from the chain, or two would halve the retention.
    const link = { after, stamp, fullAt: needsFull || isDue ? stamp : fullAt }
    const counter = Math.max(saved, batch.counter, this.#counterAhead)
    return await this.#append({ kind: 'changes', ...link }, { ...batch, counter })
  }

  /** Returns false if another writer has continued the chain. */
  async #append(link: ArchiveLink, batch: Contents): Promise<boolean> {
    const users = this.#users
    // A loss frees names, so another writer may have continued from an earlier or later one.
    if (this.#lostAt > ORIGIN && this.#head.after <= this.#lostAt) await this.#findHead()
    if (this.#head.stamp !== link.after || !(await this.#create(link, batch))) return false
    this.#links.add(link.after)
    await this.#listFulls()
    // Retention may have freed the name while this writer was paused.
    if (this.#newestFull > link.after) return false
    if (link.kind === 'gap') this.#gapEnd = link.stamp
    const { counter, changedAt } = batch
    this.#head = { ...link, idleUntil: link.stamp, counter, changedAt, users }
    return true
  }

  #create(link: ArchiveLink, batch: Omit<Contents, 'changedAt'>): Promise<boolean> {
    const map = this.#map()
    const header = {
      id: hex(this.#source.context.random.bytes(16)),
      cluster: this.#cluster,
      link,
      time: dateOfMoment(map, link.stamp),
      clockOffsetMs: clockOffsetOf(map),
      counter: batch.counter,
      prefix: ALL_KEYS,
      base: undefined,
      settledUpTo: []
    }
    // The first file is never deleted, so it must not keep the hashes of tokens.
    const users = link.after === ORIGIN ? undefined : this.#users
    const contents = { header, users, records: [], steps: batch.blocks }
    return this.#archive.create('changes', link.after, (write) => writeBackupFile(contents, write))
  }

  async #writeDueFull(): Promise<void> {
    const { fullAt } = this.#head
    if (fullAt <= Math.max(this.#newestFull, this.#lostAt, this.#abandonedFull)) return
    await this.#writeFull(fullAt).catch((error: unknown) => {
      this.#abandonedFull = fullAt
      throw error
    })
  }

  async #prune(): Promise<void> {
    const newest = this.#newestFull
    if (this.#prunedFor === newest) return
    const { keep, fullEveryMs } = this.#options
    // Each gap adds a full backup, so their number alone says nothing about the time.
    const spanMs = keep > 1 ? (keep - 1) * fullEveryMs : 0
    const files = await this.#archive.prune(this.#cluster, keep, spanMs)
    this.#prunedFor = newest
    if (files > 0) this.#options.onEvent({ type: 'pruned', files })
  }

  async #writeFull(stamp: Stamp): Promise<void> {
    const { context, signal } = this.#source
    const { onEvent } = this.#options
    const options = {
      cluster: this.#cluster,
      map: this.#map(),
      ...cutOfAll(this.#source, stamp),
      users: this.#users,
      signal,
      link: { kind: 'full', after: stamp, stamp, fullAt: stamp } as const,
      onProgress: (keys: number, total: number) => onEvent({ type: 'saving', keys, total })
    }
    // After a rollback, the history shows other data at that stamp.
    await checkNoRollback(this.#source, this.#head)
    let summary: BackupSummary | undefined
    let size = 0
    await this.#archive.create('full', stamp, async (write) => {
      summary = await createBackup(context, options, (bytes) => {
        size += bytes.length
        return write(bytes)
      })
    })
    this.#newestFull = Math.max(this.#newestFull, stamp)
    const name = this.#archive.describe('full', stamp)
    const hasUsers = options.users !== undefined
    if (summary !== undefined) onEvent({ type: 'full', name, size, hasUsers, ...summary })
  }

  #map(): ClusterMap {
    const map = mapOf(this.#source)
    if (map.clusterId === this.#cluster) return map
    throw refusal(`cluster ${this.#cluster} was replaced by cluster ${map.clusterId}`)
  }
}
