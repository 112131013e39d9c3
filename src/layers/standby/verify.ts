import { isIncomplete, type StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { type Cluster, fullMapOf, infoOf, refusal } from '../moments/cluster.ts'
import { type MomentData, shiftedData, withData } from '../moments/moment-data.ts'
import { readRole } from '../moments/seals.ts'
import type { OnProgress } from '../sealed-cluster/align.ts'
import { checkPair } from '../sealed-cluster/begin.ts'
import { compare } from '../sealed-cluster/comparison.ts'
import { withOwnData } from '../sealed-cluster/held-moment.ts'
import type { StandbyOptions } from '../sealed-cluster/standby.ts'
import { changedUsers } from './users.ts'

export interface Difference {
  readonly key: Uint8Array
  readonly problem: 'missing' | 'extra' | 'different'
}

export interface Verification {
  /** The moment that was compared. */
  readonly cursor: StandbyCursor
  /** Those of the source. */
  readonly keys: number
  readonly differences: number
  /** The first ones. */
  readonly examples: readonly Difference[]
  /** Users have no history, so their present states are compared. */
  readonly haveSameUsers: boolean
}

export interface VerifyOptions extends Pick<StandbyOptions, 'shiftFieldExpiries'> {
  readonly onProgress?: OnProgress
}

const EXAMPLES_MAX = 20

/** Compares all data of a standby with its source at the moment of the cursor. It writes no key. */
export async function verify(
  source: Cluster,
  target: Cluster,
  options: VerifyOptions = {}
): Promise<Verification> {
  checkPair(target, { ...infoOf(source), partitions: 1 }, await readRole(target))
  return await withOwnData(target, undefined, async (stored) => {
    const { cursor } = stored
    if (cursor === undefined) throw refusal('this cluster is not a standby')
    if (isIncomplete(cursor))
      throw errorOf(
        failure('unavailable', 'the standby is incomplete; wait for "keymesh standby follow"')
      )
    const counts = await withData(source, cursor.stamp, (data) =>
      count(
        shiftedData(data, cursor.shiftMs, options.shiftFieldExpiries),
        stored,
        options.onProgress
      )
    ).catch((error: unknown) => {
      if (!hasCode(error, 'compacted')) throw error
      const cause = "the source's history no longer has the standby's moment"
      throw errorOf(failure('compacted', `${cause}; run "keymesh standby follow" first`), {
        cause: error
      })
    })
    const users = changedUsers(await fullMapOf(source), await fullMapOf(target), cursor)
    const haveSameUsers =
      users.policy === undefined && users.conflicts.length === 0 && !users.isTooOpen
    return { cursor, ...counts, haveSameUsers }
  })
}

async function count(source: MomentData, target: MomentData, onProgress: OnProgress) {
  const examples: Difference[] = []
  let [keys, differences] = [0, 0]
  for await (const batch of compare(source, target)) {
    keys += batch.filter(({ wanted }) => wanted).length
    for (const { key, wanted, stored } of batch.filter(({ differs }) => differs)) {
      const problem = wanted === undefined ? 'extra' : stored ? 'different' : 'missing'
      if (differences++ < EXAMPLES_MAX) examples.push({ key: new Uint8Array(key), problem })
    }
    onProgress?.({ phase: 'comparing', keys, total: Math.max(keys, source.total) })
  }
  return { keys, differences, examples }
}
