import { readFileSync } from 'node:fs'
import process from 'node:process'

/** Linux records the peak of the resident memory, so a peak between two samples counts too. */
export function peakMiB(pid: number | undefined): number {
  if (process.platform !== 'linux') return 0
  return (
    Number(/^VmHWM:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1] ?? 0) / 1_024
  )
}
