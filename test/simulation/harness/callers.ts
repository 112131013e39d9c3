import type { CallContext } from '../../../src/operations/call-context.ts'
import { createCallContext } from '../../../src/operations/call-context.ts'
import { readSnapshot, type SnapshotOutcome } from '../../../src/operations/snapshot-read.ts'
import type { Cancel } from '../../../src/platform/clock.ts'
import type { Random } from '../../../src/platform/random.ts'
import type { GroupId } from '../../../src/protocol/ids.ts'
import { mergeExpiries } from '../../../src/protocol/read.ts'
import { consistencyOf } from '../../../src/routing/call.ts'
import type { RequestRouter } from '../../../src/routing/request-router.ts'
import type {
  CallOperation,
  CallOutcome,
  MinApplied,
  ObservedGroup
} from '../../../src/routing/types.ts'
import type { SimulatedClient } from '../../../src/simulation/client.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import {
  type KeyRead,
  keyNameOf,
  type TransactionInvariants
} from '../../../src/simulation/invariants/transactions.ts'
import type { SimulatedNode } from '../../../src/simulation/node.ts'
import type { Process } from '../../../src/simulation/simulator.ts'

/** Somebody who calls the store and remembers, as one session, what was answered. */
export interface Caller {
  readonly name: string
  readonly session: string
  /** Of the process that calls now. */
  readonly process: Process
  /** Overrides the limit on concurrent calls of its transactions. */
  readonly callsMax?: number | undefined
  /** Judges what it is shown; absent: nobody does. */
  readonly invariants?: TransactionInvariants
  /** `lost` is called instead of `done` when nobody can answer any more. The result gives up. */
  call(
    operation: CallOperation,
    timeoutMs: number,
    done: (outcome: CallOutcome) => void,
    onKilled: () => void
  ): Cancel
}

/** What a caller is told where nobody can answer any more. */
export const KILLED: CallOutcome = {
  ok: false,
  failure: { code: 'unknown_outcome', message: 'its process died', outcome: 'unknown' }
}

/**
 * What the library runs transactions by, for `caller`. A process that dies leaves its transaction
 * to its fate; who waits for it hears so, in `life`.
 */
export function contextOf(caller: Caller, { clock, timers }: Process, random: Random): CallContext {
  const call: CallContext['call'] = (operation, { timeoutMs }, done) => {
    return caller.call(operation, timeoutMs, done, () => done(KILLED))
  }
  const own = { call, clock, timers, random }
  const shared = contexts.get(caller) ?? createCallContext(own, caller.callsMax)
  contexts.set(caller, shared)
  return { ...shared, ...own }
}

/** All transactions of one caller or router share their queues and locks. */
const contexts = new WeakMap<Caller | RequestRouter, CallContext>()

export function routerContext(router: RequestRouter): CallContext {
  const context = contexts.get(router) ?? createCallContext(router)
  contexts.set(router, context)
  return context
}

/** `caller`, whose every answer the oracles of `cluster` judge as it comes. */
export function withChecks(cluster: SimulatedCluster, caller: Caller): Caller {
  return {
    name: caller.name,
    callsMax: caller.callsMax,
    invariants: cluster.invariants.transactions,
    get session() {
      return caller.session
    },
    get process() {
      return caller.process
    },
    call(operation, timeoutMs, done, onKilled) {
      const { session } = caller
      const { invariants, sim } = cluster
      const called = sim.now
      const startedAt = invariants.transactions.beginRead()
      const consistency = consistencyOf(operation)
      const check = (outcome: CallOutcome): void => {
        if (outcome.ok) {
          const kind = outcome.kind === 'get' || outcome.kind === 'scan' ? 'get' : 'mutate'
          for (const { group, applied } of observedGroups(outcome)) {
            const answer = { session, kind, consistency, group, applied, called } as const
            invariants.answers.onAnswer(answer, sim.now)
          }
          if (operation.kind === 'get' && outcome.kind === 'get' && consistency === 'strong') {
            const revision = outcome.record?.revision ?? 0
            invariants.transactions.checkRead([[keyNameOf(operation.key), revision]], startedAt)
          }
          if (outcome.kind === 'transact') {
            invariants.transactions.onOutcome(outcome.id, outcome.decision.type)
          }
        }
        done(outcome)
      }
      return caller.call(operation, timeoutMs, check, onKilled)
    }
  }
}

/** As readSnapshot, for `caller`, whose oracle judges whether it ever stood so. */
export function readCheckedSnapshot(
  { invariants }: Caller,
  context: CallContext,
  { keys, timeoutMs }: { readonly keys: readonly Uint8Array[]; readonly timeoutMs: number },
  done: (read: SnapshotOutcome) => void
): void {
  const startedAt = invariants?.beginRead() ?? 0
  readSnapshot(context, keys, { timeoutMs }, (read) => {
    if (read.ok) {
      const shown = read.records.map((record, i): KeyRead => {
        return [keyNameOf(keys[i] as Uint8Array), record?.revision ?? 0]
      })
      invariants?.checkRead(shown, startedAt)
    }
    done(read)
  })
}

/** The moments that an answer shows, one in each group it is about. */
function observedGroups(outcome: CallOutcome & { ok: true }): readonly ObservedGroup[] {
  if (outcome.kind === 'watch') return []
  return outcome.kind === 'transact' ? outcome.groups : [outcome]
}

/** What it takes to find out that no node takes connections. */
const CONNECT_FAILURE_MS = 50
const NO_NODE: CallOutcome = {
  ok: false,
  failure: { code: 'unavailable', message: 'no node is there', outcome: 'not_applied' }
}

/** Half of all callers may make few calls of transactions at once, so that some wait in line. */
function callsMaxOf({ random }: Process): number | undefined {
  const drawn = random.fork('turns')
  return drawn.below(2) === 0 ? undefined : 1 + drawn.below(4)
}

/** Each life of a client is a session: its machine keeps what it has seen. */
export function clientCaller(client: SimulatedClient): Caller {
  return {
    name: client.name,
    callsMax: callsMaxOf(client.process),
    get session() {
      return client.process.name
    },
    get process() {
      return client.process
    },
    call: (operation, timeoutMs, done, onKilled) =>
      client.call(operation, timeoutMs, done, onKilled)
  }
}

/**
 * Whoever stands in front of nodes leaves out one that was replaced and is let in no more, or that
 * has long been out of order.
 */
function mayAnswer({ server, process, diskLoss: onKilled, absence }: SimulatedNode): boolean {
  if (server === undefined || process?.paused || absence !== undefined) return false
  return onKilled === undefined || server.membership.isMember
}

/**
 * A caller as those over HTTP are: each call goes through any node, and what was seen goes with the
 * caller, not with the node.
 */
export class HttpCaller implements Caller {
  readonly name: string
  readonly session: string
  readonly process: Process
  readonly #cluster: SimulatedCluster
  readonly #minApplied = new Map<GroupId, MinApplied>()

  /** Its name is that of its life, which it shares with no other. */
  constructor(cluster: SimulatedCluster, process: Process) {
    this.#cluster = cluster
    this.process = process
    this.name = `http of ${process.name}`
    this.session = this.name
  }

  call(
    operation: CallOperation,
    timeoutMs: number,
    done: (outcome: CallOutcome) => void,
    onKilled: () => void
  ): Cancel {
    let over = false
    const end = (run: () => void): void => {
      if (over) return
      over = true
      stopTimer()
      run()
    }
    // A node that died does not answer; its clients learn it from the connection or by waiting.
    const stopTimer = this.process.timers.after(2 * timeoutMs, () => end(onKilled))
    const available = this.#cluster.nodes.filter(mayAnswer)
    const node = available[this.process.random.below(Math.max(1, available.length))]
    if (node?.server === undefined) {
      // Nobody has heard of it: it surely came to nothing.
      this.process.timers.after(CONNECT_FAILURE_MS, () => end(() => done(NO_NODE)))
      return () => {}
    }
    const minApplied = new Map(this.#minApplied)
    const isRead = operation.kind === 'get' || operation.kind === 'scan'
    const request = isRead ? { ...operation, minApplied } : operation
    return node.server.localClient.call(request, { timeoutMs }, (outcome) =>
      end(() => {
        if (outcome.ok) this.#observe(outcome)
        done(outcome)
      })
    )
  }

  #observe(outcome: CallOutcome & { ok: true }): void {
    const observedExpiry = 'observedExpiry' in outcome ? outcome.observedExpiry : undefined
    for (const { group, applied } of observedGroups(outcome)) {
      const before = this.#minApplied.get(group) ?? { applied: 0 }
      this.#minApplied.set(group, {
        applied: Math.max(applied, before.applied),
        observedExpiry: mergeExpiries(before.observedExpiry, observedExpiry)
      })
    }
  }
}
