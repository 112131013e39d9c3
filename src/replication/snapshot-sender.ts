import type { Clock, Timers } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { type DiskFault, diskDamage } from '../platform/disk.ts'
import type { NodeId, ReplicaId } from '../protocol/ids.ts'
import {
  encodeSnapshotChunk,
  encodeStatePage,
  type SnapshotReply,
  type StateEntry
} from '../protocol/node-messages.ts'
import { encodeMark } from '../raft/codec.ts'
import type { SnapshotMark, Term } from '../raft/types.ts'
import { isSoundRecord } from '../state/keys.ts'
import { REPLACE_NODE } from '../storage/errors.ts'
import type { GroupView } from '../storage/write-back-cache.ts'
import type { Replica } from './replica.ts'

/** All soft: a node takes what another sends. */
export interface SnapshotLimits {
  /** Sent to one follower and not acknowledged. */
  readonly snapshotWindowBytes: number
  /** A chunk takes entries until they are this much. */
  readonly snapshotChunkBytes: number
  /** Entries read from the store at once. */
  readonly snapshotPageEntries: number
}

export interface SenderShell {
  /** False: not sent; the chunk is sent again later. */
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => boolean
  /** Whether there is a link to that node now. */
  readonly isLinked: (node: NodeId) => boolean
  readonly pace: Pace
  readonly now: () => number
  readonly limits: SnapshotLimits
  /** The node has ended: nothing may be read any more. */
  readonly isStopped: () => boolean
  /** The state cannot be read. Nothing is called after it. */
  readonly fault: (fault: Error) => void
  /** Called once: whether the follower has the whole snapshot. */
  readonly ended: (sender: SnapshotSender, ok: boolean) => void
}

export interface SenderOptions {
  readonly replica: Replica
  readonly to: ReplicaId
  readonly node: NodeId
  readonly transfer: number
  readonly mark: SnapshotMark
  readonly view: GroupView
}

interface Chunk {
  readonly sequence: number
  readonly last: boolean
  readonly page: Uint8Array
}

const NOTHING = new Uint8Array(0)

/** Without an acknowledgement for so long, what is not acknowledged is sent again. */
const RESEND_MS = 1_000
/** And after so long the transfer is given up; Raft asks for another if it is still wanted. */
const SILENCE_MS_MAX = 10_000
/**
 * Without a link for so long the follower will need another state. Until then it keeps what it has,
 * and the transfer goes on behind that: a state that takes longer than links last arrives, too.
 */
export const GONE_MS_MAX = 60_000

/**
 * Streams one group's durable state to one follower, a bounded number of bytes ahead of its
 * answers.
 */
export class SnapshotSender {
  readonly options: SenderOptions
  readonly #shell: SenderShell
  readonly #term: Term
  readonly #mark: Uint8Array
  #unacknowledged: Chunk[] = []
  #unacknowledgedBytes = 0
  #sequence = 0
  /** Read and not sent. */
  #waiting: StateEntry[] = []
  #waitingBytes = 0
  #isInLine = false
  #after: Uint8Array | undefined
  #readAll = false
  #reading = false
  #lastSent = false
  /** When it answered, or had nothing left to answer to. */
  #heardAt: number
  #sentAt: number
  #goneAt: number | undefined
  #ended = false
  /** Of the state, that the follower has. */
  keptBytes = 0

  constructor(options: SenderOptions, shell: SenderShell) {
    this.options = options
    this.#shell = shell
    this.#term = options.replica.raft.status.term
    this.#mark = encodeMark(options.mark)
    this.#heardAt = shell.now()
    this.#sentAt = this.#heardAt
    this.#fill()
  }

  /** There is a link, and nobody answers. */
  get isStuck(): boolean {
    if (this.#unacknowledged.length === 0 || this.#goneAt !== undefined) return false
    return this.#shell.now() - this.#heardAt > RESEND_MS
  }

  reply({ next, outcome }: SnapshotReply): void {
    if (this.#ended) return
    this.#heardAt = this.#shell.now()
    if (outcome !== 'more') {
      if (outcome === 'refused') sometimes('partition: a snapshot is refused')
      this.#end(outcome === 'done')
      return
    }
    while (this.#unacknowledged.length > 0 && (this.#unacknowledged[0]?.sequence ?? 0) < next) {
      const { length } = this.#unacknowledged.shift()?.page ?? NOTHING
      this.#unacknowledgedBytes -= length
      this.keptBytes += length
    }
    this.#fill()
  }

  tick(): void {
    if (this.#ended) return
    const { status } = this.options.replica.raft
    const now = this.#shell.now()
    if (status.role !== 'leader' || status.term !== this.#term) {
      sometimes('partition: a leader falls while it sends a snapshot')
      this.#end(false)
    } else if (this.options.mark.index + 1 < status.firstIndex) {
      // The entries that follow it are gone: it would lead to another snapshot.
      sometimes('partition: the log goes on without a snapshot')
      this.#end(false)
    } else if (!this.#shell.isLinked(this.options.node)) {
      this.#goneAt ??= now
      if (now - this.#goneAt > GONE_MS_MAX) this.#end(false)
    } else if (this.#goneAt !== undefined) this.#resume(now)
    else if (this.#unacknowledged.length > 0) this.#press(now)
  }

  /** The link is back. */
  #resume(now: number): void {
    this.#goneAt = undefined
    this.#heardAt = now
    sometimes('partition: a snapshot goes on over another link')
    this.#sendAgain(now)
  }

  /** Somebody owes an answer. */
  #press(now: number): void {
    if (now - this.#heardAt > SILENCE_MS_MAX) {
      sometimes('partition: nobody answers to a snapshot')
      this.#end(false)
    } else if (now - Math.max(this.#heardAt, this.#sentAt) > RESEND_MS) {
      sometimes('partition: sends chunks once more')
      this.#sendAgain(now)
    }
  }

  #sendAgain(now: number): void {
    this.#sentAt = now
    for (const chunk of this.#unacknowledged) {
      this.#shell.pace.spend(chunk.page.length)
      this.#send(chunk)
    }
  }

  get #isOver(): boolean {
    return this.#ended || this.#shell.isStopped()
  }

  /** Reads until there is a whole chunk, and gets in line with it. */
  #fill(): void {
    const { snapshotWindowBytes, snapshotChunkBytes } = this.#shell.limits
    const isFull = this.#unacknowledgedBytes >= snapshotWindowBytes
    if (this.#isOver || this.#lastSent || this.#isInLine || isFull) return
    if (this.#waitingBytes < snapshotChunkBytes && !this.#readAll) {
      this.#read()
      return
    }
    this.#isInLine = true
    this.#shell.pace.turn(() => {
      this.#isInLine = false
      if (this.#isOver) return 0
      const bytes = this.#sendNext()
      this.#fill()
      return bytes
    })
  }

  #sendNext(): number {
    const { snapshotChunkBytes } = this.#shell.limits
    let count = 0
    let bytes = 0
    while (count < this.#waiting.length && bytes < snapshotChunkBytes) {
      bytes += entryBytes(this.#waiting[count++] as StateEntry)
    }
    const page = encodeStatePage(this.#waiting.splice(0, count))
    this.#waitingBytes -= bytes
    const last = this.#readAll && this.#waiting.length === 0
    const chunk = { sequence: this.#sequence++, last, page }
    this.#lastSent = last
    this.#sentAt = this.#shell.now()
    if (this.#unacknowledged.length === 0) this.#heardAt = this.#sentAt
    this.#unacknowledged.push(chunk)
    this.#unacknowledgedBytes += page.length
    this.#send(chunk)
    return page.length
  }

  #send({ sequence, last, page }: Chunk): void {
    const { replica, to, node, transfer } = this.options
    const { group, id: from } = replica
    const term = this.#term
    const chunk = { group, from, to, term, transfer, sequence, last, mark: this.#mark }
    this.#shell.send(node, encodeSnapshotChunk(chunk, page))
  }

  #read(): void {
    if (this.#reading) return
    this.#reading = true
    this.options.view.page(
      this.#after,
      this.#shell.limits.snapshotPageEntries,
      (fault, entries) => {
        this.#reading = false
        if (this.#ended) return
        const problem = fault ?? this.#damage(entries)
        if (problem !== undefined) {
          this.#shell.fault(problem)
          return
        }
        for (const entry of entries) {
          this.#waiting.push(entry)
          this.#waitingBytes += entryBytes(entry)
        }
        this.#after = entries.at(-1)?.[0]
        this.#readAll = entries.length === 0
        this.#fill()
      }
    )
  }

  /** The follower would refuse it, and ask again: who has it must not go on. */
  #damage(entries: readonly StateEntry[]): DiskFault | undefined {
    if (entries.every(([key, record]) => isSoundRecord(key, record))) return undefined
    const { group } = this.options.replica
    return diskDamage(`the state of group ${group} is damaged on disk. ${REPLACE_NODE}`)
  }

  #end(ok: boolean): void {
    this.#ended = true
    this.options.view.release()
    this.#shell.ended(this, ok)
  }
}

const entryBytes = ([key, value]: StateEntry): number => key.length + value.length

export interface PaceOptions {
  readonly clock: Clock
  readonly timers: Timers
  /** Asked anew each time. */
  readonly bytesPerSecond: () => number
}

/** What was not sent is saved up for so long only: after a rest nothing leaves in a rush. */
const SAVED_MS = 50
/** So soon another rate holds, however long the wait by the old one would be. */
const WAIT_MS_MAX = 100

/**
 * Shares a number of bytes a second among those who send: each sends one piece when its turn comes,
 * and the next waits until that is paid for.
 */
export class Pace {
  readonly #options: PaceOptions
  readonly #waiting: (() => number)[] = []
  /** Bytes that may leave now; below 0: what is not paid for yet. */
  #balance = 0
  #countedAt = Number.NEGATIVE_INFINITY
  #isRunning = false

  constructor(options: PaceOptions) {
    this.#options = options
  }

  /** Calls `send` in its turn, perhaps before this returns; it tells how many bytes it sent. */
  turn(send: () => number): void {
    this.#waiting.push(send)
    if (!this.#isRunning) this.#run()
  }

  /** Counts bytes that left without a turn. */
  spend(bytes: number): void {
    this.#balance -= bytes
  }

  #run(): void {
    this.#isRunning = true
    while (this.#waiting.length > 0) {
      const waitMs = this.#waitMs()
      if (waitMs > 0) {
        this.#options.timers.after(Math.min(waitMs, WAIT_MS_MAX), () => this.#run())
        return
      }
      this.#balance -= this.#waiting.shift()?.() ?? 0
    }
    this.#isRunning = false
  }

  #waitMs(): number {
    const { clock, bytesPerSecond } = this.#options
    const now = clock.monotonic()
    const perMs = bytesPerSecond() / 1_000
    const saved = this.#balance + (now - this.#countedAt) * perMs
    this.#balance = Math.min(saved, SAVED_MS * perMs)
    this.#countedAt = now
    return this.#balance >= 0 ? 0 : Math.ceil(-this.#balance / perMs)
  }
}
