import { setTimeout as wait } from 'node:timers/promises'
import { type KeyMesh, KeyMeshError } from 'keymesh'
import { HttpConnection, type HttpResponse } from '../../cluster/http-connection.ts'

/** How one call ended; `code` is '' if it succeeded. */
export interface CallResult {
  readonly code: string
  readonly message: string
}

/** Makes call number `n`, a put or a strong get. A server error is returned, never thrown. */
export type Call = (n: number) => Promise<CallResult>

export interface Api {
  readonly keys: readonly string[]
  readonly value: Uint8Array
  readonly timeoutMs: number
}

const SUCCESS: CallResult = { code: '', message: '' }

export function clientCall(kv: KeyMesh<Uint8Array>, { keys, value, timeoutMs }: Api): Call {
  const options = { timeout: timeoutMs }
  return async (n) => {
    const key = keys[n % keys.length] ?? ''
    try {
      if (isPut(n, keys)) await kv.put(key, value, options)
      else await kv.get(key, options)
      return SUCCESS
    } catch (error) {
      if (!(error instanceof KeyMeshError)) throw error
      return { code: error.code, message: error.message }
    }
  }
}

/** A call over one HTTP connection, and a function to close it. */
export interface HttpCaller {
  readonly call: Call
  readonly close: () => void
}

export function httpCaller(url: string, { keys, value, timeoutMs }: Api): HttpCaller {
  const connection = new HttpConnection(url)
  const text = Buffer.from(value).toString('latin1')
  return {
    call: async (n) => {
      const path = `/v1/kv/${keys[n % keys.length]}?timeout=${timeoutMs}`
      const answer = isPut(n, keys)
        ? await connection.request('PUT', path, text)
        : await connection.request('GET', path)
      return endedBy(answer)
    },
    close: () => connection.close()
  }
}

/** Each key is put, and in the next pass over all keys it is read. */
function isPut(n: number, keys: readonly string[]): boolean {
  return Math.floor(n / keys.length) % 2 === 0
}

function endedBy({ status, body }: HttpResponse): CallResult {
  if (status === 200) return SUCCESS
  if (status === 0) return { code: 'connection', message: body }
  const code = /"code":"(\w+)"/.exec(body)?.[1] ?? String(status)
  // A 404 for an absent key counts as success, as it does in the client.
  return code === 'not_found' ? SUCCESS : { code, message: body }
}

/** A completed call. Times are milliseconds of `performance.now()`. */
export interface Sample {
  readonly began: number
  readonly ms: number
  readonly ended: CallResult
}

/** A call to repeat, and the handler of its results. */
export interface Caller {
  readonly call: Call
  /** Milliseconds until the next call. */
  readonly pauseMs: (ended: CallResult, tookMs: number) => number
  readonly record: (sample: Sample) => void
}

/** Closed-loop callers: each makes one call at a time until it is stopped. */
export class Loops {
  #isOver = false
  #made = 0
  readonly #running: Promise<void>[] = []

  add(caller: Caller): void {
    this.#running.push(this.#loop(caller))
  }

  /** Resolves when the calls in flight have completed. */
  async stop(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#running)
  }

  async #loop({ call, pauseMs, record }: Caller): Promise<void> {
    while (!this.#isOver) {
      const began = performance.now()
      const ended = await call(this.#made++)
      const ms = performance.now() - began
      record({ began, ms, ended })
      const pause = pauseMs(ended, ms)
      if (pause > 0) await wait(pause)
    }
  }
}

/** Summarizes the calls of one phase. */
export class Log {
  requests = 0
  longestMs = 0
  readonly #failed = new Map<string, { count: number; example: string }>()

  add({ ms, ended }: Sample): void {
    this.requests++
    this.longestMs = Math.max(this.longestMs, ms)
    if (ended.code === '') return
    const known = this.#failed.get(ended.code)
    if (known !== undefined) known.count++
    else this.#failed.set(ended.code, { count: 1, example: ended.message.slice(0, 300) })
  }

  get failed(): { readonly code: string; readonly count: number; readonly example: string }[] {
    return [...this.#failed].map(([code, { count, example }]) => ({ code, count, example }))
  }

  get failures(): number {
    return this.failed.reduce((total, { count }) => total + count, 0)
  }
}
