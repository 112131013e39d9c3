import { type Operation, operationTypeOf } from '../protocol/command.ts'
import type { Ready } from '../raft/types.ts'
import type { ReplicaEvent } from '../replication/ports.ts'
import type { Replica } from '../replication/replica.ts'
import { decodeBody } from '../state/log-entry.ts'
import type { SimulatedNode } from './node.ts'

/** The step of a protocol. */
export type Step =
  /** A leader appends a command of this kind. */
  | Operation['type']
  /** A replica takes entries and learns of a new term by them, in one batch. */
  | 'term'
  /** A leader appends other members. */
  | 'members'
  /** A replica learns that other members are committed. */
  | 'members-committed'
  /** A replica is made that waits for its state. */
  | 'blank'
  | ReplicaEvent

/** Tells when a replica takes a step, so that a fault can strike between it and the next. */
export class Steps {
  readonly #awaited = new Set<{
    readonly step: Step
    readonly strike: (at: SimulatedNode) => void
  }>()

  /** `strike` is called whenever a replica is about to take `step`. The result ends that. */
  await(step: Step, strike: (at: SimulatedNode) => void): () => void {
    const one = { step, strike }
    this.#awaited.add(one)
    return () => {
      this.#awaited.delete(one)
    }
  }

  /** See Onlooker. */
  opened(node: SimulatedNode, { state }: Replica): void {
    if (state.applied.index === 0) this.#take(node, new Set(['blank']))
  }

  /** See Onlooker. */
  passes(node: SimulatedNode, passage: ReplicaEvent): void {
    this.#take(node, new Set([passage]))
  }

  /** See Onlooker. */
  obeys(node: SimulatedNode, { raft }: Pick<Replica, 'raft'>, ready: Ready): void {
    if (this.#awaited.size === 0) return
    const taken = raft.isLeader ? appended(ready) : new Set<Step | undefined>()
    if (ready.entries.length > 0 && ready.hardState !== undefined) taken.add('term')
    if (ready.committed.some(({ kind }) => kind === 'configuration')) taken.add('members-committed')
    this.#take(node, taken)
  }

  #take(node: SimulatedNode, taken: ReadonlySet<Step | undefined>): void {
    for (const { step, strike } of [...this.#awaited]) if (taken.has(step)) strike(node)
  }
}

function appended({ entries }: Ready): Set<Step | undefined> {
  const taken = new Set<Step | undefined>()
  for (const { kind, data } of entries) {
    if (kind === 'configuration') taken.add('members')
    if (kind !== 'command') continue
    for (const command of decodeBody(data).commands) taken.add(operationTypeOf(command))
  }
  return taken
}
