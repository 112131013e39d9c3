/** The log at hand cannot be trusted or read. The process must not start on it. */
export class LogCorrupt extends Error {
  override readonly name = 'LogCorrupt'
}

/** What an operator does while the cluster lives. */
export const DATA_LOST =
  'Data this node promised to keep is lost, so it will not start. ' +
  'Remove the node from the cluster, and start it again with an empty data directory: ' +
  'it rejoins as a new node and copies its data from the others.'

/** What an operator reads when `what` was found in `file` at byte `offset`. */
export function segmentDamaged(file: string, offset: number, reason: string): LogCorrupt {
  return new LogCorrupt(`log segment ${file} is damaged at byte ${offset}: ${reason}. ${DATA_LOST}`)
}

/** The log is whole as far as it goes, and once went further. */
export function logTruncated(last: number, durable: number): LogCorrupt {
  return new LogCorrupt(
    `the log ends at record ${last}, and record ${durable} had been durable: a part of it was ` +
      `lost, or put back from an older copy. ${DATA_LOST}`
  )
}

export function segmentTooNew(file: string, version: number): LogCorrupt {
  return new LogCorrupt(
    `log segment ${file} has format version ${version}, written by a newer version of KeyMesh. ` +
      'Start the version that wrote it, or a newer one.'
  )
}

/** Another process, or another node of this one, has this store open. */
export class StoreLocked extends Error {
  override readonly name = 'StoreLocked'
}

/** The store was written by a newer version of KeyMesh, in a format this one does not know. */
export class StoreNewer extends Error {
  override readonly name = 'StoreNewer'
}

/** The file system cannot do what the store needs. */
export class StoreUnsupported extends Error {
  override readonly name = 'StoreUnsupported'
}

/** What an operator does about damage that a node cannot mend by itself. */
export const REPLACE_NODE =
  'This node will not go on with it. Remove it from the cluster and start it with an empty data ' +
  'directory: it rejoins as a new node and copies its data from the others.'
