import { toPromise } from '../../client/calls/promises.ts'
import {
  type BackupContext,
  ClusterCut,
  type CutOptions,
  type CutOutcome,
  type Moment
} from '../../client/operations/moments/cut.ts'

/** Rejects with KeyMeshError or the reason of the signal. */
export type OpenCut = (options: CutOptions) => Promise<Moment>

/** The moments that `work` opens stay readable until it ends. */
export async function withCuts<T>(
  context: BackupContext,
  signal: AbortSignal | undefined,
  work: (open: OpenCut, release: () => Promise<unknown>) => Promise<T>
): Promise<T> {
  const cuts: ClusterCut[] = []
  const open: OpenCut = async (options) => {
    const cut = new ClusterCut(context, options)
    cuts.push(cut)
    return (await toPromise<CutOutcome>(signal, (done) => cut.take(done))).moment
  }
  const release = () =>
    Promise.all(cuts.splice(0).map((cut) => new Promise<void>((resolve) => cut.release(resolve))))
  try {
    return await work(open, release)
  } finally {
    await release()
  }
}

/** A later change may renew an expired Redis collection, and would not bring its pages. */
export const withExpiredKeys = (moment: Moment): Moment => ({
  ...moment,
  cuts: moment.cuts.map((cut) => ({ ...cut, time: 0 }))
})
