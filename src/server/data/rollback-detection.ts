import type { Clock } from '../../platform/clock.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import type { Hello } from '../../protocol/handshake.ts'
import type { StoreId } from '../../protocol/ids.ts'
import type { FlushNotes } from '../../replication/flusher.ts'
import type { NodeLog } from '../../storage/log.ts'
import type { ClusterClock } from '../cluster/cluster-clock.ts'
import type { ClockNote } from './clock-record.ts'
import { LOG_END_KEY, lifeKey, noteWrite, readNote } from './node-records.ts'

interface SeenLife {
  readonly bootCount: number
  readonly bootNonce: number
  durableSequence: number
  /** The store has it, or is about to. */
  noted: boolean
}

type Life = Pick<Hello, 'storeId' | 'bootCount' | 'bootNonce' | 'durableSequence'>

/**
 * What this node has seen of the disks of others: a disk that is behind that was put back from a
 * copy, has voted before and forgot it (design §4). Kept in the store too, or a restart of all
 * nodes would make all of them forget.
 */
export class Lives {
  readonly #store: Pick<StateStore, 'get'>
  readonly #seen = new Map<StoreId, SeenLife>()

  constructor(store: Pick<StateStore, 'get'>) {
    this.#store = store
  }

  /** Whether the disk of `hello` has gone back in time, or is one of two copies. */
  isStale(hello: Life): boolean {
    const seen = this.#find(hello.storeId)
    if (seen === undefined) return false
    return (
      hello.bootCount < seen.bootCount ||
      (hello.bootCount === seen.bootCount && hello.bootNonce !== seen.bootNonce) ||
      // Within one life a hello may have been written before a status that came earlier.
      (hello.bootCount > seen.bootCount && hello.durableSequence < seen.durableSequence)
    )
  }

  /** Requires: it is not stale. */
  saw({ storeId, bootCount, bootNonce, durableSequence }: Life): void {
    const seen = this.#find(storeId)
    if (seen?.bootCount === bootCount) this.advanced(storeId, durableSequence)
    else this.#seen.set(storeId, { bootCount, bootNonce, durableSequence, noted: false })
  }

  /** Its disk must never again be behind `sequence`. */
  advanced(storeId: StoreId, sequence: number): void {
    const seen = this.#find(storeId)
    if (seen === undefined || sequence <= seen.durableSequence) return
    seen.durableSequence = sequence
    seen.noted = false
  }

  /** It is of no member of the cluster, and its link is down. */
  forget(storeId: StoreId): void {
    this.#seen.delete(storeId)
  }

  /** What the store does not have yet, of the disks that `isKnown`: they are a bounded number. */
  notes(isKnown: (storeId: StoreId) => boolean): StateWrite[] {
    const notes: StateWrite[] = []
    for (const [storeId, life] of this.#seen) {
      if (life.noted || !isKnown(storeId)) continue
      life.noted = true
      const { bootCount, bootNonce, durableSequence } = life
      notes.push(noteWrite(lifeKey(storeId), [bootCount, bootNonce, durableSequence]))
    }
    return notes
  }

  #find(storeId: StoreId): SeenLife | undefined {
    const known = this.#seen.get(storeId)
    if (known !== undefined) return known
    const note = readNote(this.#store, lifeKey(storeId), 3)
    if (note === undefined) return undefined
    const [bootCount = 0, bootNonce = 0, durableSequence = 0] = note
    const life = { bootCount, bootNonce, durableSequence, noted: true }
    this.#seen.set(storeId, life)
    return life
  }
}

/** Notes wait so long for a flush to go with. */
const WAIT_MS_MAX = 10_000

export interface NotesShell {
  readonly clock: Clock
  readonly log: Pick<NodeLog, 'durableSequence'>
  /** What is new of the disks of others. */
  readonly lives: () => readonly StateWrite[]
  readonly time: ClusterClock
  readonly clockNote: ClockNote
}

/**
 * What this node writes down to know a disk that went back in time: how far its own log was durable
 * (a log cut at a record's end looks whole), and how far those of others were. And what time it is,
 * at once when the clock was set.
 */
export class NodeNotes implements FlushNotes {
  readonly #shell: NotesShell
  #takenAt: number
  #logEnd = 0

  constructor(shell: NotesShell) {
    this.#shell = shell
    this.#takenAt = shell.clock.monotonic()
  }

  get due(): boolean {
    const { clock, clockNote, time } = this.#shell
    return clock.monotonic() - this.#takenAt >= WAIT_MS_MAX || clockNote.isStale(time)
  }

  take(): readonly StateWrite[] {
    this.#takenAt = this.#shell.clock.monotonic()
    const notes = [...this.#shell.lives()]
    const { log, clockNote, time } = this.#shell
    if (log.durableSequence !== this.#logEnd) {
      this.#logEnd = log.durableSequence
      notes.push(noteWrite(LOG_END_KEY, [this.#logEnd]))
    }
    if ((notes.length > 0 && time.isKnown) || clockNote.isStale(time))
      notes.push(clockNote.write(time))
    return notes
  }
}
