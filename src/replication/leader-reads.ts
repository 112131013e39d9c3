import { probe } from '../platform/code-probe.ts'
import { encodeRead } from '../protocol/read.ts'
import type { Index } from '../raft/types.ts'
import type { KeyRecord } from '../state/keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { ok, type ReplyContent, type Responder } from './commands.ts'
import type { ReplicaDeps } from './ports.ts'
import type { Replica } from './replica.ts'

/** What stood in the state that a read is answered by. */
interface ReadSource {
  readonly key: Uint8Array
  readonly applied: Index
  /** Where the key may turn out to be absent. */
  readonly absentSince: Index
}

/** Answers strong reads of one replica by its present state, when it is known to be the group's. */
export class LeaderReads {
  readonly #replica: Replica
  readonly #deps: ReplicaDeps
  readonly #expired = new ExpiredReads()

  constructor(replica: Replica, deps: ReplicaDeps) {
    this.#replica = replica
    this.#deps = deps
  }

  /** May first commit the time, or ask what became of a transaction. */
  answer(key: Uint8Array, responder: Responder): void {
    const { state, intentWaits } = this.#replica
    const old = state.read(key)
    const intent = state.transactions.intentOn(key)
    // Of now: while somebody is asked about an intent, the state goes on.
    const mayBeAbsent = old === undefined || intent !== undefined
    const absentSince = mayBeAbsent ? state.absentSince(key) : 0
    const source = { key, applied: state.applied.index, absentSince }
    if (intent === undefined) {
      this.#respond(old, source, responder)
      return
    }
    intentWaits.read({ intent, old }, responder, {
      answer: (record) => this.#respond(record, source, responder),
      retry: () => this.#deps.readStrong(this.#replica, key, responder)
    })
  }

  /** Reads whose keys have expired by the clock alone, see ExpiredReads. */
  takeExpired(): TakenReads | undefined {
    return this.#expired.take((key, responder) => this.#expire(key, responder))
  }

  #respond(record: KeyRecord | undefined, source: ReadSource, responder: Responder): void {
    const { state, clock } = this.#replica
    const now = record?.expiresAt === undefined ? state.time : clock.now()
    if (record?.expiresAt === undefined || now < record.expiresAt) {
      responder.respond(ok(source.applied, encodeRead(record, now, source.absentSince)))
      return
    }
    this.#expire(source.key, responder)
  }

  /** The clock says that it has expired: so does an entry, once no transaction holds it. */
  #expire(key: Uint8Array, responder: Responder): void {
    // While it was asked what became of a transaction the group may have got another leader, and
    // the replica may have left: nobody would take up what waits here (seed 399717).
    if (!this.#replica.isLeader) {
      responder.respond(this.#replica.notLeader())
      return
    }
    const holder = this.#replica.state.transactions.holderOf(key)
    if (holder === undefined) {
      this.#expired.add(key, responder)
      this.#deps.markDirty(this.#replica)
      return
    }
    probe('partition: a key has expired that a transaction holds')
    this.#replica.intentWaits.wait(holder, responder, () => {
      this.#deps.readStrong(this.#replica, key, responder)
    })
  }
}

interface Read {
  readonly key: Uint8Array
  readonly responder: Responder
}

/**
 * Strong reads that met a key past its time. Until an entry says what time it is, the key is still
 * in the state; one such entry serves all reads of a turn.
 */
export class ExpiredReads {
  #reads: Read[] = []

  add(key: Uint8Array, responder: Responder): void {
    this.#reads.push({ key, responder })
  }

  /**
   * Those added since the last call, to be answered once; undefined: none. `held` gets those whose
   * keys a transaction holds by then.
   */
  take(held: (key: Uint8Array, responder: Responder) => void): TakenReads | undefined {
    if (this.#reads.length === 0) return undefined
    const reads = this.#reads
    this.#reads = []
    return {
      answer: (index, state) => {
        for (const { key, responder } of reads) {
          if (state.transactions.holderOf(key) !== undefined) held(key, responder)
          else {
            const since = state.absentSince(key)
            responder.respond(ok(index, encodeRead(state.read(key), state.time, since)))
          }
        }
      },
      refuse: (answer) => {
        for (const { responder } of reads) responder.respond(answer)
      }
    }
  }
}

/** Exactly one of the two is to be called. */
export interface TakenReads {
  /** The entry was applied, at `index`, to `state`. */
  readonly answer: (index: Index, state: StateMachine) => void
  readonly refuse: (answer: ReplyContent) => void
}
