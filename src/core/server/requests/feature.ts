import type { Replica } from '../../replication/replica.ts'
import type { Part } from '../../runtime/part.ts'
import type { ActiveRequest } from './active-request.ts'

type NodeHandler = (active: ActiveRequest) => void
export type ReplicaHandler = (active: ActiveRequest, replica: Replica) => void

/** The handlers of the kinds of requests that the store admits, but does not serve itself. */
export interface FeatureHandlers {
  readonly inspect: NodeHandler
  readonly sizes: NodeHandler
  readonly usage: NodeHandler
  readonly 'partition-usage': NodeHandler
  readonly queues: NodeHandler
  readonly 'await-jobs': ReplicaHandler
  readonly evaluate: ReplicaHandler
  readonly 'await-keys': ReplicaHandler
  /** Gets every write. It evaluates a Redis write, and passes any other to `submit`. */
  readonly mutate: (active: ActiveRequest, replica: Replica, submit: ReplicaHandler) => void
}

/**
 * A part that runs in every node, and in the simulator, without belonging to the store. It must do
 * its I/O through `NodeServer.deps`, which stops it after a disk fault.
 */
export interface Feature extends Part {
  readonly requests: Partial<FeatureHandlers>
}

/** All features of a node. Together they have a handler for each kind of request. */
export interface NodeFeatures {
  readonly parts: readonly Part[]
  readonly handlers: FeatureHandlers
}
