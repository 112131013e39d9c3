import { setTimeout as wait } from 'node:timers/promises'
import { Anomaly } from './model.ts'

const POLL_MS = 100
/** Generous, because the largest runs move gigabytes, and the machine may be busy. */
const WAIT_MS_MAX = 600_000

/** Polls until `findProblem` finds none. Throws the last problem as an Anomaly on timeout. */
export async function waitUntil(
  findProblem: () => Promise<string | undefined> | string | undefined
): Promise<void> {
  const end = performance.now() + WAIT_MS_MAX
  for (;;) {
    const problem = await findProblem()
    if (problem === undefined) return
    if (performance.now() > end) throw new Anomaly(`after ${WAIT_MS_MAX} ms, ${problem}`)
    await wait(POLL_MS)
  }
}
