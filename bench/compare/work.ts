import { execFile } from 'node:child_process'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import { COUNTED_LOADS, type CountedLoad } from './counted-loads.ts'
import type { Work } from './work-meter.ts'

// Counts the work of a call in the client and three simulated nodes. Unlike a time, the count does
// not depend on what else the machine is doing.

export type WorkPerCall = Partial<Record<CountedLoad, Work>>

const PROGRAM = fileURLToPath(new URL('counted-calls.ts', import.meta.url))
/** V8 then uses one thread, and neither the time nor random numbers. */
const NODE_FLAGS = ['--predictable', '--no-warnings']

/** `testing` is the URL of the `keymesh/testing` of a build. */
export async function countWork(
  testing: string,
  loads: readonly CountedLoad[]
): Promise<WorkPerCall> {
  const args = [...NODE_FLAGS, PROGRAM, testing, ...loads]
  return JSON.parse((await promisify(execFile)(process.execPath, args)).stdout)
}

export function workTable(baseline: string, before: WorkPerCall, after: WorkPerCall): string {
  const rows = (Object.keys(after) as CountedLoad[]).map((load) => {
    const cells = (unit: keyof Work): string[] => {
      const [old = Number.NaN, current = Number.NaN] = [before[load]?.[unit], after[load]?.[unit]]
      return [whole(old), whole(current), (current / old).toFixed(3)]
    }
    return [COUNTED_LOADS[load].title, ...cells('tokens'), ...cells('bytes')]
  })
  const heads = (unit: string): string[] => [`${unit}, ${baseline}`, 'current', 'ratio']
  return markdown(['call', ...heads('tokens'), ...heads('bytes')], rows)
}
