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
import { failure } from '../../../base/protocol/errors.ts'
import { PROTOCOL_VERSION } from '../../../base/protocol/links/handshake.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../client/operations/cluster/cluster-admin.ts'
import { clusterStatus, settingsStatus } from '../../../core/placement/status/cluster-status.ts'
import { NO_MAP } from '../../backend/backend.ts'
import type { CLUSTER_ENDPOINTS } from '../api/cluster.ts'
import { BadRequest } from '../bad-request.ts'
import type { EndpointCall, Routes } from '../endpoint-call.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { idempotentRequestOf } from '../idempotency.ts'
import { runCancellable, sendError } from '../response.ts'
import { type Change, type ChangeOutcome, onceOf, runChange } from '../stored-responses.ts'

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

export const CLUSTER_ROUTES: Routes<keyof typeof CLUSTER_ENDPOINTS> = {
  cluster: ({ reply, backend }) => {
    const view = backend.view()
    if (view !== undefined) reply.send(clusterStatus(view))
    else sendError(reply, NO_MAP)
  },
  setCluster: (call) => {
    const settings = call.json()
    const problem = zonesProblem(settings.leaderZones ?? [])
    if (problem !== undefined) throw new BadRequest(problem)
    applyChange(call, { type: 'set', settings }, settings)
  },
  setWeight: (call) => {
    const { weight } = call.json()
    if (!isWeight(weight)) throw new BadRequest(`weight must be ${WEIGHT_TEXT}, not ${weight}`)
    applyChange(call, { type: 'weight', node: nodeOf(call), weight }, { weight })
  },
  regroupCluster: (call) => applyChange(call, { type: 'regroup' }),
  upgradeCluster: (call) => applyChange(call, { type: 'upgrade', version: PROTOCOL_VERSION }),
  drain: (call) => applyChange(call, { type: 'drain', node: nodeOf(call) }, {}),
  undrain: (call) => applyChange(call, { type: 'undrain', node: nodeOf(call) }, {}),
  removeNode: (call) => applyChange(call, { type: 'remove', node: nodeOf(call) }, {})
}

/** Empty if the endpoint names no node. */
const nodeOf = ({ reply }: Pick<EndpointCall, 'reply'>): string => reply.request.parameter

export function seeds(request: HttpRequest, reply: HttpReply): void {
  const backend = request.backend()
  const { nodeId, access } = backend
  const record = backend.map()?.nodes.find(({ id }) => id === nodeId)
  const listener = access?.policy.listeners.find(({ node }) => node === nodeId)
  const withId = (addresses: readonly string[] = []): string[] =>
    addresses.map((address) => `${address}/p2p/${nodeId}`)
  if (record === undefined) sendError(reply, NO_MAP)
  else reply.send({ seeds: withId(record.addresses), tokenSeeds: withId(listener?.addresses) })
}

/**
 * Responds with the node or the settings after the change. A repeat with the same idempotency key
 * must have the same `parameters`.
 */
function applyChange(
  call: EndpointCall<keyof typeof CLUSTER_ENDPOINTS>,
  change: OperatorChange,
  parameters: object = change
): void {
  const { reply, backend, options } = call
  const node = nodeOf(call)
  const idempotency = idempotentRequestOf(call, utf8(node), parameters)
  const bodyOf = (view: ClusterView): object =>
    'node' in change
      ? (clusterStatus(view).nodes.find(({ id }) => id === node) ?? {})
      : { epoch: view.map.epoch, settings: settingsStatus(view) }
  const context = { call: backend.call.bind(backend), clock: realClock, timers: realTimers }
  const deadline = realClock.monotonic() + options.timeoutMs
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
