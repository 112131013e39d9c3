import { failure, invalid, KeyMeshError } from '../../base/protocol/errors.ts'
import { dateOfStamp } from '../../base/protocol/history/dates.ts'
import type { HistoryRange } from '../../base/protocol/history/range.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { QUICK_RETRY_MS } from '../../base/protocol/timing.ts'
import type { Runtime } from '../../client/api/api.ts'
import { hasCode, isTemporary, runOperation } from '../../client/calls/promises.ts'
import { findMoment } from '../../client/operations/moments/history-range.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { toBytes } from '../../client/redis/byte-string.ts'
import { type BackOffPolicy, backOff } from '../../client/routing/calls/retry.ts'
import type { CopyOptions } from './api.ts'
import { isComplete, type Position, type Seen } from './cursor.ts'
import { differencesOf } from './differences.ts'
import type { Endpoint } from './endpoint.ts'
import { overlaps } from './prefixes.ts'
import { lacksChange, revisionsOf } from './rollback.ts'
import { type Step, stepsOf } from './steps.ts'
import { Target } from './target.ts'
import { fitsTransaction, fold, piecesOf, type Update, writesOf } from './updates.ts'

/*
 * A copy keeps a prefix of one cluster in a prefix of another, which stays an ordinary cluster. The
 * copier is a client of both. It writes each step of the source's change feed as one transaction of
 * the target, together with a cursor that has all its progress.
 *
 * By the position in that cursor (cursor.ts), the target is:
 * - scanning: there was no cursor, or the history no longer reaches it. The copier compares all
 *   keys, and writes the differences. They come from different times, so the target shows no
 *   moment.
 * - catching up: it applies the changes since before that scan, up to the stamp at which the scan
 *   ended. The same holds between the pieces of a step that exceeds one transaction.
 * - complete: it shows the source at the cursor's stamp. With `keep`, it also has the keys that the
 *   source has deleted.
 *
 * Invariants:
 * 1. Each transaction checks and replaces the cursor (target.ts). So neither a second copier nor a
 *    late commit can repeat a step, and after a failure the copier continues from the cursor.
 * 2. The cursor says `complete` only while the target shows a moment of the source.
 * 3. The cursor names its source, and what the copier has seen of it. Another source, or one that
 *    has lost changes (rollback.ts), is refused instead of being mixed with the copy.
 * 4. The nodes refuse others' writes to the target (protection.ts). If they ever did not, the
 *    cursor asks for a scan before the protection is restored.
 *
 * The first copy is a scan because a scan can continue after any outage, unlike a snapshot or the
 * feed's own load. So a link that keeps failing still gets the copy through.
 */

interface CopierOptions {
  readonly keep: boolean
  readonly once: boolean
  readonly onProgress: NonNullable<CopyOptions['onProgress']>
  readonly runtime: Runtime
}

const BACK_OFF: BackOffPolicy = { firstMs: QUICK_RETRY_MS, maxMs: 5_000, jitter: 'full' }
/** How often the source's time is read, and a cursor is saved although no key has changed. */
const REFRESH_MS = 60_000
const DAMAGED_HISTORY = failure('unavailable', 'a block of the history cannot be read')
const ROLLED_BACK =
  'is newer than the source, whose data directories must have been replaced by older copies'

/** Runs one copy, and waits out failures of either cluster. */
export class Copier {
  readonly #from: Endpoint
  readonly #to: Endpoint
  readonly #options: CopierOptions
  readonly #cluster: ClusterId
  readonly #target: Target
  /** It is ahead of the saved position only by steps without writes. */
  #position!: Position
  #saved: { readonly position: Position | undefined; readonly at: number } | undefined
  /** The source's cluster time and stamp at the monotonic time `at`. */
  #clock = { time: 0, now: 0, at: 0 }
  #seen: Seen = { revisions: 0 }
  /** With `once`, the stamp to reach. */
  #goal: Stamp | undefined
  #changes = 0
  #failures = 0

  constructor(from: Endpoint, to: Endpoint, options: CopierOptions) {
    this.#from = from
    this.#to = to
    this.#options = options
    const cluster = from.map.clusterId
    this.#cluster = cluster
    this.#target = new Target(to, { cluster, prefix: nameOfKey(from.prefix), keep: options.keep })
    if (cluster === to.map.clusterId && overlaps(from.prefix, to.prefix))
      throw invalid('the source and the target are the same cluster, and their prefixes overlap')
  }

  async run(): Promise<void> {
    const { context, signal } = this.#from
    const { runtime, onProgress } = this.#options
    for (;;) {
      try {
        return await this.#attempt()
      } catch (error) {
        if (signal.aborted || !(error instanceof KeyMeshError)) throw error
        if (!(error.retryable || isTemporary(error) || hasCode(error, 'compacted'))) throw error
        onProgress({ type: 'waiting', changes: this.#changes, error })
      }
      await runtime.sleep(backOff(this.#failures++, context.random, BACK_OFF), { signal })
    }
  }

  async #attempt(): Promise<void> {
    const { position, seen = { revisions: 0 } } = (await this.#target.readCursor()) ?? {}
    this.#seen = seen
    this.#saved = { position, at: this.#options.runtime.monotonic() }
    await this.#from.requireOpen()
    const range = await this.#checkNoRollback()
    if (this.#options.once) this.#goal ??= range.now
    this.#position = position ?? this.#startOver(range)
    await this.#target.ensureProtected(() => {
      const at = this.#position.scan?.at ?? range.now
      return this.#write([], { scan: { at, start: '' } }, true)
    })
    do {
      try {
        await this.#advance()
      } catch (error) {
        if (!hasCode(error, 'compacted')) throw error
        await this.#skipGap()
      }
    } while (!isComplete(this.#position) || this.#position.stamp < (this.#goal ?? Infinity))
  }

  /** Follows the feed up to the next stamp at which something else must happen. */
  async #advance(): Promise<void> {
    const { stamp, scan, completeAt } = this.#position
    const upTo = scan?.at ?? (stamp < completeAt ? completeAt : this.#goal)
    await this.#follow(stamp, upTo && Math.max(stamp, upTo))
    if (scan === undefined) return
    const range = { start: toBytes(scan.start), keep: this.#options.keep }
    for await (const { updates, next } of differencesOf(this.#from, this.#to, range))
      await this.#write(updates, { scan: { ...scan, start: nameOfKey(next) } })
    await this.#write([], { scan: undefined, completeAt: (await this.#readRange()).now })
  }

  async #follow(since: Stamp, upTo: Stamp | undefined): Promise<void> {
    let [interruptions, checked] = [0, 0]
    const hooks = { hurriesTo: () => this.#clock.now, onInterrupted: () => interruptions++ }
    // A key whose put has left the history may be dropped before the scan reaches it.
    const keepsDropped = this.#options.keep && !isComplete(this.#position)
    for await (const step of stepsOf(this.#from, { since, upTo, keepsDropped, ...hooks })) {
      if (step.waitingFor.length > 0 && step.updates.length === 0) {
        this.#reportStall(step)
        continue
      }
      if (checked < interruptions) {
        checked = interruptions
        await this.#checkNoRollback()
      }
      await this.#apply(step)
    }
  }

  async #apply({ stamp, updates: all, lastChange }: Step): Promise<void> {
    if (lastChange !== undefined) this.#seen = { ...this.#seen, change: lastChange }
    let { written } = this.#position
    if (all.length === 0) return await this.#write([], { stamp })
    const updates = all.slice(written)
    const pieces = fitsTransaction(updates, this.#to.prefix) ? [updates] : [...piecesOf(updates)]
    const completeAt = Math.max(stamp, this.#position.completeAt)
    for (const piece of pieces) {
      written += piece.length
      await this.#write(
        piece,
        written < all.length ? { written, completeAt } : { stamp, written: 0 }
      )
    }
  }

  async #skipGap(): Promise<void> {
    const { keep, onProgress, runtime } = this.#options
    const { context, signal, map } = this.#from
    await runtime.sleep(backOff(this.#failures++, context.random, BACK_OFF), { signal })
    const { oldest, now } = await this.#readRange()
    const { stamp, scan } = this.#position
    // The partition is about to drop the block, and only then says where its intact blocks begin.
    if (oldest <= stamp) throw this.#from.errorOf(DAMAGED_HISTORY)
    if (!keep && !(await this.#from.hasUnleasedKey()) && (await this.#to.firstKey()))
      await this.#target.refuse('has keys, but the source is empty, and its history has a gap')
    onProgress({ type: 'gap', changes: this.#changes, time: dateOfStamp(map, stamp) })
    this.#position = this.#startOver({ oldest, now: scan && scan.at > oldest ? scan.at : now })
  }

  /** With `keep`, the history comes first, because it has keys that the source has dropped. */
  #startOver({ oldest, now }: Pick<HistoryRange, 'oldest' | 'now'>): Position {
    const stamp = this.#options.keep ? Math.min(oldest, now) : now
    return { stamp, written: 0, completeAt: 0, scan: { at: now, start: '' } }
  }

  async #write(
    updates: readonly Update[],
    advance: Partial<Position>,
    isUrgent = false
  ): Promise<void> {
    const { keep, runtime } = this.#options
    const position = { ...this.#position, ...advance }
    const folded = fold(updates, keep)
    const time = await this.#sourceTime()
    if (isUrgent || folded.length > 0 || this.#mustSave(position)) {
      const promotedAt = await this.#from.requireOpen()
      position.completeAt = Math.max(position.completeAt, promotedAt)
      const rules = { prefix: this.#to.prefix, keep, time }
      const writes = folded.flatMap((update) => writesOf(update, rules))
      this.#checkSource()
      const date = dateOfStamp(this.#from.map, position.stamp)
      await this.#target.commit(writes, { position, seen: this.#seen }, date)
      this.#saved = { position, at: runtime.monotonic() }
      this.#changes += folded.length
      this.#failures = 0
    }
    this.#position = position
    this.#report()
  }

  /** An empty source saves no first cursor, so a wrong one does not reserve the target. */
  #mustSave(next: Position): boolean {
    const { position, at = 0 } = this.#saved ?? {}
    if (position === undefined) return false
    const endsScan = position.scan !== undefined && next.scan === undefined
    if (endsScan || (isComplete(next) && !isComplete(position))) return true
    if (next.stamp === position.stamp && next.scan === position.scan) return false
    return next.stamp === this.#goal || this.#options.runtime.monotonic() >= at + REFRESH_MS
  }

  async #sourceTime(): Promise<number> {
    const elapsedMs = (): number => this.#options.runtime.monotonic() - this.#clock.at
    if (elapsedMs() > REFRESH_MS) await this.#readRange()
    return this.#clock.time + elapsedMs()
  }

  async #readRange(): Promise<HistoryRange> {
    const { context, map, groups, timeoutMs, signal, rethrow } = this.#from
    this.#checkSource()
    const present = findMoment(context, { map, groups, timeoutMs })
    const { range } = await runOperation(present, signal).catch(rethrow)
    this.#clock = { time: range.time, now: range.now, at: this.#options.runtime.monotonic() }
    const revisions = await revisionsOf(this.#from)
    if (revisions < this.#seen.revisions) await this.#target.refuse(ROLLED_BACK)
    this.#seen = { ...this.#seen, revisions }
    return range
  }

  /** New writes can make up for the revisions that `#readRange` compares. */
  async #checkNoRollback(): Promise<HistoryRange> {
    const range = await this.#readRange()
    if (await lacksChange(this.#from, this.#seen, (step) => this.#reportStall(step)))
      await this.#target.refuse(ROLLED_BACK)
    return range
  }

  #checkSource(): void {
    const { clusterId } = this.#from.map
    if (clusterId !== this.#cluster)
      throw invalid(`the source was replaced: it is the cluster ${clusterId}, not ${this.#cluster}`)
  }

  #report(): void {
    const { onProgress } = this.#options
    const changes = this.#changes
    if (!isComplete(this.#position)) return onProgress({ type: 'incomplete', changes })
    const { map } = this.#from
    const { stamp } = this.#position
    const cursor = formatMomentCursor(map, stamp)
    onProgress({ type: 'following', changes, time: dateOfStamp(map, stamp), cursor })
  }

  #reportStall({ waitingFor }: Step): void {
    const message = `the feed waits for these partitions: ${waitingFor.join(', ')}`
    const error = this.#from.errorOf(failure('unavailable', message))
    this.#options.onProgress({ type: 'waiting', changes: this.#changes, error })
  }
}
