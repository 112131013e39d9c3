import type { Replica } from '../../replication/replica.ts'
import type { Part } from '../../runtime/part.ts'
import type { ActiveRequest } from './active-request.ts'

/**
 * A part that runs in every node, and in the simulator, without belonging to the store. It must do
 * its I/O through `NodeServer.deps`, which stops it after a disk fault.
 */
export interface Feature extends Part {
  /**
   * Is offered each admitted request before the store serves it, with the replica that it is for,
   * if any. Returns true if the feature answers or holds the request.
   */
  serve?(active: ActiveRequest, replica: Replica | undefined): boolean
}
