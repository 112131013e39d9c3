import { errorMessage } from '../../base/platform/errors.ts'
import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import { CURSOR_KEY, isIncomplete, type StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { clusterMapOf } from '../../client/keys/scan.ts'
import type { CutOptions, Moment } from '../../client/operations/moments/cut.ts'
import { bytesClient } from './bytes-client.ts'
import type { Cluster } from './cluster.ts'
import { readRecordAt } from './key-at-moment.ts'
import type { OpenCut } from './open-cuts.ts'
import { authenticCursor, hasLostPartitions, sealOf } from './read-seal.ts'

const INCOMPLETE_STANDBY = failure(
  'unavailable',
  'the standby is incomplete, so it has only a part of the data; retry later'
)
const INCOMPLETE_MOMENT = failure(
  'unavailable',
  'at that moment the cluster was an incomplete standby, which has only a part of the data'
)
const ROLE_CHANGED = failure(
  'unavailable',
  'the cluster was sealed or promoted while the command began; retry'
)
const LOST_PARTITIONS = failure(
  'conflict',
  'the standby was recovered without some of its partitions, so it has only a part of the data; ' +
    'to read that part, first run "keymesh standby promote --force"'
)

export class IncompleteStandby extends KeyMeshError {
  constructor() {
    super(INCOMPLETE_STANDBY)
  }
}

export interface WholeMoment extends Moment {
  /** Set if the cluster was a standby. The moment has at least the data up to this cursor. */
  readonly cursor?: StandbyCursor | undefined
}

/** Opens a moment for a tool to read. Rejects if the cluster was an incomplete standby then. */
export async function openWholeMoment(
  cluster: Cluster,
  open: OpenCut,
  options: CutOptions
): Promise<WholeMoment> {
  const { epoch } = await sealOf(cluster)
  const { stamp } = options
  const past = stamp === undefined ? {} : { cursor: await requireWholeAt(cluster, stamp) }
  const moment = await (isSealedEpoch(epoch)
    ? openInStandby(cluster, open, options)
    : open(options))
  if ((await sealOf(cluster)).epoch !== epoch) throw errorOf(ROLE_CHANGED)
  return { ...moment, ...past }
}

/** Rejects if the cluster was an incomplete standby at that moment. Returns its cursor, if any. */
export async function requireWholeAt(
  cluster: Cluster,
  stamp: Stamp
): Promise<StandbyCursor | undefined> {
  const { epoch, beganAt } = await sealOf(cluster)
  const mayBeStandby = isSealedEpoch(epoch) || stamp < beganAt
  const cursor = mayBeStandby ? await readCursor(cluster, stamp) : undefined
  if (!isWhole(cursor)) throw errorOf(INCOMPLETE_MOMENT)
  return cursor
}

async function openInStandby(cluster: Cluster, open: OpenCut, options: CutOptions) {
  const { stamp, partitions } = options
  const before = await readCursor(cluster)
  if (stamp === undefined) requireWhole(before)
  const mayBeRecovered = before?.cluster !== clusterMapOf(cluster.context).clusterId
  if (mayBeRecovered && (await hasLostPartitions(cluster, partitions)))
    throw errorOf(LOST_PARTITIONS)
  const moment = await open(options)
  const after = await readCursor(cluster)
  if (isWhole(before) && isSamePeriod(before, after)) return { ...moment, cursor: before }
  if (stamp === undefined) throw new IncompleteStandby()
  // An alignment writes revisions below the counters, so the next backup must save every key.
  return { ...moment, cuts: moment.cuts.map((cut) => ({ ...cut, settledUpTo: 0 })) }
}

const isSamePeriod = (a?: StandbyCursor, b?: StandbyCursor): boolean =>
  a?.epoch === b?.epoch && a?.incompletePeriods === b?.incompletePeriods

/** Without a cursor, nothing has been copied yet. */
export const isWhole = (cursor: StandbyCursor | undefined): boolean =>
  !cursor || !isIncomplete(cursor)

export function requireWhole(cursor: StandbyCursor | undefined): void {
  if (!isWhole(cursor)) throw new IncompleteStandby()
}

async function readCursor(cluster: Cluster, stamp?: Stamp): Promise<StandbyCursor | undefined> {
  const { context, timeoutMs, signal } = cluster
  const reading =
    stamp === undefined
      ? bytesClient(context, timeoutMs).getEntry(CURSOR_KEY, { signal })
      : readRecordAt(cluster, CURSOR_KEY, stamp)
  return await authenticCursor(cluster, await reading.catch(explainRefusal))
}

function explainRefusal(error: unknown): never {
  if (!hasCode(error, 'forbidden')) throw error
  const cause = 'cannot check whether the cluster was an incomplete standby at that moment'
  throw errorOf(failure('forbidden', `${cause}: ${errorMessage(error)}`))
}
