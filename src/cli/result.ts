import { DiskFault } from '../base/platform/disk.ts'
import { KeyMeshError, OutOfBoundsError } from '../base/protocol/errors.ts'
import { withoutSecrets } from '../base/protocol/keys/redaction.ts'
import { InvalidOptions } from '../node/options.ts'
import type { ConnectionSettings } from './client-settings.ts'
import type { SettingValues } from './settings.ts'

export const EXIT = {
  done: 0,
  /** A negative answer, such as a missing key or a failed condition. Never used for a fault. */
  no: 1,
  usage: 2,
  unavailable: 3,
  /** A write may or may not have been applied. */
  unknown: 4,
  /** An internal error or a local I/O error (EX_SOFTWARE in sysexits.h). */
  fault: 70
} as const

/** The output of a command. `--json` selects which of the two forms is built. */
export interface CommandResult {
  json(): unknown
  /** Text is printed with a trailing newline; bytes are printed unchanged. */
  plain(): string | Uint8Array
  /** The default is `EXIT.done`. */
  readonly exitCode?: number
}

/** A result whose two forms are cheap to build. */
export function doneWith(json: unknown, plain: string, isYes = true): CommandResult {
  return { json: () => json, plain: () => plain, exitCode: isYes ? EXIT.done : EXIT.no }
}

/** The result of a command that has already printed its output. */
export interface StreamedResult {
  readonly type: 'streamed'
  readonly exitCode: number
}

export const STREAMED: StreamedResult = { type: 'streamed', exitCode: EXIT.done }

interface CommandFailure {
  readonly exitCode: number
  readonly message: string
  /** Has the same form as an error body of the HTTP API. */
  readonly json: { readonly error: Readonly<Record<string, unknown>> }
}

export interface Invocation {
  readonly args: readonly string[]
  readonly values: SettingValues
  readonly connection: ConnectionSettings
  /** Aborted by SIGINT, SIGTERM or SIGHUP. */
  readonly signal: AbortSignal
}

/** Returns undefined for an unexpected error, which indicates a bug. */
export function toCommandFailure(error: unknown): CommandFailure | undefined {
  if (error instanceof InvalidOptions) {
    const message = withoutSecrets(error.message)
    const code = 'invalid_argument'
    const json = { error: { code, message, outcome: 'not_applied', retryable: false } }
    return { exitCode: EXIT.usage, message, json }
  }
  if (error instanceof DiskFault) {
    const message = withoutSecrets(error.message)
    const json = { error: { code: 'internal', message, outcome: 'not_applied', retryable: false } }
    return { exitCode: EXIT.fault, message, json }
  }
  if (!(error instanceof KeyMeshError)) return undefined
  const { code, outcome, retryable } = error
  // Work that has begun had valid input, and its error may contain the command that finishes it.
  const message = outcome === 'unknown' ? error.message : withoutSecrets(error.message)
  const revision = 'revision' in error ? { revision: error.revision } : {}
  const id = 'id' in error ? { id: error.id } : {}
  const counter =
    error instanceof OutOfBoundsError ? { value: error.value, expiresIn: error.expiresIn } : {}
  const key = error.key === undefined ? {} : { key: error.key.toWellFormed() }
  const details = { ...revision, ...key, ...counter, ...id }
  const json = { error: { code, message, outcome, retryable, ...details } }
  return { exitCode: exitCodeOf(error), message: `${message} (${code})`, json }
}

function exitCodeOf({ code, outcome }: KeyMeshError): number {
  if (outcome === 'unknown') return EXIT.unknown
  switch (code) {
    case 'not_found':
    case 'conflict':
    case 'compacted':
    case 'not_a_number':
    case 'out_of_bounds':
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
