import { mayPass } from '../../../base/platform/disk.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { ABSENT_MS, RECENT_MS } from '../../../base/protocol/timing.ts'
import type { Part } from '../../runtime/part.ts'
import type { NodeDeps } from '../../runtime/ports.ts'

/** A copy that is written over the original is noticed once it is this old. */
const RENEWAL_MS = 1_000
/** On a slow disk, renewals get only this share of the time. */
const RENEWAL_SHARE_MAX = 1 / 8
const ADVICE =
  'start them, or remove them from the cluster. If they are lost, see "Moving a data directory" ' +
  'in docs/repairing-a-cluster.md'

type Deps = Pick<NodeDeps, 'clock' | 'logger' | 'origin'>

/**
 * Holds back a node whose directory is a copy. It may have been moved, or it may be an old copy
 * that has forgotten votes and entries, and any silent member may be the only one that can tell. So
 * the node takes no part in Raft until every member has answered a boot query. A member does that
 * only after it has accepted the node's hello.
 */
export class CopyCheck implements Part {
  readonly #deps: Deps
  /** Undefined while the node belongs to no cluster. */
  readonly #others: () => readonly NodeId[] | undefined
  /** The members that have answered. Undefined once the directory counts as the original. */
  #answered: Set<NodeId> | undefined
  #warnAt: number
  #renewAt = 0

  constructor(deps: Deps, others: () => readonly NodeId[] | undefined) {
    this.#deps = deps
    this.#others = others
    this.#answered = deps.origin?.isCopy ? new Set() : undefined
    this.#warnAt = deps.clock.monotonic() + ABSENT_MS
  }

  get isPending(): boolean {
    return this.#answered !== undefined && this.#awaited.length > 0
  }

  /** Why the node is not ready, if that is because of this check. */
  get reason(): string | undefined {
    if (!this.isPending) return undefined
    return `the data directory is a copy, and waits for the members ${this.#awaited.join(', ')}`
  }

  get #awaited(): readonly NodeId[] {
    return this.#others()?.filter((member) => this.awaits(member)) ?? []
  }

  awaits(member: NodeId): boolean {
    return this.#answered?.has(member) === false
  }

  onAnswer(member: NodeId): void {
    this.#answered?.add(member)
  }

  tick(now: number): void {
    if (this.isPending) return this.#warnIfDue(now)
    if (this.#answered !== undefined) {
      this.#deps.logger.log('info', 'copied data directory accepted')
      this.#answered = undefined
    }
    // Nobody could tell an old copy of a single node, so one renewal is enough.
    const isDue = this.#renewAt === 0 || (now >= this.#renewAt && Boolean(this.#others()?.length))
    if (isDue) this.#renew(now)
  }

  #warnIfDue(now: number): void {
    if (now < this.#warnAt) return
    this.#warnAt = now + RECENT_MS
    const fields = { members: this.#awaited.join(' '), advice: ADVICE }
    this.#deps.logger.log('warn', 'copied data directory waits for members', fields)
  }

  #renew(startedAt: number): void {
    this.#renewAt = Number.POSITIVE_INFINITY
    this.#deps.origin?.renew((fault) => {
      if (fault !== undefined && !mayPass(fault)) throw fault
      const tookMs = Math.min(RENEWAL_MS, this.#deps.clock.monotonic() - startedAt)
      this.#renewAt = startedAt + Math.max(RENEWAL_MS, tookMs / RENEWAL_SHARE_MAX)
    })
  }
}
