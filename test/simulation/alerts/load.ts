import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Failure } from '../../../src/base/protocol/errors.ts'
import type { CallOf, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

export const TIMEOUT_MS = 10_000

type Send = (number: number, done: (outcome: CallOutcome) => void) => void

export const putOf = (key: string, bytes = 1): CallOf<'mutate'> => ({
  kind: 'mutate',
  operation: { type: 'put', key: utf8(key), value: new Uint8Array(bytes) }
})

/** Calls at a steady rate, whether or not the earlier ones have ended. */
export class Load {
  perSecond: number
  succeeded = 0
  firstFailure: Failure | undefined

  constructor({ sim }: SimulatedCluster, perSecond: number, send: Send) {
    this.perSecond = perSecond
    const process = sim.spawn('load')
    let sent = 0
    const onOutcome = (outcome: CallOutcome): void => {
      if (outcome.ok) this.succeeded++
      else this.firstFailure ??= outcome.failure
    }
    const next = (): void => {
      // A high rate comes in bursts, which share their log entries and so simulate faster.
      const burst = Math.ceil(this.perSecond / 5)
      for (let i = 0; i < burst; i++) send(sent++, onOutcome)
      sim.schedule(process, (1_000 * burst) / this.perSecond, 'load', next)
    }
    next()
  }
}

/** A client that keeps overwriting a few keys. */
export function writeSteadily(cluster: SimulatedCluster, perSecond = 1, bytes = 1): Load {
  return new Load(cluster, perSecond, (number, done) =>
    cluster.clients[0]?.call(putOf(`key${number % 8}`, bytes), TIMEOUT_MS, done)
  )
}

/** Runs until a call of `load` has failed, and returns the failure. */
export function awaitFailure({ sim }: SimulatedCluster, load: Load, msMax: number): Failure {
  sim.runWhile(sim.now + msMax, () => load.firstFailure !== undefined)
  if (load.firstFailure === undefined) throw new Error(`no call failed within ${msMax} ms`)
  return load.firstFailure
}
