import { setTimeout as pause } from 'node:timers/promises'
import { unreachable } from '../../base/platform/assert.ts'
import { KeyMeshError } from '../../base/protocol/errors.ts'
import { RETRY_MS } from '../../base/protocol/timing.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { isTemporary } from '../../client/calls/promises.ts'
import type { CopyProgress } from '../../layers/copy/api.ts'
import { copy, endCopy } from '../../layers/copy/copy.ts'
import { errorIn, type Role } from '../../layers/copy/endpoint.ts'
import { checkPrefix, quote } from '../../layers/copy/prefixes.ts'
import { InvalidOptions } from '../../node/options.ts'
import type { ConnectionSettings } from '../client-settings.ts'
import { withClient } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import { writeStdout } from '../output.ts'
import { isoTime } from '../progress.ts'
import {
  type CommandResult,
  doneWith,
  type Invocation,
  STREAMED,
  type StreamedResult,
  toCommandFailure
} from '../result.ts'
import { kebab, readCredentials } from '../settings.ts'

const REPORT_MS = 10_000

interface Observer {
  readonly signal: AbortSignal
  readonly onProgress: (progress: CopyProgress) => void
}

export async function copyCommand(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const { values, connection } = invocation
  if (values.get('end') === true) return await endCommand(invocation)
  if (!values.has('prefix') || !values.has('to'))
    throw new InvalidOptions('specify the keys with --prefix, and the target with --to')
  const report = new Report(values.get('json') === true)
  const signal = AbortSignal.any([invocation.signal, report.failed.signal])
  const options = {
    prefix: prefixOf(invocation, 'prefix'),
    toPrefix: prefixOf(invocation, 'toPrefix'),
    keep: values.get('keep') === true,
    once: values.get('once') === true,
    signal,
    onProgress: (progress: CopyProgress) => report.update(progress)
  }
  const to = targetOf(invocation)
  await whenReachable('source', connection, options, (source) =>
    whenReachable('target', to, options, (target) => copy(source, target, options))
  )
  signal.throwIfAborted()
  await report.flush()
  return STREAMED
}

async function endCommand(invocation: Invocation): Promise<CommandResult> {
  const { values, signal } = invocation
  if (!values.has('to') || !(values.has('toPrefix') || values.has('prefix')))
    throw new InvalidOptions('specify the target with --to, and its keys with --to-prefix')
  if (values.get('once') === true) throw new InvalidOptions('--end cannot be combined with --once')
  const prefix = prefixOf(invocation, 'toPrefix')
  const ended = await withClient(targetOf(invocation), signal, (kv) =>
    endCopy(kv, { prefix, signal })
  )
  const plain = `${ended ? 'ended the' : 'there is no'} copy with the prefix ${quote(prefix)}`
  return doneWith({ ended }, plain, ended)
}

/** `--prefix` is the default of `--to-prefix`. */
function prefixOf({ values }: Invocation, name: 'prefix' | 'toPrefix'): Uint8Array {
  const text = String(values.get(name) ?? values.get('prefix'))
  return checkPrefix(parseKeyPart(`--${kebab(name)}`, text, values.get('base64url') === true))
}

/** The target never gets the token or the key of the source. */
function targetOf({ values, connection }: Invocation): ConnectionSettings {
  const seeds = values.get('to') as readonly string[]
  return { ...connection, seeds, ...readCredentials(values, 'to') }
}

/** Like `withClient`, but without a time limit, because an edge site may start offline. */
async function whenReachable(
  role: Role,
  connection: ConnectionSettings,
  { signal, onProgress }: Observer,
  work: (kv: KeyMesh<Uint8Array>) => Promise<void>
): Promise<void> {
  for (let isConnected = false; ;) {
    try {
      return await withClient({ ...connection, isQuiet: true }, signal, (kv) => {
        isConnected = true
        return work(kv)
      })
    } catch (cause) {
      if (isConnected || !(cause instanceof KeyMeshError)) throw cause
      const error = errorIn(role, cause)
      if (!connection.waits || !isTemporary(error)) throw error
      onProgress({ type: 'waiting', changes: 0, error })
    }
    await pause(RETRY_MS)
  }
}

/** Prints a line when the state changes, and every few seconds while keys are copied. */
class Report {
  /** Aborts if standard output cannot be written. */
  readonly failed = new AbortController()
  readonly #isJson: boolean
  #latest: CopyProgress | undefined
  #printed: CopyProgress | undefined
  #printedAt = 0
  #written: Promise<unknown> | undefined

  constructor(isJson: boolean) {
    this.#isJson = isJson
  }

  update(progress: CopyProgress): void {
    this.#latest = progress
    const isNews = progress.changes !== this.#printed?.changes || progress.type === 'waiting'
    const isDue = isNews && performance.now() >= this.#printedAt + REPORT_MS
    if (isDue || progress.type !== this.#printed?.type)
      this.flush()?.catch((error) => this.failed.abort(error))
  }

  flush(): Promise<unknown> | undefined {
    const progress = this.#latest
    if (progress === undefined || progress === this.#printed) return this.#written
    this.#printed = progress
    this.#printedAt = performance.now()
    const error = progress.type === 'waiting' && toCommandFailure(progress.error)?.json
    const line = this.#isJson ? JSON.stringify({ ...progress, ...error }) : describe(progress)
    this.#written = writeStdout(`${line}\n`)
    return this.#written
  }
}

function describe(progress: CopyProgress): string {
  const copied = `copied ${progress.changes} change${progress.changes === 1 ? '' : 's'}`
  switch (progress.type) {
    case 'following':
      return `${copied}; the target shows ${isoTime(progress.time)}`
    case 'incomplete':
      return `${copied}; the target is incomplete`
    case 'gap':
      return `the source's history no longer reaches ${isoTime(progress.time)}; comparing all keys`
    case 'waiting':
      return `waiting after an error ${progress.error.message}`
    default:
      return unreachable(progress)
  }
}
