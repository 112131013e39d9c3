import type { TimeDeps } from '../../base/platform/clock.ts'
import { errorCode, errorMessage } from '../../base/platform/errors.ts'
import type { Logger } from '../../base/platform/logger.ts'
import { concatBytes, toUint8Array, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { hex, type NodeId } from '../../base/protocol/ids.ts'
import { sha256 } from '../../client/auth/cryptography.ts'
import { type Action, type Need, targetOf } from './permissions.ts'

export interface Origin {
  /** The IP address of the caller. */
  readonly address: string
  readonly via: 'client' | 'http' | 'redis' | 's3' | 'node'
}

export interface AuditEvent extends Origin {
  readonly event: Action['category'] | 'login' | 'refusal' | 'start'
  readonly user: string
  readonly action: Action
  /** `ok`, an error code, or the reason why a write had no effect. */
  readonly outcome: string
  readonly requestId: string
}

export interface AuditOutput {
  /** Appends without waiting for a reader, and returns the bytes written. Throws system errors. */
  write(bytes: Uint8Array): number
  close(): void
}

export interface AuditSettings {
  readonly reads: boolean
  readonly writes: boolean
  readonly hashesKeys: boolean
  /** Whether requests are refused while lines cannot be written. */
  readonly isRequired: boolean
  /** Returns the key permissions that the commands in `Action.redisBody` need. Throws Malformed. */
  readonly redisNeeds?: (body: Uint8Array, isWrite: boolean) => readonly Need[]
}

interface AuditDeps extends AuditSettings, TimeDeps {
  readonly node: NodeId
  readonly output: AuditOutput
  readonly logger: Logger
}

/**
 * A write of up to this size to a pipe is atomic (PIPE_BUF), so other output cannot split a line.
 */
const CHUNK_BYTES = 4_096
const PENDING_BYTES_MAX = 16 * 1024 * 1024
const REPORT_MS = 10_000

/** Formats events as JSON lines, and writes them once per turn of the event loop. */
export class AuditLog {
  linesWritten = 0
  linesDropped = 0
  readonly #deps: AuditDeps
  #pending: Uint8Array[] = []
  #pendingBytes = 0
  /** Whether the first pending line is the rest of a line that was written in part. */
  #isPartial = false
  #isScheduled = false
  #isClosed = false
  /** Why the last write failed, or undefined if it succeeded. */
  #problem: string | undefined
  #reported = { isFailing: false, dropped: 0, at: Number.NEGATIVE_INFINITY }

  constructor(deps: AuditDeps) {
    this.#deps = deps
  }

  get redisNeeds(): AuditSettings['redisNeeds'] {
    return this.#deps.redisNeeds
  }

  get isFailing(): boolean {
    return this.#problem !== undefined
  }

  get refusesRequests(): boolean {
    return this.#deps.isRequired && this.isFailing
  }

  includes({ category }: Action): boolean {
    if (category === 'read') return this.#deps.reads
    return category === 'write' ? this.#deps.writes : category === 'change'
  }

  record(event: AuditEvent): void {
    if (this.#isClosed || this.#pendingBytes >= PENDING_BYTES_MAX) {
      this.linesDropped++
      return
    }
    const line = utf8(`${this.#format(event)}\n`)
    this.#pending.push(line)
    this.#pendingBytes += line.length
    if (this.isFailing || this.#isScheduled) return
    // If auditing is required, write the line now, before the caller gets its response.
    if (this.#deps.isRequired) this.#flush()
    else {
      this.#isScheduled = true
      this.#deps.timers.soon(() => this.#flush())
    }
  }

  /** Retries after a failure, and reports failures in the node's log. */
  tick(): void {
    if (this.isFailing) this.#flush()
    const isDue = this.#deps.clock.monotonic() >= this.#reported.at + REPORT_MS
    if (isDue || (this.#reported.isFailing && !this.isFailing)) this.#report()
  }

  close(): void {
    if (this.#isClosed) return
    this.#flush()
    this.#isClosed = true
    this.#dropFrom(0)
    this.#report()
    this.#deps.output.close()
  }

  #report(): void {
    const { isFailing, linesDropped: dropped } = this
    if (isFailing === this.#reported.isFailing && dropped === this.#reported.dropped) return
    const { logger, clock } = this.#deps
    this.#reported = { isFailing, dropped, at: clock.monotonic() }
    const fields = { missingLines: dropped, refusesRequests: this.refusesRequests }
    if (isFailing)
      logger.log('error', 'cannot write the audit log', { reason: this.#problem, ...fields })
    else logger.log('warn', 'the audit log is writable again', fields)
  }

  #flush(): void {
    this.#isScheduled = false
    let done = 0
    let isPermanent = false
    try {
      while (done < this.#pending.length) done = this.#writeChunk(done)
    } catch (error) {
      if (errorCode(error) === '') throw error
      this.#problem = errorMessage(error)
      // EAGAIN means that the reader of a pipe is slow, so the lines can still be written later.
      isPermanent = errorCode(error) !== 'EAGAIN'
    }
    this.linesWritten += done
    if (done > 0) this.#pending = this.#pending.slice(done)
    if (isPermanent && !this.#deps.isRequired) this.#dropFrom(this.#isPartial ? 1 : 0)
  }

  /** Writes some lines from index `first` on, and returns the index of the first unwritten line. */
  #writeChunk(first: number): number {
    const lines: Uint8Array[] = []
    let size = 0
    for (let line = this.#pending[first]; line; line = this.#pending[first + lines.length]) {
      size += line.length
      if (size > CHUNK_BYTES && lines.length > 0) break
      lines.push(line)
    }
    let written = this.#deps.output.write(concatBytes(lines))
    this.#problem = undefined
    this.#pendingBytes -= written
    for (const [i, line] of lines.entries()) {
      if (written < line.length) {
        this.#pending[first + i] = line.subarray(written)
        this.#isPartial ||= written > 0
        return first + i
      }
      written -= line.length
      this.#isPartial = false
    }
    return first + lines.length
  }

  #dropFrom(index: number): void {
    for (const line of this.#pending.splice(index)) {
      this.#pendingBytes -= line.length
      this.linesDropped++
    }
  }

  #format({ event, user, address, via, action, outcome, requestId }: AuditEvent): string {
    const { clock, node } = this.#deps
    const { call, details } = action
    return JSON.stringify({
      time: new Date(clock.wall()).toISOString(),
      event,
      user,
      address,
      via,
      call,
      keys: this.#keysOf(action),
      details: details && mapBytes(details, jsonKey),
      outcome,
      requestId,
      node
    })
  }

  #keysOf({ needs }: Action): readonly unknown[] {
    const format = this.#deps.hashesKeys ? (key: Uint8Array) => hex(sha256(key)) : jsonKey
    const distinct = new Map<string, unknown>()
    for (const need of needs) {
      if (!('key' in need || 'span' in need)) continue
      const target = 'span' in need ? targetOf(need.span) : need
      const json = 'key' in target ? format(target.key) : mapBytes(target, format)
      distinct.set(JSON.stringify(json), json)
    }
    return [...distinct.values()]
  }
}

const jsonKey = (key: Uint8Array): unknown =>
  utf8Text(key) ?? { base64: Buffer.from(key).toString('base64') }

/** Copies `value`, and replaces each byte array in it. */
function mapBytes(value: unknown, replace: (bytes: Uint8Array) => unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  const bytes = toUint8Array(value)
  if (bytes !== undefined) return replace(bytes)
  if (Array.isArray(value)) return value.map((item) => mapBytes(item, replace))
  return Object.fromEntries(
    Object.entries(value).map(([name, item]) => [name, mapBytes(item, replace)])
  )
}

/** Results of a write that was run but had no effect. */
const NO_EFFECT: ReadonlySet<string> = new Set([
  'conflict',
  'refused',
  'aborted',
  'absent',
  'not-a-number',
  'out-of-bounds',
  'not-run',
  'locked',
  'waiting',
  'full',
  'lost'
])

export const outcomeOfResult = ({ type }: { readonly type: string }): string =>
  NO_EFFECT.has(type) ? type.replaceAll('-', '_') : 'ok'
