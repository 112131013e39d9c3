import { errorMessage } from '../../base/platform/errors.ts'
import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import { isIncomplete, type StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { COUNTER_MS, isAheadOfDate } from '../../base/protocol/backup/successor-counter.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { dateOfMoment } from '../../base/protocol/history/dates.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import { FAILOVER_MS, RETRY_MS, TICK_MS } from '../../base/protocol/timing.ts'
import { hasCode, isTemporary } from '../../client/calls/promises.ts'
import { backOff } from '../../client/routing/calls/retry.ts'
import {
  type Cluster,
  fullMapOf,
  infoOf,
  mapOf,
  partitionsOf,
  recordedPresentOf,
  refusal,
  sleep
} from '../moments/cluster.ts'
import { shiftedData, withData } from '../moments/moment-data.ts'
import { checkedSteps, checkNoRollback, RolledBack, type Seen } from '../moments/rollback.ts'
import { type ClusterRole, highestCounter, readRole, sealedEpochOf } from '../moments/seals.ts'
import { EMPTY_STEP_MS, type StepQuery } from '../moments/step-reader.ts'
import type { Step } from '../moments/steps.ts'
import { align, type Progress } from '../sealed-cluster/align.ts'
import { beginStandby, checkPair, ensureHistory } from '../sealed-cluster/begin.ts'
import type { OnTokenPorts } from '../sealed-cluster/require-tokens.ts'
import {
  CursorMoved,
  counterAbove,
  KEEP_ALIVE_MS,
  Standby,
  type StandbyOptions
} from '../sealed-cluster/standby.ts'
import { divergenceOf, type RejoinHooks, rejoin } from './rejoin.ts'
import { copyUsers, ownUsersOf, withTokenReplacement } from './users.ts'

/*
 * A standby is a sealed cluster: it refuses all writes but those of a copier. The copier is a
 * client of both clusters. It reads the source's history in steps, each of which leads from one
 * moment to a later one, and writes a step as one transaction (standby.ts).
 *
 * The cursor, a key of the standby, has all progress. By the cursor, a standby is:
 * - whole: its data is that of the source at the cursor's stamp.
 * - incomplete: work that exceeds one transaction has begun. That is a large step, or an alignment,
 *   which compares all keys with a moment of the source (align.ts). The first copy is an alignment,
 *   and so is the recovery after a crash in such work, or after the history has dropped the next
 *   step.
 * - handing over or handed over: it was the source, and is changing roles (switch-roles.ts).
 * - promoting: no copier writes any more, and the seal is being lifted (promote.ts). An incomplete
 *   standby first returns to its last whole moment (held-moment.ts).
 *
 * Invariants:
 * 1. Each transaction of a copier checks and replaces the cursor. So a repeated attempt, a second
 *    copier or a copier that has missed a promotion writes nothing.
 * 2. The transaction that begins larger work marks the cursor as incomplete, and the one that ends
 *    it clears the mark. A whole standby therefore never shows part of a transaction of the source.
 * 3. A source that has lost changes which the standby has is refused (rollback.ts).
 *
 * Because a copier keeps nothing of its own, it can run anywhere, die at any time, and have spares.
 * The two clusters need not have the same partitions. test/model/standby.ts checks the rules.
 */

export type FollowEvent =
  /** The standby is compared with a moment of the source, because steps cannot bring it there. */
  | { readonly type: 'aligning'; readonly why: 'first' | 'incomplete' | 'compacted' }
  | ({ readonly type: 'progress' } & Progress)
  /** The standby has reached a moment. */
  | { readonly type: 'moment'; readonly cursor: StandbyCursor; readonly writes: number }
  /** Another copier is at work. This one takes over once that stops. */
  | { readonly type: 'waiting' }
  /** The copier keeps trying. */
  | { readonly type: 'trouble'; readonly message: string }

export interface FollowOptions extends Omit<StandbyOptions, 'onTrouble'> {
  readonly onEvent?: ((event: FollowEvent) => void) | undefined
  /** Is called before the standby begins to require tokens. */
  readonly onTokenPorts?: OnTokenPorts
  /** Without this, an old source is refused like any cluster with keys. */
  readonly rejoin?: RejoinHooks
  /** Ends once the standby with that seal has the stamp, without yielding to other copiers. */
  readonly until?: {
    readonly stamp: Stamp
    readonly epoch: number
    /** Whether the caller has just followed the source, so that it needs no further checks. */
    readonly isChecked: boolean
  }
}

/** A copier at work may be this silent, because its write can meet a change of leader. */
const SILENCE_MS = KEEP_ALIVE_MS + FAILOVER_MS
/**
 * The jitter takes off up to half. It doubles with each lost race in a row, so that two copiers on
 * slow links end theirs.
 */
const PATIENCE = { firstMs: 2 * SILENCE_MS, maxMs: 32 * SILENCE_MS, jitter: 'equal' } as const
const RETRY = { firstMs: TICK_MS, maxMs: 2 * RETRY_MS, jitter: 'equal' } as const
const ROLLED_BACK =
  'the source lacks changes that the standby has, so its data directories must have been ' +
  'replaced by older copies. Promote the standby, or form a new one'

const seenBy = ({ cursor: { counter, changedAt = 0 } }: Standby): Seen => ({ counter, changedAt })

/** Copies until the standby is promoted. It waits out failures, and rejects only with refusals. */
export function follow(
  source: Cluster,
  target: Cluster,
  options: FollowOptions = {}
): Promise<'promoted' | 'reached'> {
  return withTokenReplacement(source, target, async (from) => {
    const ended = new AbortController()
    const signal = AbortSignal.any([ended.signal, from.signal ?? [], target.signal ?? []].flat())
    const copier = new Copier({ ...from, signal }, { ...target, signal }, options)
    try {
      return await Promise.race([copier.run(), copier.keepUsers()])
    } finally {
      ended.abort()
    }
  })
}

class Copier {
  readonly #source: Cluster
  readonly #target: Cluster
  readonly #options: FollowOptions
  /** That of the first seal which this copier has seen, or has tried to set for a rejoin. */
  #epoch: number | undefined
  #standby: Standby | undefined
  #hasNotedConsent = false
  #lostRaces = 0
  #failures = 0
  #counterDueAt = -Infinity
  /** The stamp from which steps have turned out to be impossible. */
  #compactedAt: Stamp | undefined

  constructor(source: Cluster, target: Cluster, options: FollowOptions) {
    this.#source = source
    this.#target = target
    this.#options = options
    this.#epoch = options.until?.epoch
  }

  async run(): Promise<'promoted' | 'reached'> {
    for (;;) {
      try {
        const role = await readRole(this.#target)
        const isOver = role.epoch > (this.#epoch ?? 0) || role.cursor?.phase === 'promoting'
        if (this.#epoch !== undefined && isOver) return 'promoted'
        // A promotion can also precede the first cursor, and a rejoin must not seal again then.
        if (isSealedEpoch(role.epoch)) this.#epoch ??= role.epoch
        if (role.cursor && this.#hasReached(role.cursor)) return 'reached'
        await this.#copy(role)
      } catch (error) {
        await this.#recover(error)
      }
    }
  }

  /** Users are part of the cluster map, whose epoch comes with every reply. */
  async keepUsers(): Promise<never> {
    for (let copied = ''; ; await sleep(this.#target, EMPTY_STEP_MS)) {
      const epochs = `${this.#source.context.map?.epoch} ${this.#target.context.map?.epoch}`
      if (this.#standby?.cursor.phase !== 'following' || epochs === copied) continue
      try {
        await copyUsers(this.#source, this.#target, this.#options.onTokenPorts)
        copied = epochs
      } catch (error) {
        this.#onUsersFailed(error)
      }
    }
  }

  #onUsersFailed(error: unknown): void {
    if (!(error instanceof KeyMeshError)) throw error
    this.#onTrouble(`cannot copy all users: ${error.message}`)
  }

  async #copy(role: ClusterRole): Promise<void> {
    checkPair(this.#target, infoOf(this.#source), role)
    if (await this.#noteConsent(role)) return
    if (await this.#isLeftToOther(role)) return this.#emit({ type: 'waiting' })
    const standby = await this.#open(role)
    this.#epoch ??= standby.cursor.epoch
    const { until } = this.#options
    const checkedAt = until?.isChecked
      ? until.stamp
      : await checkNoRollback(this.#source, seenBy(standby), (all) => this.#onWaiting(standby, all))
    // Not earlier, because this lets the users be copied.
    this.#standby = standby
    if (standby.cursor.phase === 'handed-over') {
      await standby.raiseCounters(await counterAbove(standby, standby.cursor))
      await standby.update({ phase: 'following' })
    }
    // A standby that is reported as following must accept the source's tokens, and require them.
    if (until === undefined)
      await copyUsers(this.#source, this.#target, this.#options.onTokenPorts).catch(
        (error: unknown) => {
          if (isTemporary(error)) throw error
          this.#onUsersFailed(error)
        }
      )
    if (isIncomplete(standby.cursor) || standby.cursor.stamp === this.#compactedAt)
      await this.#align(standby)
    // Not earlier, because a history would store the first copy twice.
    await ensureHistory(this.#target)
    if (!this.#hasReached(standby.cursor)) await this.#writeSteps(standby, checkedAt)
  }

  /**
   * A new copier takes the place of those before it, but a spare that still runs puts its consent
   * back. Returns whether the cursor was changed.
   */
  async #noteConsent({ cursor, revision }: ClusterRole): Promise<boolean> {
    const { revertsPromotions } = this.#options.rejoin ?? {}
    const isDue = cursor?.phase === 'following' && cursor.revertsPromotions !== revertsPromotions
    const writes = isDue && (revertsPromotions || !this.#hasNotedConsent)
    if (writes) await new Standby(this.#target, cursor, revision).update({ revertsPromotions })
    this.#hasNotedConsent = true
    return writes === true
  }

  /** Two copiers that kept interrupting each other would never complete the standby. */
  async #isLeftToOther({ cursor, revision }: ClusterRole): Promise<boolean> {
    if (cursor === undefined || revision === this.#standby?.revision) return false
    const hasLost = this.#lostRaces > 0 && this.#options.until === undefined
    if (!hasLost && !isIncomplete(cursor)) return false
    const { clock, random } = this.#target.context
    const deadline = clock.monotonic() + backOff(Math.max(0, this.#lostRaces - 1), random, PATIENCE)
    while (clock.monotonic() < deadline) {
      await sleep(this.#target, EMPTY_STEP_MS)
      if ((await readRole(this.#target)).revision !== revision) return true
    }
    return false
  }

  async #open(role: ClusterRole): Promise<Standby> {
    const [source, target] = [this.#source, this.#target]
    const { rejoin: hooks, shiftFieldExpiries, writesMax, until } = this.#options
    const options = { shiftFieldExpiries, writesMax, onTrouble: this.#onTrouble }
    if (role.cursor !== undefined) {
      if (!until?.isChecked) await this.#checkSource(role.cursor)
      return new Standby(target, role.cursor, role.revision, options)
    }
    const roles = { source: await this.#checkSource(undefined), target: role }
    const divergence = await divergenceOf(source, target, roles, hooks?.isAfterRehearsal)
    if (divergence && hooks) {
      this.#epoch ??= sealedEpochOf(role)
      return await rejoin(source, target, { ...divergence, role }, { ...options, hooks })
    }
    return await beginStandby(target, infoOf(source), {
      ...options,
      ownUsers: () => ownUsersOf(source, target)
    })
  }

  async #checkSource(cursor: StandbyCursor | undefined): Promise<ClusterRole> {
    const source = this.#source
    const [role, map] = await Promise.all([readRole(source), fullMapOf(source)])
    const isSwitching =
      role.cursor?.phase !== 'following' && role.cursor?.source === cursor?.cluster
    if (role.cursor && role.cursor.phase !== 'promoting' && !isSwitching) {
      // Another copier may have begun the standby meanwhile, and a switch may have followed.
      if (!cursor && (await readRole(this.#target)).cursor) throw new CursorMoved()
      throw refusal(`the source is itself a standby, of cluster ${role.cursor.source}`)
    }
    if (settingOf(map, 'historyMs') > 0) return role
    const cause = 'the source has no history; run "keymesh cluster set history 24h" there'
    // An erasure turns it off for a moment.
    throw this.#standby ? errorOf(failure('unavailable', cause)) : refusal(cause)
  }

  async #align(standby: Standby): Promise<void> {
    const { cursor, options } = standby
    const later = isIncomplete(cursor) ? 'incomplete' : 'compacted'
    this.#emit({ type: 'aligning', why: cursor.stamp === 0 ? 'first' : later })
    const stamp = await recordedPresentOf(this.#source)
    if (stamp === undefined)
      throw errorOf(failure('unavailable', 'a partition of the source has no history now'))
    await withData(this.#source, stamp, async (data) => {
      const moment = {
        stamp,
        time: dateOfMoment(mapOf(this.#source), stamp),
        counter: data.counter
      }
      const wanted = shiftedData(data, cursor.shiftMs, options.shiftFieldExpiries)
      await align(standby, moment, wanted, (progress) =>
        this.#emit({ type: 'progress', ...progress })
      )
    })
    this.#onMoment(standby, 0)
  }

  async #writeSteps(standby: Standby, checkedAt: Stamp): Promise<void> {
    const query: StepQuery = {
      since: standby.cursor.stamp,
      hurriesTo: this.#options.until?.stamp,
      targetPartitions: partitionsOf(this.#target),
      onWaiting: (partitions) => this.#onWaiting(standby, partitions)
    }
    try {
      for await (const step of checkedSteps(this.#source, query, seenBy(standby), checkedAt)) {
        await standby.write(await this.#withCounter(step))
        if (!step.isPartial) this.#onMoment(standby, step.writes.length)
        if (this.#hasReached(standby.cursor)) return
      }
    } catch (error) {
      if (hasCode(error, 'compacted')) this.#compactedAt = standby.cursor.stamp
      throw error
    }
  }

  /** The history lacks the numbers that went to locks, which a promotion must exceed too. */
  async #withCounter(step: Step): Promise<Step> {
    const now = this.#source.context.clock.monotonic()
    if (step.isPartial || now < this.#counterDueAt || this.#options.until?.isChecked) return step
    this.#counterDueAt = now + COUNTER_MS
    try {
      const counter = await highestCounter(this.#source)
      if (isAheadOfDate(counter, step.time)) return { ...step, counter }
      this.#counterDueAt = Infinity
    } catch (error) {
      // On a thin link, the reply waits behind later steps. Starting over would request them again.
      if (!isTemporary(error)) throw error
      this.#onTrouble(`cannot read the fencing tokens of the source: ${errorMessage(error)}`)
    }
    return step
  }

  /** Without a source there are no writes, which would reveal a promotion. */
  async #onWaiting(standby: Standby, [first, ...others]: readonly number[]): Promise<void> {
    const more = others.length === 0 ? '' : ` and ${others.length} more`
    this.#onTrouble(`waiting for partition ${first}${more} of the source`)
    if ((await readRole(this.#target)).revision !== standby.revision) throw new CursorMoved()
  }

  async #recover(error: unknown): Promise<void> {
    this.#target.signal?.throwIfAborted()
    if (error instanceof RolledBack) throw refusal(ROLLED_BACK)
    if (error instanceof CursorMoved) {
      this.#lostRaces++
      return
    }
    if (isTemporary(error)) this.#onTrouble(errorMessage(error))
    else if (!hasCode(error, 'compacted')) throw error
    await sleep(this.#target, backOff(this.#failures++, this.#target.context.random, RETRY))
  }

  #hasReached(cursor: StandbyCursor): boolean {
    return !isIncomplete(cursor) && cursor.stamp >= (this.#options.until?.stamp ?? Infinity)
  }

  #onMoment({ cursor }: Standby, writes: number): void {
    this.#lostRaces = 0
    this.#failures = 0
    this.#compactedAt = undefined
    this.#emit({ type: 'moment', cursor, writes })
  }

  readonly #onTrouble = (message: string): void => this.#emit({ type: 'trouble', message })

  #emit(event: FollowEvent): void {
    this.#options.onEvent?.(event)
  }
}
