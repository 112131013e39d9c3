import { type Failure, failure } from '../../base/protocol/errors.ts'
import { isDataOperation } from '../../base/protocol/keys/operation.ts'
import { openFeed } from '../../client/operations/changes/change-feed.ts'
import { writeFenced } from '../../client/operations/transactions/fenced-write.ts'
import { runTransaction } from '../../client/operations/transactions/transaction.ts'
import { openWatch } from '../../client/operations/watches/open-watch.ts'
import type { CallOperation, OnOutcome } from '../../client/routing/calls/types.ts'
import type { AccessControl } from '../../core/auth/access-control.ts'
import { createLocalContext } from '../../core/runtime/local-client.ts'
import type { NodeServer } from '../../core/server/node.ts'
import type { Backend } from './backend.ts'
import { LingeringWrites } from './lingering-writes.ts'

/** The error that lock holders and waiters receive when this node stops. */
export const STOPPING: Failure = failure(
  'unavailable',
  'this node is stopping; retry on another node'
)

export interface NodeBackend extends Backend {
  readonly access: AccessControl
}

/** The backend that calls `server`, without its metrics and inspection. */
export function createBackend(server: NodeServer): NodeBackend {
  const context = createLocalContext(() => server)
  const { locks } = context
  return {
    access: server.access,
    shares: server.shares,
    nodeId: server.membership.identity.nodeId,
    input: server.input,
    output: server.output,
    sockets: () => (server.access.epoch === 0 ? undefined : server.clientLinks.sockets),
    call: withBatches(server.call, new LingeringWrites(context, context.batches)),
    transact: (request, call, done) => runTransaction(context, request, call, done),
    lock: (request, call, done) => locks.acquire(request, call, done),
    watch: (request, onChanges) => {
      return openWatch(
        context,
        { ...request, preferredNode: server.localTransport.self },
        onChanges
      )
    },
    changes: (request, onChanges) => {
      const spec = { ...request, details: true, preferredNode: server.localTransport.self }
      return openFeed(context, spec, onChanges)
    },
    writeFenced: (change, call, done) => writeFenced(context, change, call, done),
    onStopping: () => locks.end(STOPPING, () => {}),
    window: context.window,
    onRefused: () => void server.requestLog.shed++,
    mergeableGroups: (query) => server.localClient.mergeableGroups(query),
    view: () => server.view(),
    map: () => server.membership.map,
    updateMap: (map, done) => {
      server.maps.learn(map)
      server.maps.whenAdopted(done)
    },
    clusterId: () => server.membership.map?.clusterId ?? '',
    time: () => server.time.now(),
    date: () => server.calendar.now(),
    notReadyReasons: (forWrites) => [
      ...server.readiness.problems,
      ...(forWrites ? server.site.writeProblems : [])
    ],
    metrics: () => ''
  }
}

/** Lets the single writes of all callers share commands, unless the router must ask the caller. */
function withBatches(call: Backend['call'], writes: LingeringWrites): Backend['call'] {
  return (request, options, done) => {
    const any: CallOperation = request
    if (any.kind !== 'mutate' || !isDataOperation(any.operation) || options.isNeeded !== undefined)
      return call(request, options, done)
    return writes.send({ operation: any.operation, options, done: done as OnOutcome<'mutate'> })
  }
}
