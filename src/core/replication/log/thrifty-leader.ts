import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Raft } from '../../raft/raft.ts'
import type { Index } from '../../raft/types.ts'

/*
 * A commit needs only a majority, yet every follower pays a message, a wake-up and a sync for each
 * entry. So the leader of a busy log sends its entries at once only to the fastest majority, and to
 * the other followers in batches (compare Moraru et al., "There Is More Consensus in Egalitarian
 * Parliaments", SOSP 2013, which calls this thrifty). It repeats two phases:
 *
 * 1. A race. An entry goes to all followers. Those that commit it have won, and the rest are
 *    deferred. So a distant, slow or dead follower is never relied on.
 * 2. A batch. Entries go only to the winners. The first one after BATCH_MS releases the deferred
 *    followers, and is the next race. A log with fewer entries than that has only races.
 *
 * A batch ends early if a commit is late, because a winner or the leader's own disk may have
 * stalled. Raft ends it for a leadership transfer, for an entry without commands, and when it is
 * large (raft/deferral.ts).
 *
 * A follower is deferred only with its consent, which it gives while its node serves no reads or
 * watches (reads/index-queries.ts). If the leader fails, a deferred follower cannot be elected, and
 * its campaign starts that of a winner (raft/election.ts).
 */

const BATCH_MS = 30
/** A batch ends after this time even if no further entry comes. */
export const DEFERRAL_MS_MAX = 40
/** A commit is late after twice the time of the race, plus this. */
const JITTER_MS = 2
/** The most that a stalled follower adds to a write. After a slower race, nobody is deferred. */
export const LATE_MS_MAX = 10

const NEVER = Number.POSITIVE_INFINITY

interface ProposedEntry {
  readonly index: Index
  readonly proposedAt: number
}

interface ThriftyLeaderDeps extends TimeDeps {
  readonly raft: Raft
  /** The entries that this leader has not applied yet, in log order. */
  readonly proposals: readonly ProposedEntry[]
  /** Makes sure that `advance` is called at the end of this turn. */
  markDirty(): void
}

export class ThriftyLeader {
  readonly #deps: ThriftyLeaderDeps
  #race: ProposedEntry | undefined
  #batch = { startedAt: 0, lateMs: 0, isEmpty: true }
  #timer: { readonly at: number; readonly cancel: Cancel } | undefined

  constructor(deps: ThriftyLeaderDeps) {
    this.#deps = deps
  }

  /** Call before the entry is sent. */
  onProposed(entry: ProposedEntry): void {
    const { raft } = this.#deps
    if (entry.proposedAt >= this.#batch.startedAt + BATCH_MS) this.release()
    if (raft.defersFollowers) {
      probe('replication: an entry goes only to a majority')
      this.#batch.isEmpty = false
    } else this.#race ??= entry
    this.#setTimer(this.#deadline)
  }

  /**
   * Call at the end of a turn, before its entry is proposed. The acknowledgements that arrived while
   * this process was busy have been handled by then, and so do not count as late.
   */
  advance(): void {
    const { raft, clock } = this.#deps
    if (this.#race !== undefined && raft.commit >= this.#race.index) this.#endRace(this.#race)
    const deadline = this.#deadline
    if (deadline === NEVER || clock.monotonic() < deadline) return this.#setTimer(deadline)
    if (this.#uncommitted) probe('replication: a late commit releases the deferred followers')
    this.release()
  }

  release(): void {
    this.#deps.raft.step({ type: 'release-followers' })
    this.#setTimer(NEVER)
  }

  #endRace({ proposedAt }: ProposedEntry): void {
    this.#race = undefined
    const now = this.#deps.clock.monotonic()
    const raceMs = now - proposedAt
    if (raceMs > LATE_MS_MAX) return
    const lateMs = Math.min(LATE_MS_MAX, 2 * raceMs + JITTER_MS)
    this.#batch = { startedAt: now, lateMs, isEmpty: true }
    this.#deps.raft.step({ type: 'defer-followers' })
  }

  get #uncommitted(): ProposedEntry | undefined {
    const { proposals, raft } = this.#deps
    return proposals.find(({ index }) => index > raft.commit)
  }

  /** When the deferred followers must be released. */
  get #deadline(): number {
    const { startedAt, lateMs, isEmpty } = this.#batch
    if (isEmpty || !this.#deps.raft.defersFollowers) return NEVER
    return Math.min(startedAt + DEFERRAL_MS_MAX, (this.#uncommitted?.proposedAt ?? NEVER) + lateMs)
  }

  #setTimer(at: number): void {
    if (at === (this.#timer?.at ?? NEVER)) return
    this.#timer?.cancel()
    this.#timer = undefined
    if (at === NEVER) return
    const { clock, timers, markDirty } = this.#deps
    const cancel = timers.after(Math.max(0, Math.ceil(at - clock.monotonic())), () => {
      this.#timer = undefined
      markDirty()
    })
    this.#timer = { at, cancel }
  }
}
