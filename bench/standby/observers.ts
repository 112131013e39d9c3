import { setTimeout as wait } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import { clientModule } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import type { Command } from './command.ts'

/** A standby or an archive. */
export interface Copy {
  readonly copier: Command
  /** The date of its last whole moment, or 0. */
  time(): Promise<number>
}

const POLL_MS = 25
const REACH_MS_MAX = 1_800_000
const SWITCH_PUT_MS = 2_000
const FIRST_WRITE_MS_MAX = 30_000

export async function reach({ copier, time }: Copy, date: number): Promise<void> {
  const deadline = performance.now() + REACH_MS_MAX
  while ((await time()) < date) {
    copier.checkRunning()
    if (performance.now() > deadline) throw new UserError('the copier does not catch up')
    await wait(POLL_MS)
  }
}

/** Samples at even intervals, so that a long step or a slow read counts for as long as it lasts. */
export async function lagsDuring(copy: Copy, work: () => Promise<unknown>): Promise<Latencies> {
  const lags = new Latencies()
  let time = await copy.time()
  let sampledAt = Date.now()
  let isDone = false
  const sample = async (): Promise<void> => {
    while (!isDone) {
      await wait(POLL_MS)
      const next = await copy.time()
      for (; sampledAt <= Date.now(); sampledAt += POLL_MS)
        lags.record(Math.max(0, sampledAt - time))
      time = next
    }
  }
  const working = work().finally(() => {
    isDone = true
  })
  await Promise.all([working, sample()])
  return lags
}

/** The ms from the last write that `source` acknowledges to the first that `target` does. */
export async function pauseDuring(
  source: KeyMesh<Uint8Array>,
  target: KeyMesh<Uint8Array>,
  switchRoles: () => Promise<void>
): Promise<number> {
  const { KeyMeshError } = await clientModule()
  let deadline = Infinity
  const [before, after]: [number[], number[]] = [[], []]
  const write = async (kv: KeyMesh<Uint8Array>, times: number[]): Promise<void> => {
    for (let i = 0; after.length === 0 && performance.now() < deadline; i++) {
      try {
        await kv.put(`switch/${i}`, new Uint8Array(1), { timeout: SWITCH_PUT_MS })
        times.push(performance.now())
      } catch (error) {
        if (!(error instanceof KeyMeshError)) throw error
      }
      await wait(POLL_MS)
    }
  }
  const switching = switchRoles().finally(() => {
    deadline = performance.now() + FIRST_WRITE_MS_MAX
  })
  await Promise.all([write(source, before), write(target, after), switching])
  const [last, first] = [before.at(-1), after[0]]
  if (last === undefined || first === undefined)
    throw new UserError(`no write succeeded ${last === undefined ? 'before' : 'after'} the switch`)
  if (first < last) throw new UserError('the source acknowledged a write after the standby did')
  return first - last
}
