import { DiskFault } from '../platform/disk.ts'
import { KeyMeshError } from '../protocol/errors.ts'
import { InvalidOptions } from '../server/options.ts'
import type { ConnectionSettings } from './client-settings.ts'
import type { SettingValues } from './settings.ts'

/** What a command ends with; docs/command-line.md is about them. */
export const EXIT = {
  done: 0,
  /**
   * Absent, a condition that does not hold, a lock that others have, a status with partitions that
   * have no leader.
   */
  no: 1,
  usage: 2,
  unavailable: 3,
  /** A write that may or may not have happened. */
  unknown: 4,
  /** A fault of the command itself, or of where it writes to. */
  fault: 70
} as const

/** What a command has to say: one form for machines, one for people. Only one of them is made. */
export interface CommandResult {
  json(): unknown
  /** Text gets a line end; bytes are told as they are. */
  plain(): string | Uint8Array
  readonly exitCode: number
}

/** It was all told while it came. */
export interface StreamedResult {
  readonly type: 'told'
  readonly exitCode: number
}

/** A command that could not do what it was asked. */
export interface CommandFailure {
  readonly exitCode: number
  readonly message: string
  /** As HTTP answers it. */
  readonly json: { readonly error: Readonly<Record<string, unknown>> }
}

/** Undefined: nobody expected `error`, it is a fault. */
export function toCommandFailure(error: unknown): CommandFailure | undefined {
  if (error instanceof InvalidOptions) {
    const { message } = error
    const code = 'invalid_argument'
    const json = { error: { code, message, outcome: 'not_applied', retryable: false } }
    return { exitCode: EXIT.usage, message, json }
  }
  if (error instanceof DiskFault) {
    const { message } = error
    const json = { error: { code: 'internal', message, outcome: 'not_applied', retryable: false } }
    return { exitCode: EXIT.fault, message, json }
  }
  if (!(error instanceof KeyMeshError)) return undefined
  const { code, message, outcome, retryable } = error
  const revision = 'revision' in error ? { revision: error.revision } : {}
  const id = 'id' in error ? { id: error.id } : {}
  const json = { error: { code, message, outcome, retryable, ...revision, ...id } }
  return { exitCode: exitCodeOf(error), message: `${message} (${code})`, json }
}

function exitCodeOf({ code, outcome }: KeyMeshError): number {
  if (outcome === 'unknown') return EXIT.unknown
  switch (code) {
    case 'not_found':
    case 'conflict':
    case 'compacted':
    case 'not_a_number':
    case 'locked':
    case 'lock_lost':
    case 'fenced':
    case 'unknown_node':
    case 'too_few_nodes':
      return EXIT.no
    case 'invalid_argument':
    case 'idempotency_reused':
    case 'too_large':
    case 'forbidden':
      return EXIT.usage
    default:
      return EXIT.unavailable
  }
}

/** A command as it was called. */
export interface Invocation {
  /** The words that are no options, as many as the command takes. */
  readonly args: readonly string[]
  readonly values: SettingValues
  readonly connection: ConnectionSettings
  /** Aborted when the caller wants the command to end. */
  readonly signal: AbortSignal
}
