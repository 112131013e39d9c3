import { type Operation, operationTypeOf } from '../../../src/base/protocol/commands/command.ts'
import type { Entry, Ready } from '../../../src/core/raft/types.ts'
import type { LogPort } from '../../../src/core/replication/partition/replica-port.ts'
import type { ReplicaEvent } from '../../../src/core/replication/ports.ts'
import { decodeBody } from '../../../src/core/state/log/log-entry.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'

export type ProtocolStep =
  /** A leader appends a command of this kind. */
  | Operation['type']
  /** A replica persists entries and a new hard state in one batch. */
  | 'term'
  /** A leader appends a configuration. */
  | 'members'
  /** A replica learns that a configuration is committed. */
  | 'members-committed'
  /** An empty replica is opened and waits for a snapshot. */
  | 'blank'
  | ReplicaEvent

type EntryListener = (at: SimulatedNode, log: LogPort, entry: Entry) => void

/** Reports the protocol steps of replicas, so that faults can be injected between two steps. */
export class ProtocolSteps {
  readonly #subscribers = new Set<{
    readonly step: ProtocolStep
    readonly inject: (at: SimulatedNode) => void
  }>()
  readonly #entryListeners = new Set<EntryListener>()

  /** Calls `inject` whenever a replica is about to take `step`. Returns a function to cancel. */
  subscribe(step: ProtocolStep, inject: (at: SimulatedNode) => void): () => void {
    const one = { step, inject }
    this.#subscribers.add(one)
    return () => {
      this.#subscribers.delete(one)
    }
  }

  /** Calls `listener` for each committed entry that a replica is about to apply. */
  beforeApply(listener: EntryListener): () => void {
    this.#entryListeners.add(listener)
    return () => {
      this.#entryListeners.delete(listener)
    }
  }

  onOpened(node: SimulatedNode, { states }: LogPort): void {
    if (states.applied.index === 0) this.#notify(node, new Set(['blank']))
  }

  onEvent(node: SimulatedNode, event: ReplicaEvent): void {
    this.#notify(node, new Set([event]))
  }

  onReady(node: SimulatedNode, log: LogPort, ready: Ready): void {
    for (const entry of ready.committed)
      for (const listener of this.#entryListeners) listener(node, log, entry)
    if (this.#subscribers.size === 0) return
    const steps = log.raft.isLeader ? appended(ready) : new Set<ProtocolStep | undefined>()
    if (ready.entries.length > 0 && ready.hardState !== undefined) steps.add('term')
    if (ready.committed.some(({ kind }) => kind === 'configuration')) steps.add('members-committed')
    this.#notify(node, steps)
  }

  #notify(node: SimulatedNode, steps: ReadonlySet<ProtocolStep | undefined>): void {
    for (const { step, inject } of [...this.#subscribers]) if (steps.has(step)) inject(node)
  }
}

function appended({ entries }: Ready): Set<ProtocolStep | undefined> {
  const steps = new Set<ProtocolStep | undefined>()
  for (const { kind, data } of entries) {
    if (kind === 'configuration') steps.add('members')
    if (kind !== 'command') continue
    for (const command of decodeBody(data).commands) steps.add(operationTypeOf(command))
  }
  return steps
}
