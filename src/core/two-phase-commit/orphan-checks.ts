import type { Clock } from '../../base/platform/clock.ts'
import { DECIDE_SINCE } from '../../base/protocol/formats.ts'
import type { Replica } from '../replication/replica.ts'
import type { PreparedPart } from '../state/intents.ts'
import { type CommandOutcome, decisionOf } from './coordinator.ts'
import type { Resolver } from './resolver.ts'

/** The interval of the checks, and the age from which they query a prepared part. */
const CHECK_MS = 250
/** The most parts of one partition that are queried after one has turned out to be an orphan. */
const QUERIES_MAX = 16

/**
 * Ends the prepared parts that have lost their coordinator. Participants must do this, because a
 * coordinator that fails before DECIDE leaves no record for the anchor's next leader.
 *
 * Under overload all parts are old, and work for each would slow them down further. So a check
 * queries one part per partition, and more only if that is an orphan.
 */
export class OrphanChecks {
  readonly #resolver: Resolver
  readonly #clock: Clock
  readonly #partAgeMsMax: number
  #nextAt = 0

  constructor(resolver: Resolver, clock: Clock, partAgeMsMax: number) {
    this.#resolver = resolver
    this.#clock = clock
    this.#partAgeMsMax = partAgeMsMax
  }

  /** Call at each tick, with the leaders that have prepared parts. */
  tick(leaders: readonly Replica[]): void {
    const now = this.#clock.monotonic()
    if (now < this.#nextAt) return
    this.#nextAt = now + Math.min(CHECK_MS, this.#partAgeMsMax)
    for (const replica of leaders) this.#check(replica)
  }

  #check(replica: Replica): void {
    const { group, state, clock } = replica
    const now = clock.peek()
    const suspects: PreparedPart[] = []
    for (const part of state.transactions.parts()) {
      const { ref, time } = part
      // The coordinator recovers the transactions of its own partition.
      if (ref.anchor === group) continue
      if (now - time > this.#partAgeMsMax) this.#resolver.push(ref, group)
      else if (now - time > CHECK_MS && suspects.length <= QUERIES_MAX) {
        // An anchor that does not answer must not keep the parts of other anchors from their turn.
        if (awaitsDecision(replica, part) && !this.#resolver.isQuerying(ref)) suspects.push(part)
      }
    }
    const [oldest, ...others] = suspects
    if (oldest === undefined || replica.clusterVersion < DECIDE_SINCE) return
    this.#pushIfOrphaned(replica, oldest, () => {
      for (const part of others) this.#pushIfOrphaned(replica, part)
    })
  }

  #pushIfOrphaned(replica: Replica, part: PreparedPart, onOrphan?: () => void): void {
    this.#resolver.queryOutcome(part.ref, (outcome) => {
      // The anchor also forgets a transaction whose RESOLVE has overtaken this answer.
      if (!mayLackCoordinator(outcome) || !awaitsDecision(replica, part)) return
      this.#resolver.push(part.ref, replica.group)
      onOrphan?.()
    })
  }
}

const awaitsDecision = ({ state, intentWaits }: Replica, part: PreparedPart): boolean =>
  state.transactions.part(part.ref) === part && !intentWaits.isDecided(part)

/** A committed transaction has a record, from which any leader of its anchor resolves it. */
function mayLackCoordinator(outcome: CommandOutcome): boolean {
  if (outcome.type !== 'result') return false
  return outcome.result.type !== 'pending' && decisionOf(outcome.result) !== 'committed'
}
