import type { FastifyReply, FastifyRequest } from 'fastify'
import { changeCluster } from '../../operations/cluster-admin.ts'
import { realClock } from '../../platform/system.ts'
import { utf8 } from '../../protocol/bytes.ts'
import type { ClusterView } from '../../protocol/cluster-map.ts'
import type { OperatorChange } from '../../protocol/cluster-operation.ts'
import { failure } from '../../protocol/errors.ts'
import { PROTOCOL_VERSION } from '../../protocol/handshake.ts'
import type { IdempotentRequest } from '../../protocol/idempotency.ts'
import type { NodeId } from '../../protocol/ids.ts'
import { API } from '../api/table.ts'
import type { Calls } from '../backend.ts'
import type { Bodies } from '../body.ts'
import { type ClusterStatus, clusterStatus, settingsStatus } from '../cluster-status.ts'
import { onceOf, repeatableBy } from '../idempotency.ts'
import { jsonReader } from '../json-body.ts'
import { reader, restOf } from '../request.ts'
import { fail, runFor } from '../response.ts'
import { type AnswerOutcome, type Change, makeChange } from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'

const READ = {
  cluster: reader(API.cluster),
  setCluster: reader(API.setCluster),
  upgrade: reader(API.upgradeCluster),
  drain: reader(API.drain),
  undrain: reader(API.undrain),
  remove: reader(API.removeNode)
} as const

const readSettings = jsonReader(API.setCluster.body.schema)

const CALLS = { drain: 'drain', undrain: 'undrain', remove: 'removeNode' } as const

const BODY_BYTES_MAX = 64 * 1024
const NO_KEY = new Uint8Array(0)

const settingsNow = (view: ClusterView): object => {
  return { epoch: view.map.epoch, settings: settingsStatus(view) }
}

interface Steered {
  readonly change: OperatorChange
  readonly timeoutMs: number
  readonly idempotency: IdempotentRequest | undefined
}

/** `/v1/cluster`. */
export class ClusterRoutes {
  readonly #calls: () => Calls
  readonly #bodies: Bodies

  constructor(calls: () => Calls, bodies: Bodies) {
    this.#calls = calls
    this.#bodies = bodies
  }

  state(request: FastifyRequest, reply: FastifyReply): void {
    READ.cluster(request)
    const view = this.#calls().view()
    if (view !== undefined) reply.send(this.#statusOf(view))
    else fail(reply, failure('unavailable', 'this node belongs to no cluster yet'))
  }

  set(request: FastifyRequest, reply: FastifyReply): void {
    const { headers, timeoutMs } = READ.setCluster(request)
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    this.#bodies.read(request, reply, { bytesMax: BODY_BYTES_MAX, timeoutMs }, (body, leftMs) => {
      const settings = readSettings(body)
      const idempotency = onceOf(repeatable, 'setCluster', NO_KEY, settings)
      const change = { type: 'set', settings } as const
      this.#steer(reply, { change, timeoutMs: leftMs, idempotency }, settingsNow)
    })
  }

  /** To the newest version that this node knows. */
  upgrade(request: FastifyRequest, reply: FastifyReply): void {
    const { headers, timeoutMs } = READ.upgrade(request)
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    const change = { type: 'upgrade', version: PROTOCOL_VERSION } as const
    const idempotency = onceOf(repeatable, 'upgradeCluster', NO_KEY, change)
    this.#steer(reply, { change, timeoutMs, idempotency }, settingsNow)
  }

  /** `type`: what becomes of the node that the path names. */
  change(type: 'drain' | 'undrain' | 'remove', request: FastifyRequest, reply: FastifyReply): void {
    const { headers, timeoutMs } = READ[type](request)
    const node = restOf(request)
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    const idempotency = onceOf(repeatable, CALLS[type], utf8(node), {})
    this.#steer(reply, { change: { type, node }, timeoutMs, idempotency }, (view) => {
      return this.#statusOf(view).nodes.find(({ id }) => id === node) ?? {}
    })
  }

  /** Answers with what `bodyOf` makes of the cluster as it is after the change. */
  #steer(
    reply: FastifyReply,
    { change, timeoutMs, idempotency }: Steered,
    bodyOf: (view: ClusterView) => object
  ): void {
    const calls = this.#calls()
    const shell = { call: calls.call.bind(calls), clock: realClock }
    const options = { timeoutMs, trace: traceOf(reply.request) }
    const make: Change['make'] = (end) =>
      changeCluster(shell, change, options, (outcome) => {
        if (!outcome.ok) {
          end(outcome)
          return
        }
        const { view } = outcome.placement
        // Whoever asks this node next must not be told what was before.
        calls.learn?.(view.map)
        end({ ok: true, body: bodyOf(view), groups: [] })
      })
    runFor<AnswerOutcome>(
      reply,
      (end) => makeChange({ calls, clock: realClock }, { idempotency, make }, options, end),
      (outcome) => {
        if (outcome.ok) reply.send(outcome.body)
        else fail(reply, outcome.failure)
      }
    )
  }

  #statusOf(view: ClusterView): ClusterStatus {
    const isReachable = (node: NodeId): boolean => this.#calls().isReachable?.(node) ?? true
    return clusterStatus(view, isReachable)
  }
}
