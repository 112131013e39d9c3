import { invalid } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import { partitionOfPrefix } from '../../base/protocol/partitioning.ts'
import type { Runtime } from '../../client/api.ts'
import { describeArgument } from '../../client/arguments.ts'

/** Returns what the keys of a queue begin with. Throws invalid_argument. */
export function prefixOfQueue(name: string): string {
  if (typeof name === 'string' && /^[^{}]+$/.test(name)) return `queue/{${name}}/`
  throw invalid(`the name of a queue must be text without braces, not ${describeArgument(name)}`)
}

/** `prefix` includes the namespace. Throws invalid_argument. */
export function checkOnePartition(prefix: Uint8Array): void {
  if (partitionOfPrefix(prefix, 1) !== undefined) return
  throw invalid('the namespace has an empty tag, {}, so the queue would not be in one partition')
}

/**
 * Ids sort by when the job is due, and then by `sequence`. The clock of whoever adds a job thus
 * affects only the order of jobs.
 */
export function newJobId(runtime: Runtime, delayMs: number, sequence: number): string {
  const digits = (number: number, length: number) => number.toString(16).padStart(length, '0')
  const dueAt = digits(Math.max(0, Math.floor(runtime.now())) + delayMs, 12)
  return dueAt + digits(sequence % 2 ** 16, 4) + hex(runtime.randomBytes(8))
}
