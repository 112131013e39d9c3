import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../src/client/operations/cluster/cluster-admin.ts'

export const HOUR_MS = 3_600_000

export async function setHistory(kv: KeyMesh, historyMs: number): Promise<void> {
  const { context } = internalsOf(kv, 'setHistory')
  await toPromise<PlacementStatusOutcome>(undefined, (done) =>
    changeCluster(context, { type: 'set', settings: { historyMs } }, { timeoutMs: 60_000 }, done)
  )
}

/** The cursor of the present. */
export async function cursorOf(kv: KeyMesh): Promise<string> {
  const snapshot = await kv.snapshot()
  await snapshot.close()
  if (snapshot.cursor === undefined) throw new Error('the snapshot was taken without history')
  return snapshot.cursor
}
