import { realClock, realTimers } from '../../../base/platform/system.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../../base/protocol/cluster/operation.ts'
import { isWeight, WEIGHT_TEXT, zonesProblem } from '../../../base/protocol/cluster/preferences.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { IdempotentRequest } from '../../../base/protocol/commands/idempotency.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { PROTOCOL_VERSION } from '../../../base/protocol/links/handshake.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../client/operations/cluster/cluster-admin.ts'
import { clusterStatus, settingsStatus } from '../../../core/placement/status/cluster-status.ts'
import { type Backend, NO_MAP } from '../../backend/backend.ts'
import type { BackendOf } from '../access/http-access.ts'
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import type { RequestBodies } from '../body.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { idempotentRequestOf, readIdempotencyKey } from '../idempotency.ts'
import { JSON_BYTES_MAX, jsonReader } from '../json-body.ts'
import { requestReader } from '../request.ts'
import { runCancellable, sendError } from '../response.ts'
import { runSequence, type Sequence, type Step, step } from '../sequence.ts'
import { type Change, type ChangeOutcome, onceOf, runChange } from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'

const READERS = {
  cluster: requestReader(API.cluster),
  setCluster: requestReader(API.setCluster),
  regroupCluster: requestReader(API.regroupCluster),
  upgradeCluster: requestReader(API.upgradeCluster),
  drain: requestReader(API.drain),
  undrain: requestReader(API.undrain),
  weight: requestReader(API.setWeight),
  remove: requestReader(API.removeNode)
} as const

const readSettings = jsonReader(API.setCluster.body.schema)

const readWeight = jsonReader(API.setWeight.body.schema)

const NODE_ENDPOINTS = { drain: 'drain', undrain: 'undrain', remove: 'removeNode' } as const

/** The changes of the endpoints that take no arguments. */
const FIXED_CHANGES = {
  regroupCluster: { type: 'regroup' },
  upgradeCluster: { type: 'upgrade', version: PROTOCOL_VERSION }
} as const

const MAP_UNSAVED: ChangeOutcome = {
  ok: false,
  failure: {
    ...failure(
      'unknown_outcome',
      'the change was applied, but this node has not saved it yet; check its disk',
      'unknown'
    ),
    repeatable: true
  }
}

const NO_KEY = new Uint8Array(0)

const settingsBody = (view: ClusterView): object => {
  return { epoch: view.map.epoch, settings: settingsStatus(view) }
}

const nodeBody =
  (node: string) =>
  (view: ClusterView): object =>
    clusterStatus(view).nodes.find(({ id }) => id === node) ?? {}

interface ChangeRequest {
  readonly change: OperatorChange
  readonly timeoutMs: number
  readonly idempotency: IdempotentRequest | undefined
}

export class ClusterRoutes {
  readonly #backend: BackendOf
  readonly #bodies: RequestBodies

  constructor(backend: BackendOf, bodies: RequestBodies) {
    this.#backend = backend
    this.#bodies = bodies
  }

  seeds(request: HttpRequest, reply: HttpReply): void {
    const backend = this.#backend(request)
    const { nodeId, access } = backend
    const record = backend.map()?.nodes.find(({ id }) => id === nodeId)
    const listener = access?.policy.listeners.find(({ node }) => node === nodeId)
    const withId = (addresses: readonly string[] = []): string[] =>
      addresses.map((address) => `${address}/p2p/${nodeId}`)
    if (record === undefined) sendError(reply, NO_MAP)
    else reply.send({ seeds: withId(record.addresses), tokenSeeds: withId(listener?.addresses) })
  }

  state(request: HttpRequest, reply: HttpReply): void {
    READERS.cluster(request)
    const view = this.#backend(request).view()
    if (view !== undefined) reply.send(clusterStatus(view))
    else sendError(reply, NO_MAP)
  }

  set(request: HttpRequest, reply: HttpReply): void {
    const { headers, timeoutMs } = READERS.setCluster(request)
    const idempotencyKey = readIdempotencyKey(request, headers, () => this.#backend(request).time())
    this.#bodies.read(
      request,
      reply,
      { bytesMax: JSON_BYTES_MAX, timeoutMs },
      (body, remainingMs) => {
        const settings = readSettings(body)
        const problem = zonesProblem(settings.leaderZones ?? [])
        if (problem !== undefined) throw new BadRequest(problem)
        const idempotency = idempotentRequestOf(idempotencyKey, 'setCluster', NO_KEY, settings)
        const change = { type: 'set', settings } as const
        this.#applyChange(reply, { change, timeoutMs: remainingMs, idempotency }, settingsBody)
      }
    )
  }

  request(endpoint: keyof typeof FIXED_CHANGES, request: HttpRequest, reply: HttpReply): void {
    const { headers, timeoutMs } = READERS[endpoint](request)
    const idempotencyKey = readIdempotencyKey(request, headers, () => this.#backend(request).time())
    const change = FIXED_CHANGES[endpoint]
    const idempotency = idempotentRequestOf(idempotencyKey, endpoint, NO_KEY, change)
    this.#applyChange(reply, { change, timeoutMs, idempotency }, settingsBody)
  }

  change(type: 'drain' | 'undrain' | 'remove', request: HttpRequest, reply: HttpReply): void {
    const { headers, timeoutMs } = READERS[type](request)
    const node = request.parameter
    const idempotencyKey = readIdempotencyKey(request, headers, () => this.#backend(request).time())
    const idempotency = idempotentRequestOf(idempotencyKey, NODE_ENDPOINTS[type], utf8(node), {})
    this.#applyChange(reply, { change: { type, node }, timeoutMs, idempotency }, nodeBody(node))
  }

  setWeight(request: HttpRequest, reply: HttpReply): void {
    const { headers, timeoutMs } = READERS.weight(request)
    const node = request.parameter
    const idempotencyKey = readIdempotencyKey(request, headers, () => this.#backend(request).time())
    const limits = { bytesMax: JSON_BYTES_MAX, timeoutMs }
    this.#bodies.read(request, reply, limits, (body, remainingMs) => {
      const { weight } = readWeight(body)
      if (!isWeight(weight)) throw new BadRequest(`weight must be ${WEIGHT_TEXT}, not ${weight}`)
      const idempotency = idempotentRequestOf(idempotencyKey, 'setWeight', utf8(node), { weight })
      const change = { type: 'weight', node, weight } as const
      this.#applyChange(reply, { change, timeoutMs: remainingMs, idempotency }, nodeBody(node))
    })
  }

  /** `bodyOf` receives the cluster view after the change. */
  #applyChange(
    reply: HttpReply,
    { change, timeoutMs, idempotency }: ChangeRequest,
    bodyOf: (view: ClusterView) => object
  ): void {
    const backend = this.#backend(reply.request)
    const context = { call: backend.call.bind(backend), clock: realClock, timers: realTimers }
    const options = { timeoutMs, trace: traceOf(reply.request) }
    const deadline = realClock.monotonic() + timeoutMs
    function* apply(): Sequence<ChangeOutcome> {
      const outcome = yield* step<PlacementStatusOutcome>((done) =>
        changeCluster(context, change, { ...options, ...onceOf(backend, idempotency) }, done)
      )
      if (!outcome.ok) return outcome
      const { view } = outcome.placement
      // Adopt the new map before responding, so that the client's next request sees its change.
      const isAdopted = yield* step(adoptMap(backend, view.map, deadline))
      return isAdopted ? { ok: true, body: bodyOf(view), groups: [] } : MAP_UNSAVED
    }
    const run: Change['run'] = (finish) => runSequence(apply(), finish)
    runCancellable<ChangeOutcome>(
      reply,
      (finish) => runSequence(runChange(backend, { idempotency, run }, options), finish),
      (outcome) => {
        if (outcome.ok) reply.send(outcome.body)
        else sendError(reply, outcome.failure)
      }
    )
  }
}

/** Ends with false at `deadline`, because a hung disk never saves the map. */
function adoptMap(backend: Backend, map: ClusterMap, deadline: number): Step<boolean> {
  return (done) => {
    let isWaiting = true
    const cancel = (): void => {
      isWaiting = false
      cancelTimer()
    }
    const end = (isAdopted: boolean): void => {
      if (!isWaiting) return
      cancel()
      done(isAdopted)
    }
    const waitMs = Math.max(0, deadline - realClock.monotonic())
    const cancelTimer = realTimers.after(waitMs, () => end(false))
    backend.updateMap(map, () => end(true))
    return cancel
  }
}
