import { probe } from '../../base/platform/code-probe.ts'
import type { Index } from './types.ts'

/**
 * - `probe`: the match index is unknown, so only one append is in flight.
 * - `replicate`: the logs match, so appends are pipelined.
 * - `snapshot`: the next entry was compacted, and a snapshot is being sent.
 */
type ProgressState = 'probe' | 'replicate' | 'snapshot'

/** The leader's view of one follower. Invariant: match < next. */
export interface Progress {
  state: ProgressState
  /** The highest index known to be durable on the follower and to match the leader's log. */
  match: Index
  next: Index
  /** The follower has replied since the last quorum check. */
  recentActive: boolean
  /** No append is sent until the follower replies. */
  paused: boolean
  /** Send one append even if there are no new entries. */
  forceAppend: boolean
  /**
   * The unanswered probe is large. It may outlast many heartbeats, each of which repeats the probe,
   * so the repetitions have no entries.
   */
  hasLargeProbe: boolean
  sentCommit: Index
  consentsToDeferral: boolean
  /** Later entries are held back, unless an append is sent anyway; see deferral.ts. */
  deferredAfter: Index
  readonly inflight: Inflight
}

export const NOT_DEFERRED: Index = Number.POSITIVE_INFINITY

export const isDeferred = ({ deferredAfter }: Progress): boolean => deferredAfter !== NOT_DEFERRED

export interface ProgressView {
  readonly match: Index
  /** How many committed entries the follower lacks, apart from those that the leader holds back. */
  readonly lag: number
  readonly next: Index
  readonly state: ProgressState
  readonly recentActive: boolean
}

export function newProgress(next: Index, recentActive: boolean): Progress {
  return {
    state: 'probe',
    match: 0,
    next,
    recentActive,
    paused: false,
    forceAppend: true,
    hasLargeProbe: false,
    sentCommit: 0,
    consentsToDeferral: false,
    deferredAfter: NOT_DEFERRED,
    inflight: new Inflight()
  }
}

export function becomeProbe(progress: Progress): void {
  progress.state = 'probe'
  progress.hasLargeProbe = false
  progress.next = progress.match + 1
  progress.paused = false
  progress.forceAppend = true
  progress.inflight.clear()
}

export function becomeReplicate(progress: Progress): void {
  progress.state = 'replicate'
  progress.next = progress.match + 1
  progress.paused = false
  progress.inflight.clear()
}

export function becomeSnapshot(progress: Progress): void {
  progress.state = 'snapshot'
  progress.next = progress.match + 1
  progress.paused = false
  progress.forceAppend = false
  progress.inflight.clear()
}

/** Records an acknowledgement up to `index`. Returns whether `match` advanced. */
export function advanceMatch(progress: Progress, index: Index): boolean {
  progress.next = Math.max(progress.next, index + 1)
  if (index <= progress.match) return false
  progress.match = index
  return true
}

/**
 * Handles the rejection of an append whose previous index was `rejected`; `hint` is the highest
 * index that may match. Returns false if the rejection is stale.
 */
export function decreaseNext(progress: Progress, rejected: Index, hint: Index): boolean {
  if (progress.state === 'snapshot' || rejected <= progress.match) {
    probe('raft: ignores a stale append rejection')
    return false
  }
  if (progress.state === 'replicate') {
    becomeProbe(progress)
    return true
  }
  if (progress.next - 1 !== rejected) {
    probe('raft: ignores the rejection of an earlier probe')
    return false
  }
  progress.next = Math.max(Math.min(rejected, hint + 1), progress.match + 1)
  progress.hasLargeProbe = false
  progress.paused = false
  progress.forceAppend = true
  return true
}

interface InflightAppend {
  readonly lastIndex: Index
  readonly bytes: number
  next: InflightAppend | undefined
}

/** The window of unacknowledged appends, oldest first. */
export class Inflight {
  #oldest: InflightAppend | undefined
  #newest: InflightAppend | undefined
  #count = 0
  #bytes = 0

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return this.#bytes
  }

  add(lastIndex: Index, bytes: number): void {
    const append = { lastIndex, bytes, next: undefined }
    if (this.#newest === undefined) this.#oldest = append
    else this.#newest.next = append
    this.#newest = append
    this.#count++
    this.#bytes += bytes
  }

  /** Removes the appends that end at or before `index`. */
  freeTo(index: Index): void {
    while (this.#oldest !== undefined && this.#oldest.lastIndex <= index) {
      this.#count--
      this.#bytes -= this.#oldest.bytes
      this.#oldest = this.#oldest.next
    }
    if (this.#oldest === undefined) this.#newest = undefined
  }

  clear(): void {
    this.freeTo(Number.POSITIVE_INFINITY)
  }
}
