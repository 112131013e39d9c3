import { utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import { partitionOfPrefix } from '../../base/protocol/keys/partitioning.ts'
import type { Runtime } from '../../client/api/api.ts'
import { describeArgument } from '../../client/calls/arguments.ts'

const JOB_KEY_BYTES_MAX = 256

/** Returns what the keys of a queue begin with. Throws invalid_argument. */
export function prefixOfQueue(name: string): string {
  if (typeof name === 'string' && /^[^{}\p{Cs}]+$/u.test(name)) return `queue/{${name}}/`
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
export function newJobId(
  runtime: Pick<Runtime, 'now' | 'randomBytes'>,
  delayMs: number,
  sequence: number
): string {
  const digits = (number: number, length: number) => number.toString(16).padStart(length, '0')
  const dueAt = digits(Math.max(0, Math.floor(runtime.now())) + delayMs, 12)
  return dueAt + digits(sequence % 2 ** 16, 4) + hex(runtime.randomBytes(8))
}

/** The key becomes part of the id, which must fit into an HTTP header. Throws invalid_argument. */
export function encodeJobKey(key: unknown, what = 'the key of a job'): string {
  const isText = typeof key === 'string' && key !== '' && key.isWellFormed()
  if (isText && utf8(key).length <= JOB_KEY_BYTES_MAX) return encodeURIComponent(key)
  throw invalid(
    `${what} must be text of 1 to ${JOB_KEY_BYTES_MAX} bytes, not ${describeArgument(key)}`
  )
}

export const withJobKey = (id: string, encodedKey: string): string => `${id}:${encodedKey}`

export const encodedKeyOf = (id: string): string | undefined => /^[0-9a-f]{32}:(.+)/.exec(id)?.[1]

/** Throws invalid_argument. */
export function checkId(id: string): string {
  if (typeof id === 'string') return id
  throw invalid(`the id of a job must be a string, not ${describeArgument(id)}`)
}
