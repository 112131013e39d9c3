import {
  type Coroutine,
  runInterruptible,
  suspend,
  within
} from '../../../base/platform/coroutine.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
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
import { NO_MAP } from '../../backend/backend.ts'
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import { readBody } from '../body.ts'
import type { Handler, HttpReply, HttpRequest } from '../exchange.ts'
import { idempotentRequestOf, readIdempotencyKey } from '../idempotency.ts'
import { JSON_BYTES_MAX, jsonReader } from '../json-body.ts'
import { requestReader } from '../request.ts'
import { runCancellable, sendError } from '../response.ts'
import { type Change, type ChangeOutcome, onceOf, runChange } from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'

const READERS = {
  cluster: requestReader(API.cluster),
  setCluster: requestReader(API.setCluster),
  weight: requestReader(API.setWeight)
} as const

const readSettings = jsonReader(API.setCluster.body.schema)

const readWeight = jsonReader(API.setWeight.body.schema)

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

export const CLUSTER_HANDLERS = {
  seeds,
  cluster,
  setCluster,
  setWeight,
  regroupCluster: fixedChange('regroupCluster', { type: 'regroup' }),
  upgradeCluster: fixedChange('upgradeCluster', { type: 'upgrade', version: PROTOCOL_VERSION }),
  drain: nodeChange('drain', 'drain'),
  undrain: nodeChange('undrain', 'undrain'),
  removeNode: nodeChange('removeNode', 'remove')
}

function seeds(request: HttpRequest, reply: HttpReply): void {
  const backend = request.backend()
  const { nodeId, access } = backend
  const record = backend.map()?.nodes.find(({ id }) => id === nodeId)
  const listener = access?.policy.listeners.find(({ node }) => node === nodeId)
  const withId = (addresses: readonly string[] = []): string[] =>
    addresses.map((address) => `${address}/p2p/${nodeId}`)
  if (record === undefined) sendError(reply, NO_MAP)
  else reply.send({ seeds: withId(record.addresses), tokenSeeds: withId(listener?.addresses) })
}

function cluster(request: HttpRequest, reply: HttpReply): void {
  READERS.cluster(request)
  const view = request.backend().view()
  if (view !== undefined) reply.send(clusterStatus(view))
  else sendError(reply, NO_MAP)
}

function setCluster(request: HttpRequest, reply: HttpReply): void {
  const { headers, timeoutMs } = READERS.setCluster(request)
  const idempotencyKey = readIdempotencyKey(request, headers)
  readBody(reply, { bytesMax: JSON_BYTES_MAX, timeoutMs }, (body, remainingMs) => {
    const settings = readSettings(body)
    const problem = zonesProblem(settings.leaderZones ?? [])
    if (problem !== undefined) throw new BadRequest(problem)
    const idempotency = idempotentRequestOf(idempotencyKey, 'setCluster', NO_KEY, settings)
    const change = { type: 'set', settings } as const
    applyChange(reply, { change, timeoutMs: remainingMs, idempotency }, settingsBody)
  })
}

/** Serves an endpoint that takes no arguments. */
function fixedChange(
  endpoint: 'regroupCluster' | 'upgradeCluster',
  change: OperatorChange
): Handler {
  const read = requestReader(API[endpoint])
  return (request, reply) => {
    const { headers, timeoutMs } = read(request)
    const idempotencyKey = readIdempotencyKey(request, headers)
    const idempotency = idempotentRequestOf(idempotencyKey, endpoint, NO_KEY, change)
    applyChange(reply, { change, timeoutMs, idempotency }, settingsBody)
  }
}

function nodeChange(
  endpoint: 'drain' | 'undrain' | 'removeNode',
  type: 'drain' | 'undrain' | 'remove'
): Handler {
  const read = requestReader(API[endpoint])
  return (request, reply) => {
    const { headers, timeoutMs } = read(request)
    const node = request.parameter
    const idempotencyKey = readIdempotencyKey(request, headers)
    const idempotency = idempotentRequestOf(idempotencyKey, endpoint, utf8(node), {})
    applyChange(reply, { change: { type, node }, timeoutMs, idempotency }, nodeBody(node))
  }
}

function setWeight(request: HttpRequest, reply: HttpReply): void {
  const { headers, timeoutMs } = READERS.weight(request)
  const node = request.parameter
  const idempotencyKey = readIdempotencyKey(request, headers)
  const limits = { bytesMax: JSON_BYTES_MAX, timeoutMs }
  readBody(reply, limits, (body, remainingMs) => {
    const { weight } = readWeight(body)
    if (!isWeight(weight)) throw new BadRequest(`weight must be ${WEIGHT_TEXT}, not ${weight}`)
    const idempotency = idempotentRequestOf(idempotencyKey, 'setWeight', utf8(node), { weight })
    const change = { type: 'weight', node, weight } as const
    applyChange(reply, { change, timeoutMs: remainingMs, idempotency }, nodeBody(node))
  })
}

/** `bodyOf` receives the cluster view after the change. */
function applyChange(
  reply: HttpReply,
  { change, timeoutMs, idempotency }: ChangeRequest,
  bodyOf: (view: ClusterView) => object
): void {
  const backend = reply.request.backend()
  const context = { call: backend.call.bind(backend), clock: realClock, timers: realTimers }
  const options = { timeoutMs, trace: traceOf(reply.request) }
  const deadline = realClock.monotonic() + timeoutMs
  function* apply(): Coroutine<ChangeOutcome> {
    const outcome = yield* suspend<PlacementStatusOutcome>((done) =>
      changeCluster(context, change, { ...options, ...onceOf(backend, idempotency) }, done)
    )
    if (!outcome.ok) return outcome
    const { view } = outcome.placement
    // Adopt the new map before responding, so that the client's next request sees its change.
    const adoption = suspend<true>((done) => backend.updateMap(view.map, () => done(true)))
    // The wait is limited, because a hung disk never saves the map.
    const isAdopted = yield* within(realTimers, deadline - realClock.monotonic(), adoption)
    return isAdopted ? { ok: true, body: bodyOf(view), groups: [] } : MAP_UNSAVED
  }
  const run: Change['run'] = (finish) => runInterruptible(apply(), finish)
  runCancellable<ChangeOutcome>(
    reply,
    (finish) => runInterruptible(runChange(backend, { idempotency, run }, options), finish),
    (outcome) => {
      if (outcome.ok) reply.send(outcome.body)
      else sendError(reply, outcome.failure)
    }
  )
}
