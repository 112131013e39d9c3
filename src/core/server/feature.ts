import type { Frame } from '../../base/protocol/frame.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import type { ActiveRequest } from './requests/active-request.ts'

/**
 * Code that runs in every node, and in the simulator, without being part of the store. It must do
 * its I/O through `NodeServer.deps`, which stops it after a disk fault.
 */
export interface Feature {
  /**
   * Is offered each admitted request before the store serves it, with the replica that it is for,
   * if any. Returns true if the feature answers or holds the request.
   */
  serve?(active: ActiveRequest, replica: Replica | undefined): boolean
  /** Is offered the frames of other nodes that the store does not know. Returns true if it does. */
  onFrame?(peer: NodeId, frame: Frame): boolean
  /** Is called about ten times a second, with the monotonic time. */
  tick?(now: number): void
}
